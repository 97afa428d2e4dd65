//! What a run installs is its own, and an environment that was made never changes.

use std::fs;

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, Podman, TestCluster, UnixUser, has_programs, wait};

use super::site::{PackageSite, last_line, submit};

/// Two runs at once install other versions of `lib`. `app-run` is a program of the shared environment, as `torchrun` would be.
fn each_run_imports_its_own(site: &PackageSite, cluster: &TestCluster, place: &str) -> Result<()> {
    let folder = site.write("code", &[("r.txt", "app\nlib==3\n")])?;
    let go = site.path().join("go").display().to_string();
    let uv = site.by_hand(&folder, "echo uv pip install -q -i $(sed -n 's/.* = //p' $PIP_CONFIG_FILE)")?;
    let runs = [("one", "pip install -q", "1"), ("two", last_line(&uv), "2")];
    for (name, install, version) in runs {
        let line = format!(
            "{install} lib=={version} && echo installed; until [ -e {go} ]; do sleep 0.1; done; app-run"
        );
        submit(cluster, &folder, "r.txt", &["--name", name], &line)?.succeeded()?;
    }
    let log = |name: &str| cluster.tidegate(["run", "logs", name]);
    for (name, ..) in runs {
        wait::until("the installation", || Ok((last_line(&log(name)?) == "installed").then_some(())))?;
    }
    let entered = cluster.tidegate(["run", "exec", "one", "--", "sh", "-c", "app-run; echo $VIRTUAL_ENV"])?;
    ensure!(entered.stdout.starts_with("1\n") && entered.stdout.contains(place), "{entered}");
    let third = submit(cluster, &folder, "r.txt", &["--stream"], "app-run")?;
    ensure!(third.stdout == "3\n", "{third}");
    fs::write(&go, "")?;
    for (name, _, version) in runs {
        assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
        assert_eq!(last_line(&log(name)?), version);
    }
    Ok(())
}

#[test]
fn runs_install_packages_into_private_overlays() -> Result<()> {
    let test = "runs_install_packages_into_private_overlays";
    if !tidegate_skip::is_root(test) {
        return Ok(());
    }
    let Some(site) = PackageSite::start(test)? else { return Ok(()) };
    let cluster = site.cluster(TestCluster::options(), "")?;
    each_run_imports_its_own(&site, &cluster, "/environments/")?;
    let run =
        |line: &str| submit(&cluster, &site.path().join("code"), "r.txt", &["--stream"], line)?.succeeded();
    run("rm -r $VIRTUAL_ENV/lib")?;
    assert_eq!(run("app-run")?.stdout, "3\n");
    Ok(())
}

#[test]
fn runs_install_packages_into_private_layers_if_mounts_are_forbidden() -> Result<()> {
    let test = "runs_install_packages_into_private_layers_if_mounts_are_forbidden";
    if !has_programs(test, &["setpriv"], "and util-linux")? {
        return Ok(());
    }
    let Some(site) = PackageSite::start(test)? else {
        return Ok(());
    };
    // Without CAP_DAC_OVERRIDE, file permissions apply to root too.
    let cluster = site.cluster(
        TestCluster::options(),
        "launcher = ['setpriv', '--bounding-set=-sys_admin,-dac_override']",
    )?;
    each_run_imports_its_own(&site, &cluster, "/layer")?;
    let line = "echo >> $(python -c 'import lib; print(lib.__file__)')";
    let refused = submit(&cluster, &site.path().join("code"), "r.txt", &["--stream"], line)?.ended_with(1)?;
    ensure!(refused.stderr.contains("Permission denied"), "{refused}");
    Ok(())
}

#[test]
fn an_environment_is_rebuilt_on_request_and_a_project_has_its_own_pip() -> Result<()> {
    let test = "an_environment_is_rebuilt_on_request_and_a_project_has_its_own_pip";
    let Some(site) = PackageSite::start(test)? else { return Ok(()) };
    let cluster = site.cluster(TestCluster::options(), "")?;
    let project = "[project]\nname = 'p'\nversion = '1'\nrequires-python = '>=3.8'\ndependencies = ['lib']\n";
    let folder = site.write("code", &[("pyproject.toml", project)])?;
    let run = |line: &str| submit(&cluster, &folder, "pyproject.toml", &["--stream"], line)?.succeeded();
    assert_eq!(last_line(&run("pip install -q app && python -c 'import app; app.main()'")?), "3");
    fs::remove_file(site.path().join("main/lib/lib-3-py3-none-any.whl"))?;
    assert_eq!(run("lib-run; command -v app-run || true")?.stdout, "3\n");
    let file = folder.join("pyproject.toml").display().to_string();
    cluster.tidegate(["environment", "build", &file, "--again"])?.succeeded()?;
    assert_eq!(run("lib-run")?.stdout, "2\n");
    Ok(())
}

