//! A client of the PostgreSQL port. It shares no code with the port: its messages and its SCRAM come from `postgres-protocol`.
//!
//! Like a real driver it never resends a statement, and it learns from the SQLSTATE alone whether a failed write may have been applied.
//! The exception is 57P01: the node has not run the statement, so the client connects again, as a pool does.

mod rows;

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use engine::error::{Invalid, IoKind};
use engine::frontend::Output;
use engine::net::{Net, Stream};
use engine::{Error, Result};
use postgres_protocol::IsNull;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::rows::Rows;
use crate::run::hub::now;
use crate::scenario::clients::{Client, Protocol};

/// The extended protocol fetches so many rows at a time, so that faults hit suspended portals.
const FETCH_ROWS: i32 = 8;

/// A connection and its login may take this long before the client tries a new one.
const CONNECTING: Duration = Duration::from_secs(3);

/// A connection that has logged in.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: BytesMut,
}

/// Runs `sql` at `addr` as `client`, on the connection `idle` if that still works. Also returns the connection, if it is usable.
/// Calls `on_busy` each time that the port refuses a connection as busy.
pub(super) async fn execute(
    net: &dyn Net,
    addr: &str,
    client: &Client,
    mut idle: Option<Connection>,
    sql: &str,
    within: Duration,
    on_busy: impl Fn(),
) -> (Result<Output>, Option<Connection>) {
    let until = now() + within;
    loop {
        match attempt(net, addr, client, idle.take(), sql, until, &on_busy).await {
            (Err(Error::Stopped), None) => {}
            ended => return ended,
        }
    }
}

async fn attempt(
    net: &dyn Net,
    addr: &str,
    client: &Client,
    mut idle: Option<Connection>,
    sql: &str,
    until: Duration,
    on_busy: &impl Fn(),
) -> (Result<Output>, Option<Connection>) {
    let left = || until.saturating_sub(now());
    let mut connection = loop {
        if left().is_zero() {
            return (Err(Error::Deadline { waiting_for: format!("a connection to {addr}") }), None);
        }
        let preparing = async {
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => Connection::open(net, addr, client).await?,
            };
            // The server gives up first, so that its answer can still arrive.
            connection.simple(&format!("SET statement_timeout = {}", (left().as_millis() * 9 / 10).max(1))).await??;
            Ok::<_, Broken>(connection)
        };
        match madsim::time::timeout(left().min(CONNECTING), preparing).await {
            Ok(Ok(connection)) => break connection,
            Ok(Err(Broken::Refused(err @ Error::Invalid { .. }))) => return (Err(err), None),
            Ok(Err(Broken::Refused(Error::Busy { .. }))) => on_busy(),
            _ => {}
        }
        madsim::time::sleep(left().min(Duration::from_millis(100))).await;
    };
    let running = async {
        match client.protocol {
            Some(Protocol::PostgresExtended) => connection.extended(sql).await,
            _ => connection.simple(sql).await,
        }
    };
    match madsim::time::timeout(left(), running).await {
        Ok(Ok(answer)) => (answer, Some(connection)),
        Ok(Err(Broken::Refused(err))) => (Err(err), None),
        Ok(Err(Broken::Lost)) => (Err(Error::Unknown { message: format!("the connection to {addr} was lost") }), None),
        Err(_) => (Err(Error::Unknown { message: format!("{addr} did not answer in time") }), None),
    }
}

/// Why a connection has ended.
enum Broken {
    Lost,
    /// The server sent a fatal error.
    Refused(Error),
}

impl From<io::Error> for Broken {
    fn from(_: io::Error) -> Broken {
        Broken::Lost
    }
}

impl From<Error> for Broken {
    fn from(err: Error) -> Broken {
        Broken::Refused(err)
    }
}

