//! Folders of the machine and mount commands, which need no other program.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, TestCluster, has_programs, wait};

use super::{DataLab, gate, input, output, wait_until_unmounted};

pub(super) fn lab(config: &str) -> Result<DataLab> {
    let lab = DataLab::up(TestCluster::options(), config)?;
    lab.home.write("allowed/set/a", "first\n")?;
    lab.cluster.apply_datastore(&format!(
        "{{name: share, type: folder, path: {}/allowed}}",
        lab.home.path().display()
    ))?;
    Ok(lab)
}

#[test]
fn a_folder_datastore_is_read_and_written_but_symlinks_cannot_escape_it() -> Result<()> {
    let lab = lab("")?;
    let allowed = lab.home.path().join("allowed");
    let download = input("share/paths/set", "mode: download");
    let change = "cat <in>/a; rm <in>/a; echo own > <in>/a";
    lab.run("copy", change, &download, &["first"])?;
    lab.run("again", change, &download, &["first", "from the cache of this machine"])?;

    // Changes the file's content but keeps its size and modification time.
    let file = allowed.join("set/a");
    let time = fs::metadata(&file)?.modified()?;
    fs::write(&file, "other\n")?;
    fs::File::options().write(true).open(&file)?.set_modified(time)?;
    let write = "cp <in>/a <out>/b; cd <out>; mkdir empty; ln -s /etc out; echo : > tool; chmod +x tool";
    lab.run("changed", write, &(download + &output("share/paths/made/${{name}}", "mode: upload")), &[])?;
    let check = "cd <in>; cat b; test -d empty -a -x tool; test $(readlink out) = /etc; echo seen > <out>/c";
    lab.run(
        "next",
        check,
        &(input("share/paths/made/changed", "") + &output("share/paths/last", "")),
        &["other"],
    )?;
    assert_eq!(fs::read_to_string(allowed.join("last/c"))?, "seen\n");
    ensure!(lab.cluster.tidegate(["show", "next"])?.stdout.contains("data cp azureml://jobs/next/"));
    lab.run("direct", "echo at <in>.", &input("share/paths/set", "mode: direct"), &["/allowed/set."])?;

    let printed = |only: &str| lab.cluster.tidegate(["run", "logs", "again", "--only", only]);
    assert_eq!(printed("stdout")?.stdout, "first\n");
    ensure!(printed("stderr")?.to_string().contains("1 file, "));

    // An `mltable` input contains only the files that its `MLTable` lists, both from a datastore and as an upload.
    lab.home.write("allowed/table/MLTable", "paths: [{file: ./a}, {pattern: '**/?*.csv'}]")?;
    for file in ["a", "ab", "b/c/d.csv", "b/d.txt"] {
        lab.home.write(&format!("allowed/table/{file}"), "x")?;
    }
    let table = |mode: &str| input("share/paths/table", &format!("type: mltable, mode: {mode}"));
    let uploaded =
        table("eval_mount").replace("azureml://datastores/share/paths", &allowed.display().to_string());
    for (name, table) in
        [("linked", table("eval_mount")), ("part", table("eval_download")), ("stored", uploaded)]
    {
        lab.run(
            name,
            "cd <in>; echo $(find -L . -type f | LC_ALL=C sort)!",
            &table,
            &["./MLTable ./a ./b/c/d.csv!"],
        )?;
    }
    lab.home.write("allowed/table/MLTable", "paths: [{folder: c}]")?;
    lab.fails("lacks", &table("eval_mount"), &["no file at `c`"])?;
    lab.submit("unnamed", "true", &output("share/paths/empty", "name: empty"))?;
    lab.expect("unnamed", "Failed", &["output `out` cannot be published", "nothing is there"])?;

    let closed = lab.home.write("closed/file", "not for runs")?;
    symlink(lab.home.path().join("closed"), allowed.join("link"))?;
    lab.fails("reads", &input("share/paths/link", ""), &["/closed is in no directory that"])?;
    lab.fails("writes", &output("share/paths/link/new", ""), &["/closed is in no directory that"])?;
    ensure!(!closed.with_file_name("new").exists());
    lab.fails("typo", &input("share/paths/sett", ""), &["share/paths/sett", "nothing is there"])?;
    Ok(())
}

