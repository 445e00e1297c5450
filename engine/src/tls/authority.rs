//! Issues the certificates of a cluster: ECDSA P-256, signed directly by one self-signed authority.

use std::path::Path;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use super::pem::{private_key, unusable};
use super::subject::{NODE, USER};
use super::{Identity, Subject};
use crate::error::{Error, Invalid, Result};

/// The start of an authority's common name.
const AUTHORITY: &str = "Seedbed CA ";

/// A certificate is valid from this long before it is made, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(24 * 3_600);

/// A new certificate and its key, both in PEM.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key. It is a secret.
    pub key: String,
}

/// The key that signs a cluster's certificates. All times are counted from the Unix epoch.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// A new authority for `cluster`, with its own certificate.
    pub fn create(cluster: &str, now: Duration, lifetime: Duration) -> Result<(Authority, Issued)> {
        let mut params = authority_params(&format!("{AUTHORITY}{cluster}"));
        set_validity(&mut params, now, lifetime);
        let key = KeyPair::generate().map_err(failed)?;
        let issued = Issued { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() };
        Ok((Authority(Issuer::new(params, key)), issued))
    }

    /// Reads the files of an authority that [`Authority::create`] made.
    pub fn load(certificate: &Path, key: &Path) -> Result<Authority> {
        let identity = Identity::load(certificate, key)?;
        let subject = Subject::of(identity.certificate()).map_err(|why| unusable(certificate, why))?;
        if !subject.name.starts_with(AUTHORITY) {
            return Err(unusable(certificate, "another tool made this authority; issue certificates with that tool"));
        }
        let pair = KeyPair::try_from(&private_key(key)?).map_err(|_| unusable(key, "the key is not in PKCS #8"))?;
        Ok(Authority(Issuer::new(authority_params(&subject.name), pair)))
    }

    /// The certificate of a node that is reached under `hosts`, which are names or IP addresses. It serves as a client
    /// too.
    pub fn node(&self, node: u64, hosts: &[String], now: Duration, lifetime: Duration) -> Result<Issued> {
        let is_host = |host: &&String| tokio_rustls::rustls::pki_types::ServerName::try_from(host.as_str()).is_ok();
        if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
            return Err(Error::invalid(Invalid::Option, format!("{host:?} is neither a host name nor an IP address")));
        }
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        self.issue(params, &format!("{NODE}{node}"), now, lifetime)
    }

    /// The client certificate of a user.
    pub fn user(&self, name: &str, now: Duration, lifetime: Duration) -> Result<Issued> {
        self.issue(CertificateParams::default(), &format!("{USER}{name}"), now, lifetime)
    }

    fn issue(&self, mut params: CertificateParams, name: &str, now: Duration, lifetime: Duration) -> Result<Issued> {
        params.distinguished_name = common_name(name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now, lifetime);
        let key = KeyPair::generate().map_err(failed)?;
        Ok(Issued { certificate: params.signed_by(&key, &self.0).map_err(failed)?.pem(), key: key.serialize_pem() })
    }
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

fn set_validity(params: &mut CertificateParams, now: Duration, lifetime: Duration) {
    let at = |since_epoch: Duration| date_time_ymd(1970, 1, 1) + Duration::from_secs(since_epoch.as_secs());
    (params.not_before, params.not_after) = (at(now.saturating_sub(CLOCK_SKEW)), at(now + lifetime));
}

fn failed(err: rcgen::Error) -> Error {
    Error::invalid(Invalid::Option, format!("cannot make a certificate: {err}"))
}
