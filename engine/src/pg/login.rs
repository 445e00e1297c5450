//! From a new connection to a session: TLS, the startup message and SCRAM-SHA-256.

use std::collections::BTreeMap;
use std::time::Duration;

use pgwire::api::auth::sasl::scram::{SCRAM_ITERATIONS, ScramSecret, ScramServerAuth};
use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion, PasswordMessageFamily, Startup};
use pgwire::messages::{PgWireFrontendMessage as Frontend, SslNegotiationMetaMessage as Negotiation};
use ring::hmac;

use super::failure::{Failure, Outcome};
use super::settings::Settings;
use super::wire::{Incoming, LOGIN_MESSAGE_BYTES, Wire};
use super::{Auth, Shared};
use crate::access::{Role, Verifier};
use crate::error::{Error, Invalid};
use crate::frontend::Session;

const MECHANISM: &str = "SCRAM-SHA-256";

const NO_USER: &str = "the cluster has no user, so this port admits nobody. Create one with a node's configuration: \
    seedbed sql --config FILE \"CREATE USER root PASSWORD '...' ROLE admin\"";

/// Authenticates the client. None: it only came to cancel a statement. `within` is the time that the whole login has.
pub(super) async fn log_in(shared: &Shared, wire: &mut Wire, within: Duration) -> Outcome<Option<(Session, Settings)>> {
    let Some(startup) = negotiate(shared, wire).await? else { return Ok(None) };
    // `pg_isready` takes a request for a password as a sign of health, so a draining node refuses before it.
    if shared.frontend.admission().is_closed() {
        return Err(Failure::from(Error::Stopped).with_state("57P03"));
    }
    let (extensions, parameters): (BTreeMap<String, String>, BTreeMap<String, String>) =
        startup.parameters.into_iter().partition(|(name, _)| name.starts_with("_pq_."));
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        wire.send(&NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, extensions.into_keys().collect()))?;
    }
    let name = parameters.get("user").filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| refused("the startup message names no user"))?;
    // Half of the time, so that this error, and not the login's timeout, reports a cluster without a quorum.
    let users = shared.frontend.users(within / 2).await.map_err(|err| Failure::from(err).with_state("57P03"))?;
    let (session, role) = if !users.ever_existed() && shared.config.auth == Auth::Auto {
        (shared.frontend.anonymous_session(), Role::Admin)
    } else if users.is_empty() {
        return Err(refused(NO_USER));
    } else {
        let user = users.get(name).filter(|user| user.verifier.is_some());
        let verifier = user.and_then(|user| user.verifier.clone()).unwrap_or_else(|| decoy(shared, name));
        let is_proven = scram(wire, verifier).await?;
        let message = format!("password authentication failed for user {name:?}");
        let user = user.filter(|_| is_proven).ok_or(Failure::new("28P01", Invalid::PermissionDenied, message))?;
        (shared.frontend.session_of(user), user.role)
    };
    let timeout = Duration::from_millis(shared.frontend.options().statement_timeout_ms);
    let settings = Settings::at_startup(&parameters, role == Role::Admin, timeout, session.view_reads())?;
    Ok(Some((session, settings)))
}

/// Answers the requests for encryption that precede the startup message.
async fn negotiate(shared: &Shared, wire: &mut Wire) -> Outcome<Option<Startup>> {
    let mut is_encrypted = false;
    loop {
        match wire.receive_opening().await? {
            Frontend::SslNegotiation(Negotiation::PostgresSsl(_)) => {
                let tls = shared.config.tls.clone().filter(|_| !is_encrypted);
                wire.send(&if tls.is_some() { SslResponse::Accept } else { SslResponse::Refuse })?;
                wire.flush().await?;
                if let Some(tls) = tls {
                    wire.start_tls(tls).await?;
                    is_encrypted = true;
                }
            }
            Frontend::SslNegotiation(_) => {
                wire.send(&GssEncResponse::Refuse)?;
                wire.flush().await?;
            }
            // Before version 17, libpq sends it without TLS.
            Frontend::CancelRequest(request) => {
                request
                    .secret_key
                    .as_i32()
                    .into_iter()
                    .for_each(|secret| shared.cancels.request((request.pid, secret)));
                return Ok(None);
            }
            Frontend::Startup(_) if shared.config.require_tls && !is_encrypted => {
                return Err(refused("this port requires TLS: connect with sslmode=require or sslmode=verify-full"));
            }
            Frontend::Startup(startup) => return Ok(Some(startup)),
            _ => return Err(Failure::protocol("expected a startup message")),
        }
    }
}

/// Whether the client knows the password of `verifier`.
async fn scram(wire: &mut Wire, verifier: Verifier) -> Outcome<bool> {
    // The library's messages may quote what the client sent, which may be a password.
    let malformed = |_| Failure::protocol(format!("expected a message of {MECHANISM}, without channel binding"));
    let Verifier { iterations, salt, stored_key, server_key } = verifier;
    let secret = ScramSecret::Verifier { iterations: iterations as usize, salt, stored_key, server_key };
    let first = exchange(wire, Authentication::SASL(vec![MECHANISM.to_string()])).await?;
    let first = first.into_sasl_initial_response().map_err(malformed)?;
    let data = first.data.filter(|_| first.auth_method == MECHANISM).unwrap_or_default();
    let (challenge, server) =
        ScramServerAuth::new().on_client_first_message_with_secret(&data, secret).map_err(malformed)?;
    let last = exchange(wire, Authentication::SASLContinue(challenge.into())).await?;
    let Ok(signature) = server.on_client_final_message(&last.into_sasl_response().map_err(malformed)?.data) else {
        return Ok(false);
    };
    wire.send(&Authentication::SASLFinal(signature.into()))?;
    Ok(true)
}

async fn exchange(wire: &mut Wire, request: Authentication) -> Outcome<PasswordMessageFamily> {
    wire.send(&request)?;
    wire.flush().await?;
    match wire.receive(LOGIN_MESSAGE_BYTES).await? {
        Incoming::Message(Frontend::PasswordMessageFamily(answer)) => Ok(answer),
        _ => Err(Failure::protocol(format!("expected a message of {MECHANISM}"))),
    }
}

/// A verifier that no password matches. With it, a login does not show whether a user exists.
fn decoy(shared: &Shared, name: &str) -> Verifier {
    let salt = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &shared.decoy_key), name.as_bytes());
    let (stored_key, server_key) = (vec![0; 32], vec![0; 32]);
    Verifier { iterations: SCRAM_ITERATIONS as u32, salt: salt.as_ref()[..16].to_vec(), stored_key, server_key }
}

fn refused(message: &str) -> Failure {
    Failure::new("28000", Invalid::PermissionDenied, message)
}
