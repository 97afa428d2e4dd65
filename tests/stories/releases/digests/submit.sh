# Submits a job for each way in which admission, pipelines, sweeps, schedules and deployments edit one.
set -eu

program=$1
tidegate() { "$program" "$@"; }
apply() { echo "$2" > file.yml; tidegate "$1" apply file.yml; }
submit() { tidegate submit "$1.yml" --name "$1"; }

# Each call makes new versions, and replaces the file in the workspace's own datastore.
publish() {
    echo "$1" > versioned/weights
    tidegate model register churn versioned/weights
    tidegate data register rows versioned
    tidegate data cp versioned/weights azureml://datastores/workspaceblobstore/paths/own/weights
    apply environment "{name: tools, version: '$1', image: 'tools:$1', tags: {z: '1', a: '2'}}"
}

# The name of the directory gets into jobs, as their experiment.
mkdir digests
cd digests
mkdir versioned code
echo pass > code/main.py
apply datastore '{name: disk, type: folder, path: /srv/digests}'
apply pool '{name: cpu, type: amlcompute, max_instances: 1}'
apply pool '{name: empty, type: amlcompute, max_instances: 0}'
apply pool '{name: near, type: amlcompute, tidegate: {mounts: {m: {path: "azureml://datastores/disk/paths/m"}}}}'
publish 1

cat > settings.yml <<'END'
tidegate: {hold: true, retries: 2, on_disconnect: continue, keep_files: 1MiB, array: 1-3, expected_time: 2m}
command: echo {inputs.rate}
compute: azureml:cpu
code: code
inputs: {rate: !!float '0.00001', whole: 1.0, wrapped: {value: 3}, flag: true}
environment_variables: {Z: 1, A: text}
resources: {cpus: 1, memory: 100MiB}
identity: {type: managed}
tags: {z: last, a: null}
END

cat > pinned.yml <<'END'
command: 'true'
compute: near
environment: azureml:tools@latest
properties: {own: first}
inputs:
  rows: {path: 'azureml:rows@latest', mode: download}
  model: {type: custom_model, path: 'azureml:churn@latest'}
  own: {path: 'azureml://datastores/workspaceblobstore/paths/own/weights'}
  mirrored: {path: 'https://data.example/iris.csv'}
  literal: https://data.example/iris.csv
  remote: {type: uri_folder, path: 'azureml://datastores/disk/paths/in'}
outputs:
  far: {path: 'azureml://datastores/disk/paths/${{output_name}}'}
  named: {name: made, path: 'azureml://datastores/workspaceblobstore/paths/made'}
tidegate: {hold: true, checkpoint_store: 'azureml://datastores/disk/paths/saved'}
END

cat > spark.yml <<'END'
type: spark
compute: cpu
code: code
entry: {file: main.py}
inputs: {rows: {path: 'azureml:rows:1', mode: direct}}
tidegate: {hold: true}
END

cat > steps.yml <<'END'
type: pipeline
settings: {default_compute: cpu}
inputs: {label: 'of ${{name}}'}
jobs:
  write:
    command: echo ${{inputs.label}} > ${{outputs.text}}
    inputs: {label: '${{parent.inputs.label}}', rows: {path: 'azureml:rows@latest'}}
    outputs: {text: {type: uri_file}}
    tidegate: {on_disconnect: continue, retries: 1}
  read:
    command: cat ${{inputs.text}}
    inputs: {text: {path: '${{parent.jobs.write.outputs.text}}', mode: download}, own: '${{name}}'}
  tune:
    type: sweep
    display_name: Tuning
    inputs: {text: '${{parent.jobs.write.outputs.text}}'}
    sampling_algorithm: grid
    search_space: {x: {type: choice, values: [1, !!float '0.00001', 'of ${{name}}', {a: 1}]}}
    trial: {command: 'echo ${{search_space.x}}'}
END

cat > remote.yml <<'END'
type: pipeline
settings: {default_compute: near}
tidegate: {hold: true}
jobs:
  write:
    command: 'true'
    environment: azureml:tools@latest
    outputs: {far: {path: 'azureml://datastores/disk/paths/${{name}}', mode: upload}}
  tune:
    type: sweep
    outputs: {far: {type: uri_file, path: 'azureml://datastores/disk/paths/best/model'}}
    sampling_algorithm: grid
    search_space: {x: {type: choice, values: [1]}}
    trial: {command: 'echo ${{search_space.x}}'}
END

cat > search.yml <<'END'
type: sweep
compute: empty
sampling_algorithm: {type: bayesian, seed: 1}
search_space: {x: {type: choice, values: [2]}}
objective: {goal: minimize, primary_metric: loss}
early_termination: {type: median_stopping}
limits: {max_total_trials: 1}
trial: {command: 'echo ${{search_space.x}}'}
END

cat > logged.yml <<'END'
command: 'true'
compute: cpu
inputs: {text: {path: 'azureml://jobs/steps-write/outputs/text'}}
tidegate: {hold: true}
END

for run in settings pinned spark steps remote search; do submit $run; done
tidegate run wait steps
submit logged

apply schedule '{name: nightly, trigger: {type: cron, expression: "0 0 29 2 *"},
  create_job: {command: "true", compute: empty, experiment_name: digests, tags: {z: last}}}'
tidegate schedule trigger nightly

echo '{name: shop, auth_mode: key, compute: empty}' > endpoint.yml
# The limits and the path are the defaults that a command had in 0.2.0.
echo '{name: blue, endpoint_name: shop, model: "azureml:churn:1", environment: "azureml:tools:1",
  environment_variables: {Z: last}, request_settings: {request_timeout_ms: 5000},
  tidegate: {command: "serve {inputs.model}", start_timeout: 10m, health_path: /}}' > deployment.yml
tidegate apply endpoint.yml
tidegate apply deployment.yml

# A request that is sent again is the same run, although its names mean other files by now.
publish 2
for run in settings pinned spark steps remote search logged; do submit $run; done
