//! Spark and Dask clusters for one run, on machines that share none of its files.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    CommandResult, find_shared_folder,
    lab::{Lab, LabPlan, POOL},
    tool_in, wait,
};

const TIMEOUT: Duration = Duration::from_secs(600);

/// Two workers whose Python has the packages. Each has room for one instance.
fn lab(test: &str) -> Result<Option<Lab>> {
    let Some(python) = tool_in("spark", test, "python")? else { return Ok(None) };
    let node = "cpus: 2, memory: 8Gi";
    let plan = LabPlan { controllers: &["c1"], workers: &["w1", "w2"], node, lost_after: 30, spare: &[] };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(None) };
    let environment = python.ancestors().nth(2).context("the program is in no environment")?;
    copy(&lab, &format!("{}/lib/python3*/site-packages", environment.display()), "packages")?;
    for name in plan.workers {
        let site = "$(python3 -c 'import site; print(site.getsitepackages()[0])')";
        lab.machines()
            .get(name)?
            .run(&format!("mkdir -p {site} && echo /shared/packages > {site}/spark.pth"))?;
    }
    Ok(Some(lab))
}

fn copy(lab: &Lab, from: &str, name: &str) -> Result<()> {
    let line = format!("cp -r {from} {}/{name}", lab.machines().shared().display());
    CommandResult::run(Command::new("sh").args(["-c", &line]))?.succeeded().map(drop)
}

/// Waits until a run has completed, and returns its log.
fn wait_for_log(lab: &Lab, run: &str) -> Result<String> {
    lab.client()?.run(&format!(
        "tidegate run wait {run} || {{ tidegate run show {run}; tidegate run logs {run}; false; }}"
    ))?;
    lab.client()?.run(&format!("tidegate run logs {run} 2>&1"))
}

#[test]
fn a_word_count_is_the_same_after_a_worker_and_a_machine_are_lost() -> Result<()> {
    let Some(lab) = lab("a_word_count_is_the_same_after_a_worker_and_a_machine_are_lost")? else {
        return Ok(());
    };
    let client = lab.client()?;
    let w2 = lab.machines().get("w2")?;
    let shared = lab.machines().shared();
    copy(&lab, concat!(env!("CARGO_MANIFEST_DIR"), "/soak/spark"), "job")?;
    client.run(&format!(
        r"mkdir -m 1777 /shared/writing; cd /shared/job; echo the > the.txt; echo of > of.txt; echo 'split = str.split' > zipped.py
        tar czf of.tar.gz of.txt; python3 -m zipfile -c zipped.zip zipped.py; rm of.txt zipped.py
        printf %s 'a: b\ü' | tidegate secret set own; tidegate submit count.yml --name count --pool {POOL}"
    ))?;
    let wait_for_tasks = |attempt: u32, on_w2: usize| {
        let tasks =
            |host| fs::read(shared.join(format!("writing/{host}-{attempt}"))).map_or(0, |bytes| bytes.len());
        wait::until_every(Duration::from_secs(2), TIMEOUT, "tasks write on both machines", || {
            let run: serde_json::Value = client.tidegate("run show count")?;
            ensure!(run["state"] != "Failed", "{}", client.run("tidegate run logs count 2>&1")?);
            Ok((tasks("w1") >= 2 && tasks("w2") >= on_w2).then_some(()))
        })
    };
    wait_for_tasks(1, 2)?;
    w2.lose_power()?;
    lab.bring_back("w2")?;
    wait_for_tasks(2, 2)?;
    strangers_are_refused(&lab)?;
    let lost = [w2.processes("deploy.worker.Worker")?, w2.processes("CoarseGrainedExecutorBackend")?];
    ensure!(lost.iter().all(|found| found.len() == 1), "{lost:?}");
    lost.iter().flatten().try_for_each(|process| process.kill())?;
    wait_for_tasks(2, 3)?;
    fs::write(shared.join("go"), "")?;
    let log = wait_for_log(&lab, "count")?;
    ensure!(log.contains("the driver is done") && log.contains("Lost executor"), "{log}");
    let got = client.run(
        "tidegate data cp azureml://jobs/count/outputs/counts /tmp/counts >&2 && sort /tmp/counts/part-*",
    )?;
    let wanted = client.run(
        r"grep -oE '\S+' /usr/share/common-licenses/GPL-3 | grep -vxE 'the|of' | sort | uniq -c | sed 's/^ *//' | sort",
    )?;
    ensure!(got == wanted && got.lines().count() > 1000, "{got}");
    for machine in lab.machines().all() {
        ensure!(machine.processes("org.apache.spark")?.is_empty(), "Spark still runs on {}", machine.name());
    }
    lab.finish();
    Ok(())
}