#[test]
fn a_file_that_was_changed_in_the_cache_is_fetched_again() -> Result<()> {
    let lab = lab("")?;
    let download = input("share/paths/set", "mode: download");
    let damage_cache = || {
        let mut find = Command::new("find");
        find.arg(lab.cluster.data()).args(["-ignore_readdir_race", "-path", "*/data-*/files/a", "-print"]);
        find.args(["-exec", "sh", "-c", "chmod u+w $0; echo wrong > $0; chmod u-w $0", "{}", ";"]);
        ensure!(!CommandResult::run(&mut find)?.stdout.is_empty(), "the cache has no such file");
        Ok(())
    };
    lab.run("fills", "true", &download, &[])?;
    damage_cache()?;
    lab.run("same", "grep first <in>/a", &download, &["changed in the cache: `a`"])?;
    damage_cache()?;
    lab.home.write("allowed/set/b", "another listing")?;
    lab.run("grown", "grep first <in>/a", &download, &[]).map(drop)
}

#[test]
fn a_run_reports_files_that_changed_in_its_mounted_input() -> Result<()> {
    let lab = lab("")?;
    lab.home.write("allowed/set/deep/b", "old\n")?;
    let change = "echo new > HOME/allowed/set/deep/b";
    let expected =
        "input `in` changed while the command ran, so the result may mix old and new data: `deep/b`";
    lab.run("mounted", change, &input("share/paths/set", ""), &[expected])?;
    let output = lab.run("copied", change, &input("share/paths/set", "mode: download"), &[])?;
    ensure!(!output.contains("changed while"), "{output}");
    Ok(())
}

#[test]
fn a_job_or_schedule_that_would_overwrite_results_is_refused() -> Result<()> {
    let lab = lab("")?;
    let write_job = |path: &str, keys: &str| {
        let job = "command: date > ${{outputs.out}}/day\ncompute: two\nexperiment_name: nights\n";
        lab.cluster.job(&(job.to_owned() + &output(path, keys)))
    };
    let submit = |name: &str, path: &str| {
        lab.cluster.tidegate(["submit", &write_job(path, "name: nightly")?, "--name", name, "--wait"])
    };
    let ensure_refused = |result: CommandResult, expected: &str| {
        ensure!(result.stderr.contains(expected), "{result}");
        ensure!(result.succeeded().is_err(), "{expected}");
        Ok(())
    };

    submit("monday", "share/paths/night")?.succeeded()?;
    // The same request is the same run.
    submit("monday", "share/paths/night")?.succeeded()?;
    submit("tuesday", "share/paths/nights/${{name}}")?.succeeded()?;
    ensure_refused(submit("wednesday", "share/paths/night")?, "can change the files of data nightly:1")?;
    ensure_refused(submit("wednesday", "share/paths/nights")?, "can change the files of data nightly:2")?;

    let one_file = write_job("share/paths/table", "type: uri_file")?;
    ensure_refused(lab.cluster.tidegate(["submit", &one_file, "--count", "2"])?, "this one file")?;

    let schedule = |path: &str| {
        let job = write_job(path, "name: weekly")?;
        let keys = format!(
            "{{name: weekly, trigger: {{type: cron, expression: '0 0 1 1 *'}}, create_job: '{job}'}}"
        );
        let file = lab.home.write("schedule.yml", keys)?;
        lab.cluster.tidegate(["schedule", "apply", &file.display().to_string()])
    };
    ensure_refused(schedule("share/paths/week")?, "each run would overwrite")?;
    schedule("share/paths/weeks/${{name}}")?.succeeded().map(drop)
}

