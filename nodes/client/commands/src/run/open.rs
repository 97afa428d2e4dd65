//! `tidegate run open` forwards a port of this machine to a service of a run.

use anyhow::Context as _;
use clap::Args;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use tidegate_api::ExecStart;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, PartOptions, exec, exit_with};
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_os::search_path::find_program;
use tidegate_spec::{CommandJob, Service, ServiceKind};
use tidegate_wire::enter::{ServiceAddress, WebService};

/// The maximum length in bytes of the line in which the run reports the service's address.
const ADDRESS_BYTES: u64 = 4096;

#[derive(Debug, Args)]
pub(crate) struct RunOpenArgs {
    /// Name of the run
    pub(super) name: String,
    /// `jupyter`, `tensorboard`, `vscode`, `ssh`, a port, or a name from the job's `services` [default: its only one]
    service: Option<String>,
    /// Port on this machine [default: a free one]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    part: PartOptions,
}

impl RunOpenArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("only an address is printed; leave this option out")?;
        let service = self.choose_service(&client.run(&self.name, None)?.job)?;
        let run = self.part.of(client, &self.name)?;
        let web = match service.kind {
            Some(ServiceKind::JupyterLab) => WebService::Jupyter,
            Some(ServiceKind::TensorBoard) => {
                WebService::TensorBoard { log_dir: service.log_dir.unwrap_or_else(|| ".".to_owned()) }
            }
            Some(kind @ (ServiceKind::Ssh | ServiceKind::VsCode)) => {
                return self.open_over_ssh(client, &run, kind);
            }
            None => WebService::Port(service.port.unwrap_or_default()),
        };
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = match self.port {
            Some(port) => {
                bind(port).with_context(|| format!("cannot listen at port {port}; choose another"))?
            }
            // Use an ephemeral port, because a run on this machine needs the service's port itself, even if it is not
            // listening yet.
            None if service.kind.is_none() => bind(0).context("cannot listen")?,
            None => bind(service.port.unwrap_or(0)).or_else(|_| bind(0)).context("cannot listen")?,
        };
        let (reader, stdout) = io::pipe().map_err(anyhow::Error::from)?;
        let forward = PortForward { client: client.clone(), run: self.name.clone(), element: run.element };
        thread::spawn(move || {
            forward.serve(&listener, reader).inspect_err(|error| note(format_args!("{error}")))
        });
        let args = ["service".to_owned(), serde_json::to_string(&web).map_err(anyhow::Error::from)?];
        exit_with(run_inside(client, &run, args, io::empty(), stdout, true)?)
    }

    fn choose_service(&self, job: &serde_json::Value) -> Result<Service, CliError> {
        let declared = CommandJob::from_json(job).ok().and_then(|job| job.services).unwrap_or_default();
        let declared: Vec<_> = declared.into_iter().filter(|(_, service)| service.can_be_opened()).collect();
        let found = match (self.service.as_deref(), declared.as_slice()) {
            (None, [(_, only)]) => Some(only.clone()),
            (None, _) => None,
            (Some(wanted), _) => match declared.iter().find(|(name, _)| name == wanted) {
                Some((_, service)) => Some(service.clone()),
                // Prefer the service of this kind that the job declares, because it carries the job's settings.
                None => Service::from_name(wanted).map(|plain| {
                    let own = declared.iter().find(|(_, own)| own.kind.is_some() && own.kind == plain.kind);
                    own.map_or(plain, |(_, own)| own.clone())
                }),
            },
        };
        found.ok_or_else(|| {
            let wrong = match &self.service {
                Some(wanted) => format!("run {} has no service `{}`", self.name, one_line(wanted)),
                None => "say which service to open".to_owned(),
            };
            let names: String = declared.iter().map(|(name, _)| format!("{}, ", one_line(name))).collect();
            CliError::Usage(format!(
                "{wrong}; give one of {names}jupyter, tensorboard, vscode, ssh, or a port"
            ))
        })
    }

    /// Starts `ssh` or VS Code on this machine. Both connect to the run through the configuration that
    /// `tidegate ssh-config` writes.
    fn open_over_ssh(
        &self,
        client: &Client,
        run: &EnteredRun<'_>,
        kind: ServiceKind,
    ) -> Result<(), CliError> {
        if self.port.is_some() {
            return Err(CliError::Usage("ssh and VS Code use no port; leave --port out".to_owned()));
        }
        let (mut printed, stdout) = io::pipe().map_err(anyhow::Error::from)?;
        let streams = CommandStreams {
            input: Box::new(io::empty()),
            stdout: Box::new(stdout),
            ..CommandStreams::own()
        };
        let start = ExecStart { command: vec!["pwd".to_owned()], tidegate: false, terminal: None };
        exit_with(exec(client, run, start, streams, LocalSignals::Default)?)?;
        let folder = io::read_to_string(&mut printed).map_err(anyhow::Error::from)?;
        let part = self.part.index(client, &self.name)?.map(|index| format!("+{index}"));
        let host = format!("tidegate-{}{}", self.name, part.unwrap_or_default());
        let settings =
            Command::new("ssh").args(["-G", &host]).output().context("cannot start ssh; install it")?;
        if !String::from_utf8_lossy(&settings.stdout).contains(" ssh-proxy ") {
            let advice = "run `tidegate ssh-config` once, and add the line that it prints to ~/.ssh/config";
            return Err(CliError::Usage(format!("ssh does not know the way into runs yet; {advice}")));
        }
        let remote = format!("--folder-uri=vscode-remote://ssh-remote+{host}{}", folder.trim_end());
        let (program, argument) = if kind == ServiceKind::Ssh { ("ssh", &host) } else { ("code", &remote) };
        let program = find_program(&[program]).ok_or_else(|| {
            let advice = format!("in VS Code, choose `Remote-SSH: Connect to Host` and enter {host}");
            CliError::Usage(format!("the program `{program}` is not in PATH; {advice}"))
        })?;
        let status = Command::new(&program).arg(argument).status();
        exit_with(status.with_context(|| format!("cannot start {}", program.display()))?.code().unwrap_or(1))
    }
}

