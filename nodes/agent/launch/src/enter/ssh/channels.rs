//! The upper half of SSH (RFC 4252 and 4254): logs the client in, and passes messages between it and the tasks of its
//! channels.
//!
//! A channel's window grows only by the input that its task has consumed, so a command that reads nothing blocks no
//! other channel.

use std::{collections::HashMap, io, sync::Arc};

use tidegate_wire::enter::{CHUNK_BYTES, INPUT_WINDOW, TerminalSize};
use tokio::sync::{Semaphore, mpsc};

use super::{
    channel_ends::{ChannelEvent, ChannelInput, ChannelOutput},
    command::{self, CommandSetup, SessionRequest},
    format::{SshMessage, SshValues, wrong},
    forward::{self, ForwardTarget},
    packets::Outgoing,
};

// SSH message numbers, from RFC 4250.
const SERVICE_REQUEST: u8 = 5;
const SERVICE_ACCEPT: u8 = 6;
const USERAUTH_REQUEST: u8 = 50;
const USERAUTH_SUCCESS: u8 = 52;
const GLOBAL_REQUEST: u8 = 80;
const REQUEST_FAILURE: u8 = 82;
const CHANNEL_OPEN: u8 = 90;
const CHANNEL_OPEN_CONFIRMATION: u8 = 91;
const CHANNEL_OPEN_FAILURE: u8 = 92;
const CHANNEL_WINDOW_ADJUST: u8 = 93;
const CHANNEL_DATA: u8 = 94;
const CHANNEL_EXTENDED_DATA: u8 = 95;
const CHANNEL_EOF: u8 = 96;
const CHANNEL_CLOSE: u8 = 97;
const CHANNEL_REQUEST: u8 = 98;
const CHANNEL_SUCCESS: u8 = 99;
const CHANNEL_FAILURE: u8 = 100;

const WINDOW: u32 = INPUT_WINDOW as u32;
/// The maximum number of open channels. Editors open a channel for each connection that they forward.
const MAX_CHANNELS: usize = 1000;
const TOO_MANY: u32 = 4;
const CONNECT_FAILED: u32 = 2;
const UNKNOWN_TYPE: u32 = 3;

struct Channel {
    /// The client's number for the channel.
    theirs: u32,
    output: ChannelOutput,
    /// How many bytes the client may still send.
    window: u32,
    /// The number of bytes consumed since the window was last adjusted.
    taken: u32,
    input: Option<mpsc::UnboundedSender<ChannelInput>>,
    /// The settings for the command of a session, until the command starts.
    setup: Option<CommandSetup>,
    is_closed: bool,
}

pub(super) struct Channels {
    open: HashMap<u32, Channel>,
    next: u32,
    events: mpsc::Sender<(u32, ChannelEvent)>,
}

impl Channels {
    pub(super) fn new(events: mpsc::Sender<(u32, ChannelEvent)>) -> Channels {
        Channels { open: HashMap::new(), next: 0, events }
    }

    /// Handles a message from the client. Messages of unknown types are ignored.
    pub(super) fn handle(&mut self, message: &[u8], out: &mut Outgoing) -> io::Result<()> {
        let mut reader = SshValues(message);
        match reader.byte()? {
            SERVICE_REQUEST => out.push(&SshMessage::new(SERVICE_ACCEPT).bytes(reader.read_bytes()?).0),
            // A controller has already authenticated this client, so accept any login.
            USERAUTH_REQUEST => out.push(&SshMessage::new(USERAUTH_SUCCESS).0),
            GLOBAL_REQUEST => {
                reader.read_bytes()?;
                if reader.flag()? { out.push(&SshMessage::new(REQUEST_FAILURE).0) } else { Ok(()) }
            }
            CHANNEL_OPEN => self.open(reader, out),
            CHANNEL_WINDOW_ADJUST => {
                let window = &self.lookup_channel(&mut reader)?.output.window;
                let more = reader.u32()? as usize;
                if window.available_permits() + more > u32::MAX as usize {
                    return Err(wrong("a channel has too large a window"));
                }
                window.add_permits(more);
                Ok(())
            }
            kind @ (CHANNEL_DATA | CHANNEL_EXTENDED_DATA) => {
                let channel = self.lookup_channel(&mut reader)?;
                if kind == CHANNEL_EXTENDED_DATA {
                    reader.u32()?;
                }
                channel.take(reader.read_bytes()?)
            }
            CHANNEL_EOF => {
                self.lookup_channel(&mut reader)?.give(ChannelInput::End);
                Ok(())
            }
            CHANNEL_CLOSE => self.close(reader.u32()?, out),
            CHANNEL_REQUEST => self.request(reader, out),
            _ => Ok(()),
        }
    }

