//! Seeded property tests: no input makes a parser panic or wait for more than its limit.

use bytes::{BufMut, BytesMut};
use postgres_protocol::message::frontend;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::{Server, assert_starts};
use crate::pg::command::{Command, Parameters, split};
use crate::pg::parameter::{Parameter, bind};
use crate::pg::wire::{LOGIN_MESSAGE_BYTES, decode, decode_opening};

const MOST: usize = 200;

/// One valid message of each kind.
fn messages() -> BytesMut {
    let mut out = BytesMut::new();
    frontend::query("SELECT 1", &mut out).unwrap();
    frontend::parse("s", "SELECT $1", [23], &mut out).unwrap();
    let value = |bytes: &[u8], out: &mut BytesMut| {
        out.put_slice(bytes);
        Ok(postgres_protocol::IsNull::No)
    };
    assert!(frontend::bind("p", "s", [1], [&[0, 0, 0, 7][..]], value, [0], &mut out).is_ok());
    frontend::describe(b'P', "p", &mut out).unwrap();
    frontend::execute("p", 1, &mut out).unwrap();
    frontend::close(b'S', "s", &mut out).unwrap();
    frontend::sasl_initial_response("SCRAM-SHA-256", b"n,,n=,r=x", &mut out).unwrap();
    frontend::CopyData::new(&b"1,2\n"[..]).unwrap().write(&mut out);
    frontend::copy_fail("no", &mut out).unwrap();
    frontend::sync(&mut out);
    out
}

fn openings() -> Vec<BytesMut> {
    let mut all = vec![BytesMut::new(); 3];
    frontend::ssl_request(&mut all[0]);
    frontend::cancel_request(1, 2, &mut all[1]);
    frontend::startup_message([("user", "ann")], &mut all[2]).unwrap();
    all
}

fn damage() -> impl Strategy<Value = Vec<(Index, u8)>> {
    prop::collection::vec((any::<Index>(), prop_oneof![any::<u8>(), 0..16_u8, Just(255)]), 0..4)
}

fn damaged(mut bytes: BytesMut, damage: &[(Index, u8)]) -> BytesMut {
    for (at, byte) in damage {
        *at.get_mut(&mut bytes) = *byte;
    }
    bytes
}

/// What the decoder makes of `bytes`, if they arrive in pieces of that size.
fn decoded(bytes: &[u8], piece: usize) -> Vec<String> {
    let (mut input, mut found) = (BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece) {
        input.put_slice(piece);
        loop {
            match decode(&mut input, MOST) {
                Ok(Some(message)) => found.push(format!("{message:?}")),
                Ok(None) => break,
                Err(failure) => {
                    assert!(failure.is_fatal);
                    found.push(failure.message);
                    return found;
                }
            }
        }
        assert!(input.len() <= MOST, "it waits for {} bytes", input.len());
    }
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_messages_decode_the_same_wherever_they_are_cut(damage in damage(), piece in 1..20_usize) {
        let bytes = damaged(messages().repeat(3)[..].into(), &damage);
        let whole = decoded(&bytes, bytes.len());
        prop_assert!(!damage.is_empty() || whole.len() == 30);
        prop_assert_eq!(decoded(&bytes, piece), whole);
    }

    #[test]
    fn a_damaged_opening_is_decided_within_its_limit(opening in select(openings()), damage in damage()) {
        let mut input = damaged(opening, &damage);
        input.resize(LOGIN_MESSAGE_BYTES, 0);
        let decoded = decode_opening(&mut input);
        prop_assert!(matches!(decoded, Ok(Some(_))) || !damage.is_empty() && decoded.is_err());
    }

    #[test]
    fn any_parameter_is_one_constant_or_an_error(
        oid in select(&[16_u32, 17, 20, 21, 23, 25, 700, 701, 1082, 1083, 1114, 1186, 1700, 2950][..]),
        bytes in prop_oneof![
            select(&[1_usize, 2, 4, 8, 10, 12, 16][..])
                .prop_flat_map(|length| prop::collection::vec(prop_oneof![any::<u8>(), 0..2_u8, Just(0)], length)),
            "[-+.e019x'\\\\;) ]{0,6}".prop_map(String::into_bytes),
        ],
        is_binary: bool,
        is_declared: bool,
    ) {
        let mut parameter = Parameter::new(is_declared.then_some(oid), &Default::default(), 1);
        parameter.oid = oid;
        if let Ok(constant) = parameter.constant(1, &bytes, is_binary) {
            let tokens = bind(&split("INSERT INTO t VALUES ($1)").unwrap()[0], &[constant], 1 << 16).unwrap();
            match Command::parse(tokens, Parameters::Bound) {
                Ok(Command::Engine(crate::sql::Statement::Insert(insert))) => {
                    prop_assert!(matches!(insert.source, crate::sql::Source::Values(values) if (values.rows(), values.width()) == (1, 1)));
                }
                other => prop_assert!(matches!(&other, Err(failure) if failure.state == "22003"), "{other:?}"),
            }
        }
    }
}

#[tokio::test]
async fn a_text_that_is_cut_short_or_not_utf8_does_not_run() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client.query("CREATE TABLE t (s STRING PRIMARY KEY); INSERT INTO t VALUES ('a')").await;
    for (text, start) in
        [(&b"INSERT INTO t VALUES ('\xe4')\0"[..], "E 22021"), (b"DELETE FROM t\0 WHERE false\0", "E 08P01")]
    {
        client.output.put_u8(b'Q');
        client.output.put_u32(4 + text.len() as u32);
        client.output.put_slice(text);
        assert_starts(&client.answer().await, start);
    }
    assert_eq!(server.client().await.result("SELECT count(*) FROM t").await, "D 1");
}
