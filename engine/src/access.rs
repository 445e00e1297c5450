//! Users, their roles and their password verifiers: plain data that meta stores.
//!
//! Invariants: a catalog that has users has an admin. No password is stored, and `Debug` prints no verifier.
//!
//! Not here: the check of a statement against a role (`frontend::session::users`), and the login ([`pg`](crate::pg)).

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{hmac, pbkdf2};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Invalid, Result};

/// Maximum number of users. Each login reads all of them from meta.
const USERS: usize = 1_000;

/// What a user may do. Each role includes the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Reads rows and definitions.
    ReadOnly,
    /// Also writes rows, and creates, alters and drops tables, views and indexes.
    ReadWrite,
    /// Also manages users and runs ADMIN statements.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::ReadOnly => "read_only",
            Role::ReadWrite => "read_write",
            Role::Admin => "admin",
        })
    }
}

/// What a server needs to check a password with SCRAM-SHA-256 (RFC 5802, RFC 7677).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    /// Rounds of PBKDF2.
    pub iterations: u32,
    /// The salt of PBKDF2.
    pub salt: Vec<u8>,
    /// SHA-256 of the client key.
    pub stored_key: Vec<u8>,
    /// Proves the server to the client.
    pub server_key: Vec<u8>,
}

impl Verifier {
    const PREFIX: &str = "SCRAM-SHA-256$";

    /// Hashes `text` with a random salt. A text in the form of [`Verifier::reveal`] is taken as it is, as in
    /// PostgreSQL.
    pub(crate) fn of_password(text: &str) -> Result<Verifier> {
        let refused = |message: &str| Error::invalid(Invalid::Option, message);
        if text.is_empty() {
            return Err(refused("the password is empty; write PASSWORD NULL for a user without one"));
        }
        if text.starts_with(Verifier::PREFIX) {
            let message =
                "the password starts like a verifier but lacks the form SCRAM-SHA-256$iterations:salt$key:key";
            return Verifier::parse(text).ok_or_else(|| refused(message));
        }
        let hashed = postgres_protocol::password::scram_sha_256(text.as_bytes());
        Ok(Verifier::parse(&hashed).expect("the library writes PostgreSQL's form"))
    }

    /// PostgreSQL's text form, `SCRAM-SHA-256$iterations:salt$stored_key:server_key`. Treat it as a secret.
    pub fn reveal(&self) -> String {
        let [salt, stored, server] = [&self.salt, &self.stored_key, &self.server_key].map(|part| STANDARD.encode(part));
        format!("{}{}:{salt}${stored}:{server}", Verifier::PREFIX, self.iterations)
    }

    /// Whether this is the verifier of `password`. It does not normalize a password beyond ASCII, so it is not for
    /// logins.
    pub fn is_of(&self, password: &str) -> bool {
        let Some(iterations) = NonZeroU32::new(self.iterations) else { return false };
        let mut salted = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &self.salt, password.as_bytes(), &mut salted);
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &salted), b"Server Key", &self.server_key).is_ok()
    }

    fn parse(text: &str) -> Option<Verifier> {
        let (hashing, keys) = text.strip_prefix(Verifier::PREFIX)?.split_once('$')?;
        let ((iterations, salt), (stored_key, server_key)) = (hashing.split_once(':')?, keys.split_once(':')?);
        let key = |text: &str| STANDARD.decode(text).ok().filter(|key| key.len() == 32);
        Some(Verifier {
            iterations: iterations.parse().ok().filter(|iterations| *iterations > 0)?,
            salt: STANDARD.decode(salt).ok().filter(|salt| (1..=64).contains(&salt.len()))?,
            stored_key: key(stored_key)?,
            server_key: key(server_key)?,
        })
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

/// A user of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Never reused, so the sessions of a dropped user do not pass to a new user of that name.
    pub id: u64,
    /// The name.
    pub name: String,
    /// What the user may do.
    pub role: Role,
    /// None: the user cannot log in with a password.
    pub verifier: Option<Verifier>,
}

/// A change to one user. `P` is the password: its text in a statement, its verifier in meta's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange<P = Verifier> {
    /// `CREATE USER`
    Create {
        /// The role.
        role: Role,
        /// None: the user has no password.
        password: Option<P>,
        /// Whether an existing user of that name counts as success.
        if_not_exists: bool,
    },
    /// `ALTER USER`
    Alter {
        /// None: the role stays.
        role: Option<Role>,
        /// None: the password stays. `Some(None)` removes it.
        password: Option<Option<P>>,
    },
    /// `DROP USER`
    Drop {
        /// Whether a missing user counts as success.
        if_exists: bool,
    },
}

/// A password as a statement gives it. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Password").finish_non_exhaustive()
    }
}

