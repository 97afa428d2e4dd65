set -e

cat > two.yml <<'END_OF_FILE'
# two.yml
type: pipeline
inputs:
  rate: 0.1
outputs:
  model: {type: uri_folder}
jobs:
  prepare:
    command: echo 1 2 3 > ${{outputs.data}}/numbers
    outputs:
      data: {type: uri_folder}
  train:
    command: echo rate ${{inputs.rate}} | cat - ${{inputs.data}}/numbers | tee ${{outputs.model}}/model.txt
    inputs:
      rate: ${{parent.inputs.rate}}
      data: ${{parent.jobs.prepare.outputs.data}}
    outputs:
      model: ${{parent.outputs.model}}
END_OF_FILE

tidegate submit two.yml --name first --stream
tidegate run show first
tidegate run download first

tidegate submit two.yml --set inputs.rate=0.2 --dry-run
tidegate submit two.yml --set inputs.rate=0.2 --name second --wait
tidegate run explain second-train

tidegate submit two.yml --set outputs.model.type=custom_model --set outputs.model.name=churn --wait
tidegate model show churn:1