#[test]
fn pools_and_jobs_can_define_mounts_and_cleanup_never_deletes_inside_them() -> Result<()> {
    if !has_programs(
        "pools_and_jobs_can_define_mounts_and_cleanup_never_deletes_inside_them",
        &["mount"],
        "mount",
    )? {
        return Ok(());
    }
    let mut lab = lab("[datastores.mount_commands.scratch]\nmount = ['mount', '--bind', 'HOME/scratch']\n\
         [datastores.mount_commands.lossy]\nmount = ['mount', '--bind', 'HOME/scratch']\nunmount = ['sh', '-c', 'echo disk quota; exit 1']")?;
    let kept = lab.home.write("scratch/kept", "kept")?;
    let mounts = "{set: {path: 'azureml://datastores/share/paths/set'}}";
    lab.cluster.apply(&format!("{{name: with, type: amlcompute, size: Standard_D2s_v3, max_instances: 1, tidegate: {{mounts: {mounts}}}}}"))?;
    let job = |command: &str| {
        format!("compute: with\ntidegate: {{mounts: {{tmp: {{command: {command}, mode: rw_mount}}}}}}")
    };
    let command =
        "cd $TIDEGATE_MOUNTS; pwd > HOME/mounts; cp set/a tmp/new; touch set/x || echo is protected";
    lab.run("both", command, &job("scratch"), &["Read-only file system"])?;
    assert_eq!(fs::read_to_string(kept.with_file_name("new"))?, "first\n");
    wait_until_unmounted(&lab.line("mounts")?)?;
    lab.submit("lossy", "true", &job("lossy"))?;
    lab.expect("lossy", "Failed", &["mount `tmp`", "disk quota", "the command itself has succeeded"])?;

    // The command leaves a mount in its own folder, which is deleted after the run, and again with its node.
    lab.run(
        "own",
        "cd -P $TMPDIR/..; mkdir 'a b'; mount --bind HOME/scratch 'a b'; realpath 'a b' > HOME/own",
        "",
        &[],
    )?;
    let point = lab.line("own")?;
    let cleaned = wait::until("the run's directory to be deleted", || {
        Ok((!Path::new(&point).with_file_name("wd").exists()).then_some(()))
    })
    .and_then(|()| lab.cluster.tidegate(["pool", "delete", "two"])?.succeeded())
    .and_then(|_| lab.cluster.wait_for_nodes("two", 0))
    .and_then(|()| lab.cluster.stop());
    CommandResult::run(Command::new("umount").arg(&point))?.succeeded()?;
    cleaned?;
    assert_eq!(fs::read_to_string(kept)?, "kept");
    Ok(())
}

#[test]
fn a_run_resumes_only_if_its_uploaded_output_has_lost_no_file() -> Result<()> {
    let lab = lab("")?;
    lab.cluster.apply(
        "{type: amlcompute, name: spot, size: Standard_D2s_v3, tier: low_priority, max_instances: 1}",
    )?;
    let start = |name: &str, first: &str| -> Result<()> {
        let command = format!(
            "test -e position || {{ {first}; echo 1 > position; {}; exit 1; }}; touch <out>/second",
            gate(name)
        );
        let more = output("share/paths/${{name}}", "mode: upload") + "compute: spot\ntidegate: {retries: 1}";
        lab.submit(name, &command, &more)?;
        let early = lab.home.path().join(format!("early-{name}"));
        wait::until("the first snapshot", || {
            lab.cluster.tidegate(["download", name, "--out", &early.display().to_string()])?;
            Ok(early.join("position").exists().then_some(()))
        })
    };
    let lose_node = || {
        let drill = "drill evict --pool spot --rate 1000%/s --max-time 20s --at-most 1 --notice 0s";
        lab.cluster.tidegate(drill.split(' '))?.succeeded()
    };
    let find = |name: &str| {
        ["first", "second"].map(|file| lab.home.path().join("allowed").join(name).join(file).exists())
    };

    start("failed", "touch <out>/first")?;
    lab.home.write("failed", "")?;
    lab.expect("failed", "Completed", &[])?;
    assert_eq!(find("failed"), [true, true]);

    start("empty", "true")?;
    lose_node()?;
    lab.expect("empty", "Completed", &[])?;

    start("lost", "touch <out>/first")?;
    lose_node()?;
    lab.expect("lost", "Failed", &["output `out` were not uploaded", "--checkpoint none"])?;
    lab.home.write("lost", "")?;
    lab.cluster.tidegate(["run", "retry", "lost", "--checkpoint", "none"])?.succeeded()?;
    lab.expect("lost", "Completed", &[])?;
    assert_eq!(find("lost"), [true, true]);
    Ok(())
}
