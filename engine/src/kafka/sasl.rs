//! The client's messages of SASL PLAIN and SCRAM. Like Kafka's own client, it does not normalize passwords.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};

use super::config::{Credentials, Mechanism};

/// Kafka allows 16,384 iterations. The limit keeps a broker from blocking a thread for minutes.
const ITERATIONS_MAX: u32 = 100_000;

/// The only message of PLAIN.
pub(super) fn plain(login: &Credentials) -> String {
    format!("\0{}\0{}", login.username, login.password)
}

/// One SCRAM exchange.
pub(super) struct Scram<'a> {
    login: &'a Credentials,
    nonce: String,
}

/// The client's second message, and the answer of a server that knows the password.
pub(super) struct Proof {
    pub message: String,
    pub expected: String,
}

impl Scram<'_> {
    pub(crate) fn new(login: &Credentials, nonce: String) -> Scram<'_> {
        Scram { login, nonce }
    }

    /// The client's first message.
    pub(crate) fn first(&self) -> String {
        format!("n,,{}", self.bare())
    }

    /// Answers the server's first message.
    pub(crate) fn prove(&self, challenge: &str) -> Result<Proof, String> {
        let attribute = |name: &str| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let nonce = attribute("r=").filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or("its SCRAM nonce does not extend the client's")?;
        let salt = attribute("s=").and_then(|salt| STANDARD.decode(salt).ok()).ok_or("it sent no SCRAM salt")?;
        let iterations = attribute("i=").and_then(|count| count.parse::<NonZeroU32>().ok());
        let iterations = iterations
            .filter(|count| count.get() <= ITERATIONS_MAX)
            .ok_or_else(|| format!("its SCRAM iteration count is not between 1 and {ITERATIONS_MAX}"))?;
        let (derivation, mac) = match self.login.mechanism {
            Mechanism::ScramSha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
            Mechanism::ScramSha256 | Mechanism::Plain => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, self.login.password.as_bytes(), &mut salted);

        let unproved = format!("c=biws,r={nonce}");
        let exchange = format!("{},{challenge},{unproved}", self.bare());
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), client_key.as_ref()).as_ref(), &exchange);
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
        Ok(Proof {
            message: format!("{unproved},p={}", STANDARD.encode(proof)),
            expected: format!("v={}", STANDARD.encode(sign(sign(&salted, "Server Key").as_ref(), &exchange))),
        })
    }

    fn bare(&self) -> String {
        format!("n={},r={}", self.login.username.replace('=', "=3D").replace(',', "=2C"), self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_gives_the_example_of_rfc_7677() {
        let login =
            Credentials { mechanism: Mechanism::ScramSha256, username: "user".into(), password: "pencil".into() };
        let scram = Scram::new(&login, "rOprNGfwEbeRWgbNEkqO".into());
        assert_eq!(scram.first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let proof = scram.prove(&format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096")).unwrap();
        assert_eq!(proof.message, format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(proof.expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");

        assert!(scram.prove("r=another,s=AA==,i=4096").is_err());
        assert!(scram.prove(&format!("{nonce},s=AA==,i=4000000000")).is_err());
    }
}