    fn lookup_channel(&mut self, reader: &mut SshValues<'_>) -> io::Result<&mut Channel> {
        let number = reader.u32()?;
        self.open.get_mut(&number).ok_or_else(|| wrong(format!("there is no channel {number}")))
    }

    fn open(&mut self, mut reader: SshValues<'_>, out: &mut Outgoing) -> io::Result<()> {
        let kind = reader.text()?;
        let theirs = reader.u32()?;
        let window = reader.u32()?;
        let max = reader.u32()?;
        let target = match kind {
            "session" => None,
            "direct-tcpip" => {
                let host = reader.text()?.to_owned();
                Some(ForwardTarget::Port(
                    host,
                    u16::try_from(reader.u32()?).map_err(|_| wrong("a port is too high"))?,
                ))
            }
            "direct-streamlocal@openssh.com" => Some(ForwardTarget::Socket(reader.text()?.into())),
            _ => return refuse(theirs, UNKNOWN_TYPE, "this server has no such channels", out),
        };
        if self.open.len() >= MAX_CHANNELS {
            return refuse(theirs, TOO_MANY, "there are too many channels", out);
        }
        let number = self.next;
        self.next = self.next.wrapping_add(1);
        let chunk_size = (window.min(max) as usize).clamp(1, CHUNK_BYTES);
        let window = Arc::new(Semaphore::new(window as usize));
        let output = ChannelOutput { number, events: self.events.clone(), window, chunk_size };
        let mut channel =
            Channel { theirs, output, window: WINDOW, taken: 0, input: None, setup: None, is_closed: false };
        match target {
            None => {
                channel.setup = Some(CommandSetup::default());
                channel.confirm(number, out)?;
            }
            Some(target) => {
                let (input, arriving) = mpsc::unbounded_channel();
                channel.input = Some(input);
                tokio::task::spawn_local(forward::run(target, arriving, channel.output.clone()));
            }
        }
        self.open.insert(number, channel);
        Ok(())
    }

    /// Handles the client's closing of the channel `number`. The channel's task notices, and ends.
    fn close(&mut self, number: u32, out: &mut Outgoing) -> io::Result<()> {
        let Some(channel) = self.open.remove(&number) else { return Ok(()) };
        channel.output.window.close();
        if channel.is_closed {
            Ok(())
        } else {
            out.push(&SshMessage::new(CHANNEL_CLOSE).u32(channel.theirs).0)
        }
    }

    fn request(&mut self, mut reader: SshValues<'_>, out: &mut Outgoing) -> io::Result<()> {
        let channel = self.lookup_channel(&mut reader)?;
        let kind = reader.text()?;
        let wants_reply = reader.flag()?;
        let is_done = channel.carry_out(kind, reader)?;
        if wants_reply {
            out.push(
                &SshMessage::new(if is_done { CHANNEL_SUCCESS } else { CHANNEL_FAILURE })
                    .u32(channel.theirs)
                    .0,
            )
        } else {
            Ok(())
        }
    }

    /// Forwards an event from the task of a channel to the client.
    pub(super) fn on_event(
        &mut self,
        (number, event): (u32, ChannelEvent),
        out: &mut Outgoing,
    ) -> io::Result<()> {
        // The client may have closed the channel.
        let Some(channel) = self.open.get_mut(&number).filter(|channel| !channel.is_closed) else {
            return Ok(());
        };
        let theirs = channel.theirs;
        match event {
            ChannelEvent::Connected => channel.confirm(number, out),
            ChannelEvent::NotConnected(reason) => {
                self.open.remove(&number);
                refuse(theirs, CONNECT_FAILED, &reason, out)
            }
            ChannelEvent::Taken(count) => channel.adjust_window(count as u32, out),
            ChannelEvent::Output { is_error: false, bytes } => {
                out.push(&SshMessage::new(CHANNEL_DATA).u32(theirs).bytes(&bytes).0)
            }
            ChannelEvent::Output { is_error: true, bytes } => {
                out.push(&SshMessage::new(CHANNEL_EXTENDED_DATA).u32(theirs).u32(1).bytes(&bytes).0)
            }
            ChannelEvent::EndOfOutput => out.push(&SshMessage::new(CHANNEL_EOF).u32(theirs).0),
            ChannelEvent::Exited(code) => {
                let status = SshMessage::new(CHANNEL_REQUEST).u32(theirs).bytes(b"exit-status").flag(false);
                out.push(&status.u32(code.cast_unsigned()).0)?;
                out.push(&SshMessage::new(CHANNEL_EOF).u32(theirs).0)?;
                channel.close(out)
            }
            ChannelEvent::Closed => channel.close(out),
        }
    }
}

