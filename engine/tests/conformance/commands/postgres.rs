//! Just enough of a PostgreSQL client to log in and to run one statement.

use std::io::{self, Read, Write};

use bytes::BytesMut;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;

/// Asks the server to start TLS.
pub fn request_tls(stream: &mut (impl Read + Write)) {
    let mut bytes = BytesMut::new();
    frontend::ssl_request(&mut bytes);
    let mut answer = [0];
    stream.write_all(&bytes).and_then(|()| stream.read_exact(&mut answer)).unwrap();
    assert_eq!(&answer, b"S");
}

/// `ok`, the SQLSTATE of the first error, or `disconnected`.
pub fn run(stream: impl Read + Write, user: &str, password: &str, sql: &str) -> String {
    converse(stream, user, password, sql).unwrap_or_else(|_| "disconnected".into())
}

fn converse(mut stream: impl Read + Write, user: &str, password: &str, sql: &str) -> io::Result<String> {
    let (mut out, mut is_sent) = (BytesMut::new(), false);
    let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
    frontend::startup_message([("user", user), ("database", "seedbed")], &mut out)?;
    loop {
        stream.write_all(&out.split())?;
        let [mut tag, mut len] = [vec![0; 1], vec![0; 4]];
        stream.read_exact(&mut tag).and_then(|()| stream.read_exact(&mut len))?;
        let mut body = vec![0; u32::from_be_bytes(len.try_into().unwrap()) as usize - 4];
        stream.read_exact(&mut body)?;
        match (tag[0], &body[..]) {
            (b'R', [0, 0, 0, 10, ..]) => frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut out)?,
            (b'R', [0, 0, 0, 11, challenge @ ..]) => {
                scram.update(challenge)?;
                frontend::sasl_response(scram.message(), &mut out)?;
            }
            (b'E', fields) => {
                let code = fields.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"C"));
                return Ok(String::from_utf8_lossy(code.unwrap()).into_owned());
            }
            (b'Z', _) if is_sent => return Ok("ok".into()),
            (b'Z', _) => {
                is_sent = true;
                frontend::query(sql, &mut out)?;
            }
            _ => {}
        }
    }
}
