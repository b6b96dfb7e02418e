//! Decides which users an operator may see and change.
//!
//! Every operation that the help desk can reach takes a [`UserAccess`], in the console and on the
//! help desk socket alike. Pages ask it before they show a button.
//!
//! *Security*: the help desk could otherwise take over the account of an administrator or a viewer.
//! A user whose role cannot be determined is protected in the same way.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::Admin;
use super::access::{Actor, SupportAgent};
use super::sessions::{SessionFilter, SessionSelection};
use castor_api::factors::MfaUserError;
use castor_authn::AccountCheck;
use castor_authn::throttle::{ThrottleCounter, ThrottleScope, is_mask};
use castor_config::{Config, UserSelector};
use castor_services::roles::OperatorRoles;
use castor_services::rules::Truth;
use castor_sso::gate::to_principal;
use castor_user::name::to_skeleton;
use castor_user::{TypedName, UserKey, UserName};
use castor_util::clock;

const MAX_INSPECTED_SESSIONS: usize = 100;
/// After this time a request starts no further lookup, and the remaining users have an unknown role.
const MAX_LOOKUP_TIME: Duration = Duration::from_secs(5);

/// What an operator wants to do with a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UserAction {
    View,
    /// Reset the second factors, or issue or revoke a bypass code.
    ChangeFactors,
    ClearThrottle,
}

/// Why an operator may not see or change a user.
#[derive(Debug, thiserror::Error)]
pub enum UserAccessError {
    /// The account is the operator's own.
    #[error("you cannot do this for your own account: ask another operator")]
    OwnAccount,
    /// The user is an administrator or a viewer.
    #[error("{0} has more privileges than the help desk: an administrator has to do this")]
    PrivilegedUser(String),
    /// The user may be an administrator or a viewer.
    #[error(
        "Castor cannot find out now whether {0} is an administrator: try again later, or ask an administrator"
    )]
    RoleUnknown(String),
    /// Failed attempts are stored under a hash, and no name is known for this one.
    #[error("these failed attempts may be an administrator's: select them by the user's name")]
    Unidentified,
}

/// What the role lists and the account sources say about a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum UserStatus {
    /// No source has an account from which to read a role.
    Nonexistent,
    Ordinary,
    Unknown,
    Privileged,
}

/// The access of one operator to users, for the duration of one request.
pub(crate) struct UserAccess<'a> {
    pub(super) admin: &'a Admin,
    agent: SupportAgent,
    statuses: HashMap<String, UserStatus>,
    first_lookup: Option<Instant>,
}

impl<'a> UserAccess<'a> {
    pub(crate) fn new(admin: &'a Admin, agent: SupportAgent) -> Self {
        Self {
            admin,
            agent,
            statuses: HashMap::new(),
            first_lookup: None,
        }
    }

    pub(crate) fn actor(&self) -> &Actor {
        &self.agent.actor
    }

    /// Returns whether the operator may do this only with users who have no console privileges.
    pub(crate) fn is_limited(&self, action: UserAction) -> bool {
        match action {
            UserAction::View => !self.agent.can_view_all,
            UserAction::ChangeFactors | UserAction::ClearThrottle => !self.agent.can_change_all,
        }
    }

    /// Checks that the operator may do this with a user. `user` may be an alias or another spelling.
    pub(crate) async fn check(
        &mut self,
        action: UserAction,
        user: &str,
    ) -> Result<(), UserAccessError> {
        if !self.is_limited(action) {
            return Ok(());
        }
        let changes_factors = action == UserAction::ChangeFactors;
        if changes_factors && UserKey::new(user) == UserKey::new(&self.actor().identity) {
            return Err(UserAccessError::OwnAccount);
        }

        match self.status(user).await {
            UserStatus::Ordinary => Ok(()),
            // A mistyped name explains a failed login. A change could affect a future administrator.
            UserStatus::Nonexistent if action == UserAction::View => Ok(()),
            UserStatus::Nonexistent | UserStatus::Unknown => {
                Err(UserAccessError::RoleUnknown(user.to_owned()))
            }
            UserStatus::Privileged => Err(UserAccessError::PrivilegedUser(user.to_owned())),
        }
    }

    /// Checks that the operator may do this with a counter of failed attempts.
    pub(crate) async fn check_counter(
        &mut self,
        action: UserAction,
        counter: &ThrottleCounter,
    ) -> Result<(), UserAccessError> {
        let is_personal = match counter.scope {
            ThrottleScope::User | ThrottleScope::Code => true,
            ThrottleScope::Address | ThrottleScope::Client | ThrottleScope::Device => false,
        };
        let config = self.admin.config.load_full();
        if !is_personal || !self.is_limited(action) || privileged_entries(&config).next().is_none()
        {
            return Ok(());
        }
        let user = counter.user.as_deref().filter(|user| !is_mask(user));
        let user = user.ok_or(UserAccessError::Unidentified)?;

        // Names that differ only in accents, case or spacing share their counters.
        let skeleton = to_skeleton(config.authn.parse_typed_name(user).as_str());
        let is_shared = privileged_entries(&config).any(
            |entry| matches!(entry, UserSelector::Name(name) if to_skeleton(name) == skeleton),
        );
        if is_shared {
            return Err(UserAccessError::PrivilegedUser(user.to_owned()));
        }
        // For the same reason, the counter of a nonexistent name may be anyone's, and stays hidden.
        if self.status(user).await == UserStatus::Nonexistent {
            return Err(UserAccessError::Unidentified);
        }
        self.check(action, user).await
    }

