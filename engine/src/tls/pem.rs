//! Reads certificates and keys from PEM files. No error or `Debug` output contains a byte of a key.

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, CertificateError, RootCertStore};

use super::provider;
use crate::error::{Error, Invalid, Result};

/// A certificate chain and its private key.
#[derive(Clone)]
pub struct Identity(pub(super) Arc<CertifiedKey>);

impl Identity {
    /// Reads the chain in `certificate`, leaf first, and the unencrypted key in `key`. They may be the same file.
    pub fn load(certificate: &Path, key: &Path) -> Result<Identity> {
        let chain = certificates(certificate)?;
        match CertifiedKey::from_der(chain, private_key(key)?, &provider()) {
            Ok(certified) => Ok(Identity(Arc::new(certified))),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(unusable(key, format!("the key does not belong to the certificate {}", certificate.display())))
            }
            Err(err @ rustls::Error::InvalidCertificate(_)) => Err(unusable(certificate, err)),
            Err(_) => Err(unusable(key, "the key is not a valid RSA, ECDSA (P-256, P-384) or Ed25519 key")),
        }
    }

    /// Checks that a server which trusts `roots` would accept this identity now. The error is the reason why not.
    pub fn verify(&self, roots: &Roots) -> Result<(), String> {
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.0.clone(), provider());
        let verifier = verifier.build().map_err(|err| err.to_string())?;
        match verifier.verify_client_cert(&self.0.cert[0], &self.0.cert[1..], UnixTime::now()) {
            Ok(_) => Ok(()),
            Err(rustls::Error::InvalidCertificate(flaw)) => Err(describe(&flaw)),
            Err(err) => Err(err.to_string()),
        }
    }

    /// The leaf certificate, in DER.
    pub fn certificate(&self) -> &[u8] {
        &self.0.cert[0]
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// The certificate authorities that one side trusts.
#[derive(Clone, Debug)]
pub struct Roots(pub(super) Arc<RootCertStore>);

impl Roots {
    /// Trusts every certificate in the file.
    pub fn load(path: &Path) -> Result<Roots> {
        let mut store = RootCertStore::empty();
        for certificate in certificates(path)? {
            store.add(certificate).map_err(|err| unusable(path, err))?;
        }
        Ok(Roots(Arc::new(store)))
    }

    /// Trusts what the operating system trusts.
    pub fn system() -> Result<Roots> {
        let found = rustls_native_certs::load_native_certs();
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(found.certs);
        if store.is_empty() {
            let cause = found.errors.first().map(|err| format!(" ({err})")).unwrap_or_default();
            let message = format!("the operating system trusts no certificate authority{cause}; name a CA file");
            return Err(Error::invalid(Invalid::Option, message));
        }
        Ok(Roots(Arc::new(store)))
    }
}

/// What is wrong with a certificate, as the predicate of a sentence.
pub(super) fn describe(flaw: &CertificateError) -> String {
    match flaw {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by the authority in `ca`".into()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => "is not valid yet".into(),
        other => format!("is not valid: {other}"),
    }
}

/// The certificates of a file: at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(unusable(path, "the file has no PEM section `BEGIN CERTIFICATE`")),
        Ok(found) => Ok(found),
        Err(_) => Err(unusable(path, MALFORMED)),
    }
}

pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    let text = read(path)?;
    if text.contains("ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") {
        return Err(unusable(path, "the key is encrypted; decrypt it with `openssl pkey`"));
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|err| match err {
        pem::Error::NoItemsFound => unusable(path, "the file has no PEM section `BEGIN PRIVATE KEY`"),
        _ => unusable(path, MALFORMED),
    })?;
    check_secret(path, "key")?;
    Ok(key)
}

/// Refuses a file that every user may read. `secret` says what it holds. Its group may read it.
#[expect(clippy::disallowed_methods, reason = "secrets are not in a store")]
pub fn check_secret(path: &Path, secret: &str) -> Result<()> {
    let mode = std::fs::metadata(path).map_err(|err| Error::io(&err, path.display()))?.permissions().mode();
    if mode & 0o004 != 0 {
        let why = format!("every user of this machine can read the {secret} in this file; run `chmod 600` on it");
        return Err(unusable(path, why));
    }
    Ok(())
}

/// The parser's own errors quote the file.
const MALFORMED: &str = "a PEM section is incomplete or is not valid base64";

/// The text of a file, in UTF-8 or in the encoding that its byte order mark names, without indentation.
#[expect(clippy::disallowed_methods, reason = "certificates are not in a store")]
fn read(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(|err| Error::io(&err, path.display()))?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect())
}

pub(super) fn unusable(path: &Path, why: impl fmt::Display) -> Error {
    Error::invalid(Invalid::Option, format!("{}: {why}", path.display()))
}
