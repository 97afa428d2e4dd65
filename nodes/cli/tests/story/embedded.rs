//! Another program starts a server and runs a job, as the example `one_job` of `tidegate-server` does.

use crate::harness::{BINARY, StoryHome};
use tidegate_client::api::{RunState, SubmitRequest};
use tidegate_client::{Client, ClientError, LogAttempts, RunLogReader, RunOutputStream, Servers};
use tidegate_server::{Server, ServerError, StandaloneOptions};

#[test]
fn embedded_server_starts_and_runs_a_job() {
    let home = StoryHome::new();
    let options =
        StandaloneOptions { program: BINARY.into(), ..StandaloneOptions::new(home.path().join("data")) };
    let missing = Server::start(StandaloneOptions { program: home.path().join("none"), ..options.clone() });
    assert!(matches!(missing, Err(ServerError::NoProgram(_))) && !options.data.exists());

    let connect =
        |server: &Server| Client::of(Servers::parse(server.url()).unwrap(), Some(server.token().to_owned()));
    let server = Server::start(options.clone()).unwrap();
    let client = connect(&server);
    let job = serde_json::json!({"command": "echo hello"});
    let request = SubmitRequest { name: None, job, count: None, experiment: None, workspace: None };
    let run = client.submit(&request).unwrap().name;
    let mut log = Vec::new();
    let followed = RunLogReader::new(&client, (&run, None), LogAttempts::All, RunOutputStream::Stdout)
        .follow(|_, chunk| {
            log.extend(chunk);
            Ok::<_, ClientError>(())
        });
    followed.unwrap();
    assert_eq!((client.wait(&run, drop).unwrap().state, &log[..]), (RunState::Completed, &b"hello\n"[..]));
    server.stop().unwrap();
    assert!(matches!(client.status(), Err(ClientError::Unreachable { .. })));

    // The same process can use the data folder again.
    let again = Server::start(options).unwrap();
    assert_eq!(connect(&again).run(&run, None).unwrap().summary.state, RunState::Completed);
}