    async fn status(&mut self, user: &str) -> UserStatus {
        if let Some(status) = self.statuses.get(user) {
            return *status;
        }
        if self
            .first_lookup
            .get_or_insert_with(clock::monotonic)
            .elapsed()
            > MAX_LOOKUP_TIME
        {
            return UserStatus::Unknown;
        }

        // At login the name may lead to another account. Neither may be privileged.
        let mut status = look_up_status(self.admin, user).await;
        if status != UserStatus::Privileged {
            let account = resolve_login_name(self.admin, user).await;
            if account != user {
                status = status.max(look_up_status(self.admin, &account).await);
            }
        }
        self.statuses.insert(user.to_owned(), status);
        status
    }
}

fn privileged_entries(config: &Config) -> impl Iterator<Item = &UserSelector> {
    config.console.admins.iter().chain(&config.console.viewers)
}

/// Returns the name of the account that a user reaches by typing `typed` at login.
async fn resolve_login_name(admin: &Admin, typed: &str) -> String {
    let typed = admin.config.load().authn.parse_typed_name(typed);
    let typed = typed.as_str();
    for name in [typed, UserKey::new(typed).as_str()] {
        if let AccountCheck::Allowed(account) = admin.sso.authn.check_by_name(name).await {
            return account.principal.name.into();
        }
    }
    typed.to_owned()
}

async fn look_up_status(admin: &Admin, user: &str) -> UserStatus {
    match is_privileged(admin, user).await {
        Some(true) => UserStatus::Privileged,
        Some(false) => UserStatus::Ordinary,
        None => match admin.accounts.classify_unenrolled_user(user).await {
            MfaUserError::NoSuchUser => UserStatus::Nonexistent,
            MfaUserError::NoFactor | MfaUserError::Unverifiable => UserStatus::Unknown,
        },
    }
}

/// Returns whether a user is in `console.admins` or `console.viewers`, or `None` if that cannot
/// be determined.
async fn is_privileged(admin: &Admin, user: &str) -> Option<bool> {
    let config = admin.config.load_full();
    let factors = &admin.factors;
    let owner = factors.find(&TypedName::new(user)).ok()?.user;

    let keys = [UserKey::new(user), owner.key()];
    if privileged_entries(&config).any(
        |entry| matches!(entry, UserSelector::Name(name) if keys.contains(&UserKey::new(name))),
    ) {
        return Some(true);
    }
    if privileged_entries(&config).all(|entry| matches!(entry, UserSelector::Name(_))) {
        return Some(false);
    }

    let grants_rights = |idp: &str| {
        let mut providers = config.authn.upstream.0.iter();
        providers.any(|provider| provider.name == idp && provider.grants_rights)
    };
    let is_listed = |granted: &(String, String)| {
        privileged_entries(&config).any(|entry| {
            matches!(entry, UserSelector::Attribute { attribute, value }
                if *attribute == granted.0 && *value == granted.1)
        })
    };
    let upstream_roles = factors.upstream_roles(&owner).ok()?;
    if upstream_roles
        .iter()
        .any(|(idp, granted)| grants_rights(idp) && granted.iter().any(is_listed))
    {
        return Some(true);
    }

    has_privileged_attributes(admin, &config, &owner).await
}

async fn has_privileged_attributes(
    admin: &Admin,
    config: &Config,
    user: &UserName,
) -> Option<bool> {
    let filter = SessionFilter {
        user: Some(user.to_string()),
        limit: Some(MAX_INSPECTED_SESSIONS),
        ..SessionFilter::default()
    };
    let found = admin
        .sessions
        .find(&filter, SessionSelection::LastUsed)
        .await
        .ok()?;
    let in_sessions = found
        .sessions
        .iter()
        .map(|session| OperatorRoles::for_user(&session.tgt.principal, config).exceeds_help_desk())
        .max();
    if in_sessions == Some(Truth::True) {
        return Some(true);
    }

    let is_privileged = match admin.sso.authn.check_by_name(user.as_str()).await {
        AccountCheck::Allowed(account) => {
            OperatorRoles::for_user(&to_principal(*account), config).exceeds_help_desk()
        }
        // Some directories return attributes only at login, so use those of the sessions.
        AccountCheck::Denied(_) => in_sessions?,
        // *Security*: the user may have become an administrator since the last login.
        AccountCheck::Unavailable => Truth::Unknown,
    };
    (is_privileged != Truth::Unknown).then(|| is_privileged.is_certain())
}