fn refuse(theirs: u32, code: u32, reason: &str, out: &mut Outgoing) -> io::Result<()> {
    out.push(
        &SshMessage::new(CHANNEL_OPEN_FAILURE).u32(theirs).u32(code).bytes(reason.as_bytes()).bytes(b"").0,
    )
}

impl Channel {
    fn confirm(&self, number: u32, out: &mut Outgoing) -> io::Result<()> {
        out.push(
            &SshMessage::new(CHANNEL_OPEN_CONFIRMATION)
                .u32(self.theirs)
                .u32(number)
                .u32(self.window)
                .u32(CHUNK_BYTES as u32)
                .0,
        )
    }

    /// Closes the server's side of the channel. The client still has to close its side.
    fn close(&mut self, out: &mut Outgoing) -> io::Result<()> {
        self.is_closed = true;
        out.push(&SshMessage::new(CHANNEL_CLOSE).u32(self.theirs).0)
    }

    fn give(&self, input: ChannelInput) {
        if let Some(to) = &self.input {
            // Sending fails only if the channel's task has ended, and the client is notified of that.
            let _ended = to.send(input);
        }
    }

    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        let rest = self.window.checked_sub(bytes.len() as u32);
        self.window = rest.ok_or_else(|| wrong("the client has sent more than a channel takes"))?;
        self.give(ChannelInput::Data(bytes.to_vec()));
        Ok(())
    }

    /// Records that `taken` more bytes were consumed, and enlarges the client's window. Adjustments are batched until
    /// an eighth of the window is consumed.
    fn adjust_window(&mut self, taken: u32, out: &mut Outgoing) -> io::Result<()> {
        self.taken += taken;
        if self.taken < WINDOW / 8 {
            return Ok(());
        }
        let more = std::mem::take(&mut self.taken);
        self.window += more;
        out.push(&SshMessage::new(CHANNEL_WINDOW_ADJUST).u32(self.theirs).u32(more).0)
    }

    /// Executes a channel request. Returns `false` if the request is unknown or not possible.
    fn carry_out(&mut self, kind: &str, mut reader: SshValues<'_>) -> io::Result<bool> {
        let size = |reader: &mut SshValues<'_>| -> io::Result<TerminalSize> {
            let columns = reader.u32()?;
            let rows = reader.u32()?;
            let short = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
            Ok(TerminalSize { rows: short(rows), columns: short(columns) })
        };
        match kind {
            "window-change" => self.give(ChannelInput::Resize(size(&mut reader)?)),
            "signal" => self.give(ChannelInput::Signal(reader.text()?.to_owned())),
            "eow@openssh.com" => self.give(ChannelInput::OutputClosed),
            "env" | "pty-req" => {
                let Some(setup) = &mut self.setup else { return Ok(false) };
                let name = reader.text()?.to_owned();
                match kind {
                    "env" => setup.variables.push((name, reader.text()?.to_owned())),
                    _ => setup.terminal = Some((name, size(&mut reader)?)),
                }
            }
            "shell" | "exec" | "subsystem" => {
                let request = match kind {
                    "shell" => SessionRequest::Shell,
                    "exec" => SessionRequest::Line(reader.read_bytes()?.to_vec()),
                    _ if reader.text()? == "sftp" => SessionRequest::Sftp,
                    _ => return Ok(false),
                };
                let Some(setup) = self.setup.take() else { return Ok(false) };
                let (input, arriving) = mpsc::unbounded_channel();
                self.input = Some(input);
                tokio::task::spawn_local(command::run(setup, request, arriving, self.output.clone()));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