/// Forwards each connection on a local port to a service, through a command that executes inside the run.
#[derive(Clone)]
struct PortForward {
    client: Client,
    run: String,
    element: Option<u32>,
}

impl PortForward {
    fn serve(&self, listener: &TcpListener, reader: impl Read) -> Result<(), CliError> {
        let mut line = String::new();
        // On EOF the service did not start, and the run prints the reason.
        if BufReader::new(reader.take(ADDRESS_BYTES))
            .read_line(&mut line)
            .context("the run gave no address")?
            == 0
        {
            return Ok(());
        }
        let ServiceAddress { port, path } = serde_json::from_str(&line).context("the run gave no address")?;
        let path = one_line(path.trim_start_matches('/')).into_owned();
        output::print_line(&format!("http://{}/{path}", listener.local_addr().context("cannot listen")?))?;
        note("open this address in a browser; Ctrl-C closes it");
        for stream in listener.incoming() {
            let forward = self.clone();
            let stream = stream.context("cannot accept a connection")?;
            thread::spawn(move || {
                match forward.pass(port, &stream) {
                    // A browser may close a connection at any time, which is not an error.
                    Ok(()) | Err(CliError::OutputClosed) => {}
                    Err(error) => note(format_args!("a connection has failed: {error}")),
                }
                // Shut the socket down to wake the thread that reads from it. An error means that it is already closed.
                stream.shutdown(Shutdown::Both).ok();
            });
        }
        Ok(())
    }

    fn pass(&self, port: u16, stream: &TcpStream) -> Result<(), CliError> {
        let ends = stream.set_nodelay(true).and_then(|()| Ok((stream.try_clone()?, stream.try_clone()?)));
        let (input, stdout) = ends.map_err(anyhow::Error::from)?;
        let run = EnteredRun { name: &self.run, element: self.element };
        run_inside(&self.client, &run, ["connect".to_owned(), port.to_string()], input, stdout, false)
            .map(drop)
    }
}

fn run_inside(
    client: &Client,
    run: &EnteredRun<'_>,
    args: [String; 2],
    input: impl Read + Send + 'static,
    stdout: impl Write + Send + 'static,
    reports_end: bool,
) -> Result<i32, CliError> {
    let command = ["inside".to_owned()].into_iter().chain(args).collect();
    let streams = CommandStreams {
        input: Box::new(input),
        stdout: Box::new(stdout),
        stderr: Box::new(io::stderr()),
        reports_end,
    };
    exec(client, run, ExecStart { command, tidegate: true, terminal: None }, streams, LocalSignals::Default)
}