#[test]
fn packages_for_an_image_are_installed_inside_it() -> Result<()> {
    let test = "packages_for_an_image_are_installed_inside_it";
    let Some(site) = PackageSite::start(test)? else { return Ok(()) };
    let Some(podman) = Podman::new(test)? else { return Ok(()) };
    // The `bare` image has no C library, so micromamba cannot start in it.
    podman.make_image("localhost/bare:1", "bare")?;
    podman.make_python_image("localhost/python:3", &site.uv.with_file_name("python"))?;
    let options = podman
        .variables()
        .into_iter()
        .fold(TestCluster::options(), |all, (name, value)| all.variable(name, value));
    let cluster = site.cluster(options, "")?;
    let run = |image: &str, packages: &str, line: &str| {
        let text = format!(
            "image: localhost/{image}\nconda_file: {{channels: [SITE/own], dependencies: {packages}}}"
        );
        submit(&cluster, &site.write("code", &[("e.yml", &text)])?, "e.yml", &["--stream"], line)?.succeeded()
    };
    let bare = run("bare:1", "[model]", "echo $CONDA_PREFIX")?;
    ensure!(bare.stdout.contains("it chooses packages for no glibc"), "{bare}");
    let inside = run("python:3", "[model]", "echo $CONDA_PREFIX")?;
    ensure!(!inside.stdout.contains("does not start") && last_line(&inside) != last_line(&bare), "{inside}");
    let listed = "[python, {pip: [app]}]";
    let first = run("python:3", listed, "cat $VIRTUAL_ENV/pyvenv.cfg; app-run && rm -r $VIRTUAL_ENV/lib")?;
    ensure!(first.stdout.contains("\nhome = /bin\n"), "the Python is that of the image: {first}");
    assert_eq!(run("python:3", listed, "app-run")?.stdout, "3\n");
    Ok(())
}

#[test]
fn the_launcher_of_another_users_run_loads_none_of_its_libraries() -> Result<()> {
    let test = "the_launcher_of_another_users_run_loads_none_of_its_libraries";
    let Some(unix) = UnixUser::new(test, "tidegate-dan", 777)? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let conda = folder.path().join("conda");
    fs::write(&conda, "#!/bin/sh\n[ $1 = config ] || mkdir \"$5/bin\"\n")?;
    CommandResult::run(std::process::Command::new("chmod").args(["-R", "a+rx"]).arg(folder.path()))?
        .succeeded()?;
    let config = folder.path().join("server.toml");
    fs::write(&config, format!("[preparation]\nconda = true\nconda_program = {conda:?}\n"))?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    let mut open = std::process::Command::new("chmod");
    CommandResult::run(open.arg("o+x").arg(cluster.home().path()).arg(cluster.data()))?.succeeded()?;
    let token = cluster.tidegate(["user", "create", "dan", "--unix-user", unix.name()])?.succeeded()?.stdout;
    let job = cluster.job(
        "command: 'cd $CONDA_PREFIX; [ ! -e own ] && : > own && echo $UID $LD_PRELOAD'\n\
         environment: {conda_file: {dependencies: [r-base]}}\nenvironment_variables: {LD_PRELOAD: absent.so}\n",
    )?;
    for _run in 0..2 {
        let ran = CommandResult::run(
            cluster.command().env("TIDEGATE_TOKEN", token.trim()).args(["submit", &job, "--stream"]),
        )?;
        assert_eq!(last_line(&ran), format!("{} absent.so", unix.login("id -u")?.trim()), "{ran}");
        assert_eq!(ran.stderr.matches("cannot be preloaded").count(), 1, "only the shell tries: {ran}");
    }
    Ok(())
}