/// No port of the run answers HTTP, and its master takes no application with another secret.
fn strangers_are_refused(lab: &Lab) -> Result<()> {
    for name in ["w1", "w2"] {
        let codes = lab.machines().get(name)?.run(
            r#"for at in $(ss -Hltnp | awk '/"java"|"python3"/ {print $4}'); do for scheme in http https; do
            curl -gskm 3 -o /dev/null -w '%{http_code}\n' "$scheme://$at/webhdfs/v1/?op=LISTSTATUS" || true; done; done"#,
        )?;
        ensure!(
            codes.lines().count() > 6 && codes.lines().all(|code| ["000", "414", "431"].contains(&code)),
            "{codes}"
        );
    }
    let master = lab.machines().get("w1")?.run("ps axww | grep -oE 'spark://[0-9.]+:[0-9]+' | head -n 1")?;
    let output = lab.client()?.run(&format!(
        "cd /tmp; SPARK_LOCAL_IP=127.0.0.1 PYTHONPATH=/shared/packages python3 -c \"import pyspark; \
         conf = pyspark.SparkConf().set('spark.authenticate', 'true').set('spark.authenticate.secret', 'other'); \
         pyspark.SparkContext('{}', 'stranger', conf=conf.set('spark.network.crypto.enabled', 'true'))\" 2>&1 || true",
        master.trim()
    ))?;
    ensure!(
        output.contains("while bootstrapping client") && output.contains("All masters are unresponsive"),
        "{output}"
    );
    Ok(())
}

/// The files are Azure ML's, and the programs that they name are ours. A `uri_file` leads from one step to the next.
#[test]
fn the_azure_ml_spark_word_count_pipeline_runs() -> Result<()> {
    let test = "the_azure_ml_spark_word_count_pipeline_runs";
    let Some(azureml) = find_shared_folder(test, "azureml") else { return Ok(()) };
    let Some(lab) = lab(test)? else { return Ok(()) };
    copy(
        &lab,
        &format!("{}/examples/cli/jobs/pipelines-with-components/shakespear_*", azureml.display()),
        "job",
    )?;
    let start = "import pyspark, socket, sys\nlines = pyspark.SparkContext().textFile(sys.argv[2], 4)\n";
    for (file, rest) in [
        (
            "sample_word/sampleword.py",
            "lines.filter(lambda it, rate=float(sys.argv[6]): int(it) <= 1e5 * rate).saveAsTextFile(sys.argv[4])",
        ),
        (
            "word_count/wordcount.py",
            "print(lines.count(), 'words on', *sorted(set(lines.glom().map(lambda _: socket.gethostname()).collect())))",
        ),
    ] {
        fs::write(lab.machines().shared().join("job").join(file), format!("{start}{rest}"))?;
    }
    // The second step requests four executors but the lab has only two machines, so `sed` lowers the count.
    lab.client()?.run(&format!(
        "cd /shared/job && mkdir data && seq 100000 > data/shakespeare.txt && \
         sed -i 's/instances: 4/instances: 2/' word_count/component.yml && tidegate submit pipeline.yml --name p --pool {POOL} --stream"
    ))?;
    let log = wait_for_log(&lab, "p-count_word")?;
    ensure!(log.contains("1000 words on w1 w2\n"), "{log}");
    lab.finish();
    Ok(())
}

#[test]
fn a_dask_cluster_spans_two_machines() -> Result<()> {
    let Some(lab) = lab("a_dask_cluster_spans_two_machines")? else { return Ok(()) };
    let program = "import distributed, socket; client = distributed.Client(); client.wait_for_workers(4); \
        print(client.scheduler.address[:3], client.submit(sum, client.map(abs, range(100))).result(), \
        *sorted(client.run(socket.gethostname).values()))";
    lab.client()?.run(&format!(
        "mkdir /tmp/job && cd /tmp/job && tidegate submit --name dask --pool {POOL} --set distribution.type=dask \
         --set resources.instance_count=2 --set resources.cpus=2 -- python3 -c '{program}'"
    ))?;
    let log = wait_for_log(&lab, "dask")?;
    ensure!(log.contains("tls 4950 w1 w1 w2 w2\n"), "{log}");
    lab.finish();
    Ok(())
}
