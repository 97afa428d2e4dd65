//! Gives the same files to pip, `uv` or micromamba and to Tidegate. Both install the same packages, or both refuse.

mod soak;

use std::fs;

use anyhow::{Result, ensure};
use tidegate_tests::TestCluster;

use super::site::{PackageSite, last_line, submit};

/// Files, of which the first describes the environment, and its packages or the words of its refusal.
type Case<'a> = (&'a [(&'a str, &'a str)], Result<&'a str, &'a str>);

/// Prints the packages of Python, or of the folder that is its argument.
const PACKAGES: &str = "import importlib.metadata as m, sys
found = m.distributions(path=sys.argv[1:] or sys.path)
print(*sorted(f'{one.name}-{one.version}' for one in found if one.name not in ['pip', 'setuptools']))";

/// `by_hand` and `in_run` are shell lines that print the packages; the first installs those of `FILE` before.
fn compare(site: &PackageSite, by_hand: &str, in_run: &str, cases: &[Case<'_>]) -> Result<()> {
    let cluster = site.cluster(TestCluster::options(), "")?;
    for (number, (files, expected)) in cases.iter().enumerate() {
        let file = files[0].0;
        let folder = site.write(&format!("case-{number}"), files)?;
        fs::write(folder.join("packages.py"), PACKAGES)?;
        if file == "uv.lock" {
            fs::remove_file(folder.join(file))?;
            site.by_hand(&folder, "uv lock")?.succeeded()?;
        }
        let ours = submit(&cluster, &folder, file, &["--stream"], in_run)?;
        for ran in [site.by_hand(&folder, &by_hand.replace("FILE", file))?, ours] {
            match expected {
                Ok(packages) => ensure!(last_line(&ran) == *packages, "case {number}: {ran}"),
                Err(expected) => {
                    ensure!(ran.to_string().contains(expected) && ran.succeeded().is_err(), "case {number}")
                }
            }
        }
    }
    Ok(())
}

#[test]
fn a_project_gets_the_same_packages_as_with_uv_run() -> Result<()> {
    let Some(site) = PackageSite::start("a_project_gets_the_same_packages_as_with_uv_run")? else {
        return Ok(());
    };
    let project = |more: &str| {
        format!(
            "[project]\nname = 'mine'\nversion = '7'\nrequires-python = '>=3.8'\ndependencies = ['app']\n{more}\n"
        )
    };
    let plain = project("");
    let grouped =
        project("[dependency-groups]\ndev = ['tensors']\n[tool.uv]\nconstraint-dependencies = ['lib<2']");
    let indexed = project(
        "[dependency-groups]\ndev = ['tensors']\n[tool.uv]\nsources.tensors.index = 'gpu'\n\
         index = [{ name = 'gpu', url = 'SITE/second', explicit = true }]",
    );
    let package = project(
        "scripts.train = 'mine:main'\n[build-system]\nrequires = ['uv_build']\nbuild-backend = 'uv_build'",
    );
    let module = ("src/mine/__init__.py", "def main(): print('trained', end=' ')");
    let cases: [Case<'_>; 6] = [
        (&[("uv.lock", ""), ("pyproject.toml", &plain)], Ok("app-1 lib-3")),
        (&[("pyproject.toml", &grouped)], Ok("app-1 lib-1 tensors-9")),
        (&[("pyproject.toml", &indexed)], Ok("app-1 lib-3 tensors-5+cu1")),
        (&[("uv.lock", ""), ("pyproject.toml", &package), module], Ok("trained app-1 lib-3 mine-7")),
        (&[("pyproject.toml", &package), module], Ok("trained app-1 lib-3 mine-7")),
        (&[("pyproject.toml", &plain), (".python-version", "3.99\n")], Err("3.99")),
    ];
    let line = "train 2>/dev/null; python packages.py";
    compare(&site, &format!("uv run sh -c '{line}'"), line, &cases)
}

#[test]
fn a_conda_file_installs_the_same_packages_as_with_micromamba() -> Result<()> {
    let Some(site) = PackageSite::start("a_conda_file_installs_the_same_packages_as_with_micromamba")? else {
        return Ok(());
    };
    let cases: [Case<'_>; 4] = [
        (&[("e.yml", "dependencies: [base=1]")], Ok("base-1")),
        (&[("e.yml", "channels: [SITE/own]\ndependencies: [model]")], Ok("base-2 model-1")),
        (&[("e.yml", "channels: [SITE/own, nodefaults]\ndependencies: [model]")], Err("does not exist")),
        (&[("e.yml", "channels: [SITE/own]\ndependencies: [model, base<2]")], Ok("base-1 model-1")),
    ];
    let line = "echo $(ls $CONDA_PREFIX/conda-meta | sed -n s/-0.json//p)";
    compare(
        &site,
        &format!("micromamba create -y -p $PWD/got -f FILE && CONDA_PREFIX=got && {line}"),
        line,
        &cases,
    )
}

#[test]
fn a_project_gets_its_python_from_conda_where_uv_has_none() -> Result<()> {
    let Some(mut site) = PackageSite::start("a_project_gets_its_python_from_conda_where_uv_has_none")? else {
        return Ok(());
    };
    let project = "[project]\nname = 'p'\nversion = '1'\nrequires-python = '>=3.8'\ndependencies = ['lib']\n";
    let folder = site.write("code", &[("pyproject.toml", project)])?;
    site.by_hand(&folder, "uv lock")?.succeeded()?;
    site.pythons = folder.clone();
    let cluster = site.cluster(TestCluster::options(), "")?;
    let ran =
        submit(&cluster, &folder, "uv.lock", &["--stream"], "ls $VIRTUAL_ENV/python/conda-meta && lib-run")?;
    ensure!(ran.stdout.contains("\npython-3.") && last_line(&ran) == "3", "{ran}");
    Ok(())
}

#[test]
fn extras_groups_and_workspaces_get_the_same_packages_as_with_uv_run() -> Result<()> {
    let Some(site) = PackageSite::start("extras_groups_and_workspaces_get_the_same_packages_as_with_uv_run")?
    else {
        return Ok(());
    };
    let cluster = site.cluster(TestCluster::options(), "")?;
    let project = |name: &str, more: &str| {
        format!("[project]\nname = '{name}'\nversion = '7'\nrequires-python = '>=3.8'\n{more}\n")
    };
    let member = |name, more| {
        project(name, more) + "[build-system]\nrequires = ['uv_build']\nbuild-backend = 'uv_build'"
    };
    let root = "dependencies = ['core>=7']\noptional-dependencies.Big_One = ['core[all]']\n[dependency-groups]\ngpu = ['tensors']\n\
                [tool.uv]\nworkspace.members = ['core', 'tool']\nsources = { core.workspace = true, tool.workspace = true }";
    let files: [(&str, &str); 6] = [
        ("packages.py", PACKAGES),
        ("pyproject.toml", &project("mine", root)),
        ("core/pyproject.toml", &member("core", "optional-dependencies.all = ['tool']")),
        (
            "tool/pyproject.toml",
            &member("tool", "dependencies = ['lib']\noptional-dependencies.web = ['app']"),
        ),
        ("core/src/core/__init__.py", ""),
        ("tool/src/tool/__init__.py", ""),
    ];
    let folder = site.write("workspace", &files)?;
    for (file, options, packages) in [
        ("pyproject.toml", "", "core-7"),
        ("pyproject.toml[big-one,gpu]", "--extra big-one --group gpu", "core-7 lib-3 tensors-9 tool-7"),
        ("tool/pyproject.toml[web]", "--package tool --extra web", "app-1 lib-3 tool-7"),
    ] {
        let by_hand = site.by_hand(&folder, &format!("uv run --exact {options} python packages.py"))?;
        for ran in [by_hand, submit(&cluster, &folder, file, &["--stream"], "python packages.py")?] {
            ensure!(last_line(&ran) == packages, "{file}: {ran}");
        }
    }
    for (file, hint) in [("pyproject.toml", "(big-one, gpu)"), ("pyproject.toml[cpu]", "it has big-one, gpu")]
    {
        let failed = submit(&cluster, &folder, file, &["--wait"], "python -c 'import tensors'")?;
        ensure!(failed.stderr.contains(hint), "{failed}");
    }
    Ok(())
}
