//! Python packages that pip, `uv` and conda install for runs, from an index of the test's own.

mod installer_parity;
mod run_layers;
mod site;

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{TestCluster, make_packages, python_tool};

/// Serves the files of a folder, which may be cached. Returns its address, and how many files it has sent.
fn index(folder: &Path) -> Result<(String, Arc<AtomicUsize>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = format!("http://{}/", listener.local_addr()?);
    let sent = Arc::new(AtomicUsize::new(0));
    let folder = folder.to_owned();
    let count = sent.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let fields: Vec<&str> = request.iter().take(1).flat_map(|line| line.split(' ')).collect();
            let [method, path, _] = fields[..] else { continue };
            let file = fs::read(folder.join(&path[1..])).unwrap_or_default();
            let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nCache-Control: max-age=3600, immutable\r\n\
                        Date: Fri, 01 Jan 2100 00:00:00 GMT";
            let body = if method == "GET" { file.as_slice() } else { &[] };
            if !body.is_empty() {
                count.fetch_add(1, Ordering::SeqCst);
            }
            // Write errors are ignored, because the client may have disconnected.
            drop(
                write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n", file.len())
                    .and_then(|()| stream.write_all(body)),
            );
        }
    });
    Ok((address, sent))
}

#[test]
fn machines_share_the_packages_of_a_prebuilt_environment() -> Result<()> {
    let test = "machines_share_the_packages_of_a_prebuilt_environment";
    let Some(uv) = python_tool(test, "uv")? else { return Ok(()) };
    let shared = tempfile::tempdir()?;
    make_packages(shared.path())?;
    let (address, sent) = index(&shared.path().join("wheels"))?;
    let config = shared.path().join("server.toml");
    let text = format!(
        "outside = false\nworkers.uv = {uv:?}\nmirrors.\"https://packages.example/\" = {address:?}\n\
         [preparation]\nconda = true\nshared_folder = \".\"\n"
    );
    fs::write(&config, text)?;
    // pip caches plain HTTP downloads only from a trusted host.
    let list = "--no-index\n--trusted-host 127.0.0.1\ngreeting @ https://packages.example/greeting-1.0-py3-none-any.whl\n";
    let mut downloads = Vec::new();
    for _machine in 0..2 {
        let cluster = TestCluster::options().argument("--config").argument(&config).up()?;
        let file = cluster.home().write("requirements.txt", list)?;
        let file = file.to_str().context("the path is no text")?;
        cluster.tidegate(["environment", "apply", file, "--name", "greet"])?.succeeded()?;
        let built = cluster.tidegate(["environment", "build", "greet"])?.succeeded()?;
        ensure!(
            built.stdout.contains("installed greeting-1.0") && built.stderr.contains("is ready: greet"),
            "{built}"
        );
        let job = cluster.job("command: python -c 'import greeting'\nenvironment: azureml:greet\n")?;
        assert_eq!(
            cluster.tidegate(["submit", &job, "--stream"])?.succeeded()?.stdout,
            "hello from a wheel\n"
        );
        downloads.push(sent.swap(0, Ordering::SeqCst));
    }
    ensure!(downloads[0] > 0 && downloads[1] == 0, "{downloads:?}");
    Ok(())
}

#[test]
fn environment_build_is_refused_while_preparation_is_disabled() -> Result<()> {
    let cluster = TestCluster::up()?;
    let file = cluster.home().write("requirements.txt", "rich\n")?.display().to_string();
    cluster.tidegate(["config", "set", "preparation.conda", "false"])?.succeeded()?;
    let built = cluster.tidegate(["environment", "build", &file])?.ended_with(3)?;
    ensure!(built.stderr.contains("preparation.conda true"), "{built}");
    Ok(())
}
