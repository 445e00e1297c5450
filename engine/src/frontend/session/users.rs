//! Sessions of users: each statement is checked against the user's current role.
//!
//! A frontend caches the users for `user_cache_ms`. It refuses a statement only after it has asked meta, so a new right
//! applies at once, and a lost right ends within that time. Without an answer from meta the statement fails.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::datatypes::SchemaRef;
use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::Instant;

use crate::access::{Password, Role, User, UserChange, Users, unknown_user};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::sql::Statement;

/// The users as meta last reported them.
#[derive(Default)]
pub(in crate::frontend) struct UserCache(Mutex<Option<Known>>);

struct Known {
    asked_at: Instant,
    /// None: this frontend has changed a user, so older answers are out of date.
    users: Option<Arc<Users>>,
}

impl UserCache {
    fn younger_than(&self, age: Duration) -> Option<Arc<Users>> {
        self.known().as_ref().filter(|known| known.asked_at.elapsed() < age)?.users.clone()
    }

    fn put(&self, asked_at: Instant, users: Option<Arc<Users>>) {
        let mut known = self.known();
        if known.as_ref().is_none_or(|known| known.asked_at <= asked_at) {
            *known = Some(Known { asked_at, users });
        }
    }

    fn known(&self) -> MutexGuard<'_, Option<Known>> {
        self.0.lock()
    }
}

/// Whose rights a session has.
pub(in crate::frontend) enum Login {
    /// A client without a password. It is an admin until the cluster gets its first user.
    Anonymous,
    User {
        name: String,
        /// The id that the name had when the session first looked it up.
        id: Mutex<Option<u64>>,
    },
}

impl Login {
    fn role(&self, users: &Users) -> Option<Role> {
        let Login::User { name, id } = self else { return (!users.ever_existed()).then_some(Role::Admin) };
        let user = users.get(name)?;
        let id = *id.lock().get_or_insert(user.id);
        (id == user.id).then_some(user.role)
    }
}

impl Frontend {
    /// A new session that may do what the user called `name` may do. The caller has authenticated that user.
    pub(crate) fn session_as(&self, name: &str) -> Session {
        Session::new(self, Some(Login::User { name: name.to_string(), id: Mutex::new(None) }))
    }

    /// As [`Frontend::session_as`], for a user that the caller has looked up.
    pub(crate) fn session_of(&self, user: &User) -> Session {
        Session::new(self, Some(Login::User { name: user.name.clone(), id: Mutex::new(Some(user.id)) }))
    }

    /// A new session that may do everything until the cluster gets its first user, and nothing from then on.
    pub(crate) fn anonymous_session(&self) -> Session {
        Session::new(self, Some(Login::Anonymous))
    }

    /// The current users, from meta.
    pub async fn users(&self, within: Duration) -> Result<Arc<Users>> {
        self.users_now(Deadline::after(within)).await
    }

    async fn users_now(&self, deadline: Deadline) -> Result<Arc<Users>> {
        let asked_at = Instant::now();
        match self.routes().meta(MetaRequest::Users, deadline).await.result? {
            MetaAnswer::Users(users) => {
                let users = Arc::new(users);
                self.shared.users.put(asked_at, Some(users.clone()));
                Ok(users)
            }
            other => Err(mismatch(&other)),
        }
    }

    /// Refuses `action` unless this handle has at least the role `needed`.
    pub(in crate::frontend) async fn require(&self, needed: Role, action: &str, deadline: Deadline) -> Result<()> {
        let Some(login) = &self.login else { return Ok(()) };
        let cached = self.shared.users.younger_than(Duration::from_millis(self.options().user_cache_ms));
        if cached.and_then(|users| login.role(&users)) >= Some(needed) {
            return Ok(());
        }
        let users = self.users_now(deadline).await?;
        let role = login.role(&users);
        if role >= Some(needed) {
            return Ok(());
        }
        let Login::User { name, .. } = login.as_ref() else {
            let message = "the cluster has a user now, so each client needs a password; log in again";
            return Err(Error::invalid(Invalid::PermissionDenied, message));
        };
        match role {
            Some(role) => {
                let message = format!("{action} needs the role {needed}, and user {name:?} has the role {role}");
                Err(Error::invalid(Invalid::PermissionDenied, message))
            }
            None if users.get(name).is_some() => {
                Err(Error::invalid(Invalid::UnknownUser, format!("user {name:?} was dropped; log in again")))
            }
            None => Err(unknown_user(name)),
        }
    }

    /// The rows of `sys.users` and SHOW USERS.
    pub(in crate::frontend) async fn user_rows(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let users = self.users_now(deadline).await?;
        let has_password: BooleanArray = users.iter().map(|user| Some(user.verifier.is_some())).collect();
        batch(vec![
            ("user_name", false, texts(users.iter().map(|user| Some(user.name.clone())))),
            ("role", false, texts(users.iter().map(|user| Some(user.role.to_string())))),
            ("has_password", false, Arc::new(has_password)),
        ])
    }
}

impl Session {
    /// Whether it is a [`Frontend::anonymous_session`].
    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.login(), Some(Login::Anonymous))
    }

    /// Refuses `action` unless the session's user has at least `role`.
    pub(crate) async fn check_role(&self, role: Role, action: &str, within: Duration) -> Result<()> {
        self.frontend().require(role, action, Deadline::after(within)).await
    }

    /// Refuses `statement` unless the session's user may run it.
    pub(in crate::frontend) async fn authorize(&self, statement: &Statement, deadline: Deadline) -> Result<()> {
        let class = statement.class();
        let is_own_password = matches!(
            (statement, self.login()),
            (Statement::User { name, change: UserChange::Alter { role: None, .. } }, Some(Login::User { name: own, .. }))
                if name == own
        );
        self.frontend().require(if is_own_password { Role::ReadOnly } else { class.role }, class.name, deadline).await
    }

    pub(in crate::frontend) async fn change_user(
        &self,
        name: &str,
        change: &UserChange<Password>,
        deadline: Deadline,
    ) -> Result<Output> {
        let change = change.hashed()?;
        let request = |request| MetaRequest::ChangeUser { name: name.to_string(), change: change.clone(), request };
        let answer = self.meta(request, deadline).await;
        self.frontend().shared.users.put(Instant::now(), None);
        match answer? {
            MetaAnswer::Controlled => Ok(Output::Done),
            other => Err(mismatch(&other)),
        }
    }
}
