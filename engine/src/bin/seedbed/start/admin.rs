//! The first user of a local cluster, and how a PostgreSQL client logs in.
//!
//! The password is only in the file `pgpass`, in libpq's format. It is never printed: other users could read it in a
//! log, or in the arguments of psql. The file is written before the user is created, so an interruption loses no
//! password.

use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::access::Role;
use engine::error::{Error, IoKind, Result};
use engine::frontend::Frontend;
use engine::tls::check_secret;
use ring::rand::{SecureRandom, SystemRandom};

use super::folder::Folder;
use crate::console::shell_word;
use crate::{files, text};

const ADMIN: &str = "seedbed";

/// Any host, port and database, so the line survives a change of `--port`.
const LINE_START: &str = "*:*:*:seedbed:";

/// How the banner tells a PostgreSQL client to log in.
pub enum Login {
    /// The cluster has no user, and `--insecure` leaves it so.
    Open,
    /// As [`ADMIN`], with the password in this file.
    Stored(PathBuf),
    /// As this admin, whose password the folder lacks.
    Asked(String),
}

/// Creates the admin if the cluster has no user. It can be repeated after any failure.
pub async fn provide(folder: &Folder, frontend: &Frontend, within: Duration) -> Result<Login> {
    let file = folder.path.join("pgpass");
    let stored = stored_password(&file)?;
    let absolute = std::path::absolute(&file).map_err(files::at(&file))?;
    let users = frontend.users(within).await?;

    // Existing users stay as they are.
    if let Some(admin) = users.iter().filter(|user| user.role == Role::Admin).min_by_key(|user| user.verifier.is_none())
    {
        let verifier = users.get(ADMIN).and_then(|user| user.verifier.as_ref());
        let is_current = verifier.zip(stored).is_some_and(|(verifier, password)| verifier.is_of(&password));
        return Ok(if is_current { Login::Stored(absolute) } else { Login::Asked(admin.name.clone()) });
    }
    if folder.security.insecure && !users.ever_existed() {
        return Ok(Login::Open);
    }

    // An earlier attempt may still be applied, so its password stays.
    let password = stored.map_or_else(random_password, Ok)?;
    files::write(&file, &format!("{LINE_START}{password}\n"))?;
    let create = format!("CREATE USER IF NOT EXISTS {ADMIN} PASSWORD '{password}' ROLE admin");
    frontend.session().execute_within(&create, within).await?;
    Ok(Login::Stored(absolute))
}

impl Login {
    /// The argument of psql for the port at `addr`, as a word of a shell command.
    pub fn url(&self, addr: &str) -> String {
        let url = |user: &str| format!("postgresql://{}@{addr}/seedbed", escaped(user.as_bytes()));
        match self {
            Login::Open => url(ADMIN),
            Login::Asked(admin) => url(admin),
            Login::Stored(file) => {
                shell_word(format!("{}?passfile={}", url(ADMIN), escaped(file.as_os_str().as_encoded_bytes())))
            }
        }
    }

    pub fn advice(&self) -> String {
        match self {
            Login::Open => format!(
                "The PostgreSQL port asks for no password until you create the first user:\n  \
                 CREATE USER {ADMIN} PASSWORD '...' ROLE admin;"
            ),
            Login::Stored(file) => {
                format!("The password of the admin {ADMIN} is the last field of {}.", file.display())
            }
            Login::Asked(admin) => format!("Log in with the password of {admin}. ALTER USER can reset it."),
        }
    }
}

/// None if the file is missing, or has no line that [`provide`] could have written.
fn stored_password(file: &Path) -> Result<Option<String>> {
    if !file.exists() {
        return Ok(None);
    }
    check_secret(file, "password")?;
    let text = text::read(file)?;
    let password = text.lines().find_map(|line| line.strip_prefix(LINE_START));
    let is_plain = |password: &&str| !password.is_empty() && !password.contains(['\'', '\\', ':']);
    Ok(password.filter(is_plain).map(str::to_owned))
}

/// 128 bits from the operating system, in hex.
fn random_password() -> Result<String> {
    let mut bytes = [0; 16];
    let failed =
        |_| Error::Io { kind: IoKind::Other, message: "the system gives no random bytes for a password".into() };
    SystemRandom::new().fill(&mut bytes).map_err(failed)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// `bytes` as a part of a URL.
fn escaped(bytes: &[u8]) -> String {
    let escaped = |byte: &u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'/' | b'.' | b'_' | b'-' => char::from(*byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    bytes.iter().map(escaped).collect()
}