impl Connection {
    async fn open(net: &dyn Net, addr: &str, client: &Client) -> Result<Connection, Broken> {
        let stream = net.connect(addr).await?;
        let mut connection = Connection { stream, input: BytesMut::new(), output: BytesMut::new() };
        let password = client.password.as_deref().unwrap_or_default();
        let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        let user = client.user.as_deref().unwrap_or_default();
        frontend::startup_message([("user", user), ("nanoseconds", "on")], &mut connection.output)?;
        loop {
            let (kind, mut body) = connection.receive().await?;
            match (kind, (kind == b'R').then(|| body.get_i32())) {
                (b'Z', _) => return Ok(connection),
                (_, Some(10)) => {
                    frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut connection.output)?
                }
                (_, Some(11)) => {
                    scram.update(&body).expect("the server's challenge is valid");
                    frontend::sasl_response(scram.message(), &mut connection.output)?;
                }
                (_, Some(12)) => scram.finish(&body).expect("the server proves that it has the verifier"),
                _ => {}
            }
        }
    }

    /// One Query. Rows come as text.
    async fn simple(&mut self, sql: &str) -> Result<Result<Output>, Broken> {
        frontend::query(sql, &mut self.output)?;
        self.answer(None, false).await
    }

    /// Prepares and describes the statement, then binds and executes it. Rows come in binary format.
    async fn extended(&mut self, sql: &str) -> Result<Result<Output>, Broken> {
        frontend::parse("", sql, [], &mut self.output)?;
        frontend::describe(b'S', "", &mut self.output)?;
        frontend::flush(&mut self.output);
        let mut rows = loop {
            match self.receive().await? {
                (b'T', body) => break Some(Rows::described(body)),
                (b'n', _) => break None,
                (b'E', body) => {
                    frontend::sync(&mut self.output);
                    while self.receive().await?.0 != b'Z' {}
                    return Ok(Err(error(&body)));
                }
                _ => {}
            }
        };
        let formats = rows.as_mut().map(Rows::choose_binary).unwrap_or_default();
        let bound = frontend::bind("", "", [], [(); 0], |(), _| Ok(IsNull::Yes), formats, &mut self.output);
        assert!(bound.is_ok(), "a Bind without parameters can be encoded");
        self.fetch()?;
        self.answer(rows, true).await
    }

    fn fetch(&mut self) -> io::Result<()> {
        frontend::execute("", FETCH_ROWS, &mut self.output)?;
        frontend::flush(&mut self.output);
        Ok(())
    }

    /// Reads up to ReadyForQuery. The extended protocol must ask for that with a Sync.
    async fn answer(&mut self, mut rows: Option<Rows>, needs_sync: bool) -> Result<Result<Output>, Broken> {
        let mut answer = Ok(Output::Done);
        loop {
            let (kind, body) = self.receive().await?;
            match kind {
                b'T' => rows = Some(Rows::described(body)),
                b'D' => rows.as_mut().expect("rows follow their description").push(body),
                b's' => self.fetch()?,
                b'C' => answer = rows.take().map_or_else(|| Ok(completion(&body)), Rows::finish),
                b'E' => answer = Err(error(&body)),
                b'Z' => return Ok(answer),
                _ => {}
            }
            if needs_sync && matches!(kind, b'C' | b'E' | b'I') {
                frontend::sync(&mut self.output);
            }
        }
    }

    /// Sends the output, and returns the type and the body of the next message.
    async fn receive(&mut self) -> Result<(u8, Bytes), Broken> {
        self.stream.write_all_buf(&mut self.output).await?;
        loop {
            let length = self.input.get(1..5).map(|mut length| 1 + length.get_u32() as usize);
            if let Some(length) = length.filter(|length| *length <= self.input.len()) {
                let mut message = self.input.split_to(length).freeze();
                let (kind, body) = (message[0], message.split_off(5));
                let is_fatal = kind == b'E' && field(&body, b'V') == "FATAL";
                return if is_fatal { Err(error(&body).into()) } else { Ok((kind, body)) };
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(Broken::Lost);
            }
        }
    }
}

/// What a command tag reports.
fn completion(tag: &[u8]) -> Output {
    let tag = String::from_utf8_lossy(tag);
    let count = tag.trim_end_matches('\0').rsplit(' ').next().and_then(|count| count.parse().ok());
    count.map_or(Output::Done, Output::Affected)
}

fn field(body: &[u8], name: u8) -> String {
    let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[name]));
    String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
}

/// An ErrorResponse as the engine's error.
fn error(body: &[u8]) -> Error {
    let text = field(body, b'M');
    let (code, message) = text.strip_prefix('[').and_then(|rest| rest.split_once("] ")).unwrap_or(("", &text));
    let message = message.to_string();
    match (field(body, b'C').as_str(), code) {
        ("40003", _) => Error::Unknown { message },
        ("57014" | "57P03" | "57P05", _) => Error::Deadline { waiting_for: format!("the server: {message}") },
        (_, "busy") => Error::Busy { what: message },
        (_, "stopped") => Error::Stopped,
        (_, "damaged") => Error::Damaged { file: "a file of the server".to_string(), message },
        (_, "storage_full") => Error::Io { kind: IoKind::StorageFull, message },
        _ => {
            // Postcard numbers the variants from 0 without gaps.
            let mut rules = (0..=u8::MAX).map_while(|number| postcard::from_bytes::<Invalid>(&[number]).ok());
            match rules.find(|rule| rule.code() == code) {
                Some(rule) => Error::invalid(rule, message),
                None => Error::invalid(Invalid::Mismatch, format!("the PostgreSQL port answered {text}")),
            }
        }
    }
}
