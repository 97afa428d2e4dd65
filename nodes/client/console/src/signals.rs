//! Listens for the events that interrupt a command: signals on Unix, and the console's events on Windows.

use std::io;

#[derive(Clone, Copy)]
pub enum ProcessEvent {
    /// The user has pressed Ctrl-C.
    Interrupt,
    Terminate,
    /// The terminal was closed.
    Hangup,
    /// The user has pressed Ctrl-Z.
    Suspend,
    /// The terminal has a new size.
    Resize,
}

/// Replaces the default action for an event. It can only be created within a runtime.
#[cfg(unix)]
pub struct EventListener(tokio::signal::unix::Signal);

#[cfg(unix)]
impl EventListener {
    pub fn new(event: ProcessEvent) -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        let kind = match event {
            ProcessEvent::Interrupt => SignalKind::interrupt(),
            ProcessEvent::Terminate => SignalKind::terminate(),
            ProcessEvent::Hangup => SignalKind::hangup(),
            ProcessEvent::Suspend => SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw()),
            ProcessEvent::Resize => SignalKind::window_change(),
        };
        signal(kind).map(Self)
    }

    pub async fn wait(&mut self) {
        self.0.recv().await;
    }
}

/// Replaces the default action for an event. It can only be created within a runtime.
#[cfg(windows)]
pub enum EventListener {
    Interrupt(tokio::signal::windows::CtrlC),
    Terminate(tokio::signal::windows::CtrlBreak),
    Hangup(tokio::signal::windows::CtrlClose),
    Suspend,
    /// The last known size of the console.
    Resize(tidegate_api::TerminalSize),
}

#[cfg(windows)]
impl EventListener {
    pub fn new(event: ProcessEvent) -> io::Result<Self> {
        use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};
        Ok(match event {
            ProcessEvent::Interrupt => Self::Interrupt(ctrl_c()?),
            ProcessEvent::Terminate => Self::Terminate(ctrl_break()?),
            ProcessEvent::Hangup => Self::Hangup(ctrl_close()?),
            ProcessEvent::Suspend => Self::Suspend,
            ProcessEvent::Resize => Self::Resize(crate::exec::terminal_size()),
        })
    }

    pub async fn wait(&mut self) {
        match self {
            Self::Interrupt(events) => drop(events.recv().await),
            Self::Terminate(events) => drop(events.recv().await),
            Self::Hangup(events) => drop(events.recv().await),
            Self::Suspend => std::future::pending().await,
            // The console reports a new size only among its input, which another thread reads as text.
            Self::Resize(known) => {
                while *known == crate::exec::terminal_size() {
                    tokio::time::sleep(std::time::Duration::from_millis(250)).await;
                }
                *known = crate::exec::terminal_size();
            }
        }
    }
}
