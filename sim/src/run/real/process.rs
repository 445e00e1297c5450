//! One `seedbed serve --driver`. The server's module `driven` describes the protocol.

use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use engine::clock::Clock;
use engine::event::{Event, Events};
use engine::server::NodeConfig;
use engine::types::NodeId;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::when_ready;

/// Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    log: PathBuf,
}

/// The socket that is the process's standard input and output.
pub(super) struct Link {
    socket: BufReader<UnixStream>,
    clock: Arc<dyn Clock>,
    log: PathBuf,
}

impl Process {
    pub(super) fn start(
        program: &Path,
        config: &NodeConfig,
        data: &Path,
        clock: Arc<dyn Clock>,
    ) -> io::Result<(Process, Link)> {
        let (file, log) = (data.with_extension("toml"), data.with_extension("log"));
        let NodeConfig { cluster, node, nodes, .. } = config;
        let content = json!({
            "cluster": cluster, "node": node, "data": node.to_string(),
            "listen": "127.0.0.1:0", "nodes": nodes, "options": config.options
        });
        fs::write(&file, toml::to_string(&content).map_err(io::Error::other)?)?;

        let (ours, theirs) = UnixStream::pair()?;
        let child = Command::new(program)
            .args(["serve", "--driver", "--config"])
            .arg(file)
            .env("NO_COLOR", "1")
            // The relay needs plain messages. An earlier release ignores this variable, and would refuse the flag.
            .env("SEEDBED_INSECURE", "1")
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(OpenOptions::new().create(true).append(true).open(&log)?)
            .spawn()?;
        Ok((Process { child, log: log.clone() }, Link { socket: BufReader::new(ours), clock, log }))
    }

    pub(super) fn terminate(&self) {
        // It may have ended already. Its id stays taken until it is waited for.
        let _ = kill(Pid::from_raw(self.child.id() as i32), Signal::SIGTERM);
    }

    /// Waits for the end of the process. Only a drain ends it with success.
    pub(super) fn has_stopped_cleanly(&mut self) -> bool {
        self.child.wait().is_ok_and(|status| status.success())
    }

    /// Why a process has ended by itself.
    ///
    /// # Panics
    ///
    /// If the server has panicked, so that the run has the outcome that it has in a simulation.
    pub(super) fn last_words(mut self, node: NodeId) -> String {
        let status = self.child.wait().expect("it is a child of this process");
        assert!(status.code().is_some(), "the server of {node} died ({status})\n{}", end_of(&self.log));
        end_of(&self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Link {
    /// Checks that the server has our events, and returns its port.
    pub(super) async fn greet(&mut self) -> io::Result<SocketAddr> {
        self.readable().await?;
        if self.read().ok() != postcard::to_vec(engine::event::SCHEMA).ok() {
            let said = end_of(&self.log);
            return Err(io::Error::other(format!(
                "expected the real build of `seedbed`, of this simulator's release\n{said}"
            )));
        }
        self.answer()?;
        let port: String = postcard::from_bytes(&self.read()?).map_err(io::Error::other)?;
        self.answer()?;
        port.parse().map_err(io::Error::other)
    }

    pub(super) async fn readable(&mut self) -> io::Result<()> {
        self.socket.get_ref().set_nonblocking(true)?;
        when_ready(|| self.socket.fill_buf().map(drop)).await?;
        self.socket.get_ref().set_nonblocking(false)
    }

    /// Blocks until the server's task has yielded. The server waits at each event until it was passed on.
    pub(super) fn read_events(&mut self, events: &Events) -> io::Result<()> {
        loop {
            match postcard::from_bytes::<Option<Event>>(&self.read()?).expect("the server has the same schema") {
                Some(event) => events.emit(|| event),
                None => return self.answer(),
            }
            self.answer()?;
        }
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let (length, mut body) = (u64::from(u32::from_le_bytes(length)), Vec::new());
        let read = self.socket.by_ref().take(length).read_to_end(&mut body)?;
        if read as u64 == length { Ok(body) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn answer(&mut self) -> io::Result<()> {
        self.socket.get_mut().write_all(&self.clock.now().0.to_le_bytes())
    }
}

fn end_of(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}