impl UserChange<Password> {
    /// The change with a verifier in place of its password.
    pub(crate) fn hashed(&self) -> Result<UserChange> {
        let hash =
            |password: &Option<Password>| password.as_ref().map(|text| Verifier::of_password(&text.0)).transpose();
        Ok(match self {
            UserChange::Create { role, password, if_not_exists } => {
                UserChange::Create { role: *role, password: hash(password)?, if_not_exists: *if_not_exists }
            }
            UserChange::Alter { role, password } => {
                UserChange::Alter { role: *role, password: password.as_ref().map(hash).transpose()? }
            }
            UserChange::Drop { if_exists } => UserChange::Drop { if_exists: *if_exists },
        })
    }
}

/// All users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    last_id: u64,
    by_name: BTreeMap<String, User>,
}

impl Users {
    /// The user called `name`.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.by_name.get(name)
    }

    /// The users, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &User> {
        self.by_name.values()
    }

    /// Whether there is no user.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Whether a user was ever created, even if all have been dropped since.
    pub fn ever_existed(&self) -> bool {
        self.last_id > 0
    }

    /// Applies `change` to the user called `name`. After an error nothing has changed.
    pub fn apply(&mut self, name: &str, change: UserChange) -> Result<()> {
        let next = match (change, self.get(name)) {
            (UserChange::Create { if_not_exists: true, .. }, Some(_))
            | (UserChange::Drop { if_exists: true }, None) => {
                return Ok(());
            }
            (UserChange::Create { .. }, Some(_)) => {
                return Err(Error::invalid(Invalid::DuplicateUser, format!("user {name:?} already exists")));
            }
            (UserChange::Create { .. }, None) if self.by_name.len() >= USERS => {
                return Err(Error::invalid(Invalid::OutOfRange, format!("a cluster has at most {USERS} users")));
            }
            (UserChange::Create { role, password, .. }, None) => {
                Some(User { id: self.last_id + 1, name: name.to_string(), role, verifier: password })
            }
            (UserChange::Alter { role, password }, Some(user)) => Some(User {
                role: role.unwrap_or(user.role),
                verifier: password.unwrap_or_else(|| user.verifier.clone()),
                ..user.clone()
            }),
            (UserChange::Drop { .. }, Some(_)) => None,
            (UserChange::Alter { .. } | UserChange::Drop { .. }, None) => return Err(unknown_user(name)),
        };
        let others = self.iter().filter(|user| user.name != name);
        if others.chain(&next).map(|user| user.role).max().is_some_and(|highest| highest != Role::Admin) {
            let message = match self.is_empty() {
                true => format!("the first user must be an admin: add ROLE admin, or create an admin before {name:?}"),
                false => format!("user {name:?} is the last admin: make another user an admin first"),
            };
            return Err(Error::invalid(Invalid::PermissionDenied, message));
        }
        match next {
            Some(user) => {
                self.last_id = self.last_id.max(user.id);
                self.by_name.insert(name.to_string(), user);
            }
            None => drop(self.by_name.remove(name)),
        }
        Ok(())
    }
}

/// The error for a name that is not in the catalog.
pub(crate) fn unknown_user(name: &str) -> Error {
    Error::invalid(Invalid::UnknownUser, format!("there is no user {name:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_with_users_keeps_an_admin_and_reuses_no_id() {
        let create = |role| UserChange::Create { role, password: None, if_not_exists: false };
        let (demote, remove) =
            (UserChange::Alter { role: Some(Role::ReadWrite), password: None }, UserChange::Drop { if_exists: false });
        let mut users = Users::default();
        for (name, change, expected) in [
            ("reader", create(Role::ReadOnly), "permission_denied"),
            ("root", create(Role::Admin), "ok"),
            ("root", create(Role::Admin), "duplicate_user"),
            ("root", demote.clone(), "permission_denied"),
            ("reader", create(Role::ReadOnly), "ok"),
            ("root", remove.clone(), "permission_denied"),
            ("other", demote, "unknown_user"),
            ("reader", remove.clone(), "ok"),
            ("root", remove, "ok"),
            ("root", create(Role::Admin), "ok"),
        ] {
            let before = users.clone();
            let result = users.apply(name, change.clone());
            assert_eq!(result.as_ref().map_or_else(Error::code, |()| "ok"), expected, "{name}: {change:?}");
            assert_eq!(users == before, result.is_err());
        }
        assert_eq!(users.get("root").unwrap().id, 3);
    }

    #[test]
    fn a_verifier_is_salted_and_has_a_text_form_that_debug_hides() {
        let verifier = Verifier::of_password("sesame").unwrap();
        assert_ne!(verifier, Verifier::of_password("sesame").unwrap());
        assert!(verifier.is_of("sesame") && !verifier.is_of("Sesame"));
        assert_eq!(Verifier::of_password(&verifier.reveal()).unwrap(), verifier);
        assert_eq!(format!("{verifier:?} {:?}", Password("sesame".into())), "Verifier { .. } Password { .. }");
        for wrong in ["", "SCRAM-SHA-256$4096:c2FsdA==$a2V5:a2V5"] {
            assert_eq!(Verifier::of_password(wrong).unwrap_err().code(), "option");
        }
    }
}
