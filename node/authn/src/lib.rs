//! Authentication: checks user names and passwords.
//!
//! - [`AuthenticatorChain`]: the configured handlers, asked in order; other modules call only this
//! - [`Authenticator`]: the trait of a handler
//! - [`AuthenticatorChain::check_by_name`]: whether somebody may sign in now who types no password
//! - [`expiry`]: when a password expires
//! - [`mod@file`]: users from a TOML file
//! - [`ldap`]: users of a directory
//! - [`sql`]: users of a database
//! - [`attributes`]: attributes from further sources
//! - [`costs`]: the time that the refusal of an unknown name takes
//! - [`password`]: Argon2id on a few threads of low priority
//! - [`unicode`]: makes names and passwords independent of the keyboard
//! - [`throttle`]: slows down clients whose sign-ins fail, counted for the whole cluster
//!
//! A wrong password, an unknown user and a disabled account get the same text; only the audit record has the reason.
//! They also take the same time: the refusal of an unknown name costs as much as a hash in the file. With several
//! handlers, all refusals are delayed to the same moments instead. Only a user with the right password learns what is
//! wrong with the account.

mod account_check;

pub mod attributes;
pub mod conflicts;
pub mod costs;
pub mod credential;
mod entries;
pub mod expiry;
pub mod file;
mod hash_memory;
pub mod ldap;
mod outcome;
pub mod password;
mod password_version;
mod pool_metrics;
mod reloadable;
pub mod sql;
pub mod throttle;
pub mod unicode;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use moka::future::Cache;
use prometheus::core::Collector;
use prometheus::{IntCounterVec, Opts, Registry};
use zeroize::Zeroizing;

use castor_user::{Account, AccountId, UserName};
use castor_util::boxed;
use castor_util::clock;

pub use account_check::{AccountCheck, AccountState, AccountTrace, ActiveAccount};
use attributes::{AttributeResolver, AttributeResolvers};
pub use castor_ldap::PasswordViolation;
pub use castor_ldap::state::ExpiryWarning;
use conflicts::{ConflictLog, NameCheck, check_name};
pub use credential::PasswordCredential;
pub use outcome::{
    AccountDetails, AuthnOutcome, AuthnRejection, HandlerOutcome, PasswordChangeOutcome,
};
pub use password_version::PasswordVersion;
pub use reloadable::{ReloadableIter, ReloadableList};
pub use throttle::{Throttle, Throttled};

/// With several handlers, refusals are sent at multiples of this time. A hash or an answer of a directory is usually
/// faster.
const REJECTION_DELAY_STEP: Duration = Duration::from_millis(700);

/// How long it is remembered who has signed in, and for how many people.
const ACCOUNT_ID_CACHE_TTL: Duration = Duration::from_secs(60);
const ACCOUNT_ID_CACHE_SIZE: u64 = 100_000;

/// A boxed future, so that handlers can be trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A handler: one source of users.
pub trait Authenticator: Send + Sync {
    /// Its name in metrics, audit and the `successfulAuthenticationHandlers` attribute.
    fn name(&self) -> &'static str;

    /// Checks a credential. Takes about the same time for an unknown user.
    fn authenticate<'a>(
        &'a self,
        credential: &'a PasswordCredential,
    ) -> BoxFuture<'a, HandlerOutcome>;

    /// Takes as long as a wrong password, after no handler has known the name.
    fn simulate_check<'a>(&'a self, _credential: &'a PasswordCredential) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Whether the user with this name may sign in now, without a password check. The name is that of a session, or one that
    /// somebody has typed.
    fn check_account<'a>(&'a self, _username: &'a str) -> BoxFuture<'a, HandlerOutcome> {
        Box::pin(async { HandlerOutcome::Rejected(AuthnRejection::UnknownUser) })
    }

    /// What is left here of somebody with this name and this id; `None` if the source does not answer.
    fn trace_account<'a>(
        &'a self,
        _username: &'a str,
        _id: &'a str,
    ) -> BoxFuture<'a, Option<AccountTrace>> {
        Box::pin(async { Some(AccountTrace::default()) })
    }

    /// Whether this handler can say without a password that nobody has a name.
    fn supports_lookup(&self) -> bool {
        true
    }

    /// Whether this handler has the name, even if the user cannot sign in; `None` if the source does not answer.
    fn has_user<'a>(&'a self, _username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { Some(false) })
    }

    /// The same for any spelling of the name, and for people whom a filter leaves out.
    fn is_name_taken<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        self.has_user(username)
    }

    /// Whether the user with this name went from here with so many others that the source may be incomplete.
    fn is_bulk_removed(&self, _username: &str) -> bool {
        false
    }

    /// Whether the next handler is asked while this one does not answer. Then no name may exist in both.
    fn is_optional(&self) -> bool {
        false
    }

    /// Whether users can change an expired password here.
    fn supports_password_change(&self) -> bool {
        false
    }

    /// Changes the password after one check of the old one; `None` if the handler does not have the name.
    fn change_password<'a>(
        &'a self,
        credential: &'a PasswordCredential,
        _new_password: &'a Zeroizing<String>,
    ) -> BoxFuture<'a, Option<PasswordChangeOutcome>> {
        Box::pin(self.reject_password_change(credential))
    }

    /// Answers that passwords cannot be changed here, but only to a user with the right password.
    fn reject_password_change<'a>(
        &'a self,
        credential: &'a PasswordCredential,
    ) -> BoxFuture<'a, Option<PasswordChangeOutcome>> {
        Box::pin(async move {
            match self.authenticate(credential).await {
                HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => None,
                HandlerOutcome::Rejected(_)
                | HandlerOutcome::Restricted(AuthnRejection::Locked) => {
                    Some(PasswordChangeOutcome::Rejected)
                }
                HandlerOutcome::Accepted(..) | HandlerOutcome::Restricted(_) => {
                    Some(PasswordChangeOutcome::Unsupported)
                }
                HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                    Some(PasswordChangeOutcome::Unavailable)
                }
            }
        })
    }

    /// Its metrics, if it has any.
    fn metrics(&self) -> Vec<Box<dyn Collector>> {
        Vec::new()
    }

    /// Calls `visit` for every user name that the source can list, in no particular order.
    fn visit_names(&self, _visit: &mut dyn FnMut(&str)) {}

    /// Calls `visit` for the name of every attribute of the users that the source can list.
    fn visit_attributes(&self, _visit: &mut dyn FnMut(&str)) {}
}

/// The handlers in the order in which they are asked; cheap to clone.
#[derive(Clone)]
pub struct AuthenticatorChain {
    handlers: ReloadableList<dyn Authenticator>,
    attribute_sources: AttributeResolvers,
    attempts: IntCounterVec,
    /// What tells people from others, since their last sign-in: it saves a search.
    account_ids: Cache<UserName, AccountId>,
    conflicts: ConflictLog,
}

impl std::fmt::Debug for AuthenticatorChain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.handlers.iter().map(|h| h.name()))
            .finish()
    }
}

impl AuthenticatorChain {
    /// The name of a handler, as it has it itself.
    pub fn find_handler_name(&self, name: &str) -> Option<&'static str> {
        let names = self.handlers.iter().map(|handler| handler.name());
        let mut names = names.chain([castor_config::upstream::UPSTREAM_HANDLER]);
        names.find(|candidate| *candidate == name)
    }

    /// Counts sign-ins in `metrics`.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn new(
        handlers: impl Into<ReloadableList<dyn Authenticator>>,
        sources: impl Into<ReloadableList<AttributeResolver>>,
        metrics: &Registry,
    ) -> Result<Self, prometheus::Error> {
        let handlers = handlers.into();
        let attempts = IntCounterVec::new(
            Opts::new("castor_authn_attempts_total", "Credential checks."),
            &["handler", "outcome"],
        )?;
        metrics.register(Box::new(attempts.clone()))?;
        for collector in handlers.iter().flat_map(|handler| handler.metrics()) {
            metrics.register(collector)?;
        }
        Ok(Self {
            handlers,
            attribute_sources: AttributeResolvers::new(sources.into(), metrics)?,
            attempts,
            conflicts: ConflictLog::default(),
            account_ids: Cache::builder()
                .max_capacity(ACCOUNT_ID_CACHE_SIZE)
                .time_to_live(ACCOUNT_ID_CACHE_TTL)
                .build(),
        })
    }

    /// All handlers, in the order in which they are asked.
    pub fn handlers(&self) -> &ReloadableList<dyn Authenticator> {
        &self.handlers
    }

    /// Whether a name that nobody has may be unknown only because a source is incomplete.
    pub fn is_bulk_removed(&self, username: &str) -> bool {
        self.handlers.iter().any(|h| h.is_bulk_removed(username))
    }

    /// Asks handler after handler until one knows the user.
    #[boxed]
    pub async fn authenticate(&self, credential: &PasswordCredential) -> AuthnOutcome {
        let started = clock::timer_now();
        let decision = self.run_handlers(credential).await;
        if decision == AuthnOutcome::Rejected(AuthnRejection::UnknownUser) {
            for handler in &self.handlers {
                handler.simulate_check(credential).await;
            }
        }
        if matches!(decision, AuthnOutcome::Rejected(_)) {
            self.delay_rejection(started).await;
        }
        decision
    }

    /// Whether users of a handler can change their password here.
    pub fn supports_password_change(&self, handler: &str) -> bool {
        let mut handlers = self.handlers.iter();
        handlers.any(|h| h.name() == handler && h.supports_password_change())
    }

    /// Changes a password at the first handler that has the name; the others see neither password.
    #[boxed]
    pub async fn change_password(
        &self,
        credential: &PasswordCredential,
        new_password: &Zeroizing<String>,
    ) -> PasswordChangeOutcome {
        let started = clock::timer_now();
        let mut outcome = PasswordChangeOutcome::Rejected;
        for handler in &self.handlers {
            match handler.change_password(credential, new_password).await {
                None => {}
                Some(PasswordChangeOutcome::Unavailable) if handler.is_optional() => {
                    outcome = PasswordChangeOutcome::Unavailable
                }
                Some(result) => {
                    outcome = result;
                    break;
                }
            }
        }
        if outcome == PasswordChangeOutcome::Rejected {
            self.delay_rejection(started).await;
        }
        outcome
    }

    /// Delays a refusal, because its time would show which handler has the name.
    async fn delay_rejection(&self, started: tokio::time::Instant) {
        if self.handlers.len() > 1 {
            let steps = started.elapsed().as_millis() / REJECTION_DELAY_STEP.as_millis() + 1;
            let steps = u32::try_from(steps).unwrap_or(u32::MAX);
            tokio::time::sleep_until(started + REJECTION_DELAY_STEP * steps).await;
        }
    }

    async fn run_handlers(&self, credential: &PasswordCredential) -> AuthnOutcome {
        let mut outage = None;
        // A reload may replace the list meanwhile.
        let handlers = self.handlers.load();
        for (index, handler) in handlers.iter().enumerate() {
            let verdict = handler.authenticate(credential).await;
            self.attempts
                .with_label_values(&[handler.name(), verdict.metric_label()])
                .inc();
            let cause = match verdict {
                HandlerOutcome::Accepted(principal, details) => {
                    let sources: Vec<_> = handlers.iter().map(Arc::as_ref).collect();
                    return match check_name(
                        &sources,
                        index,
                        credential.username(),
                        &principal.name,
                        details.stored_name.as_deref(),
                    )
                    .await
                    {
                        NameCheck::Free => {
                            self.report_conflict(&principal.name, handler.name());
                            let name = principal.name.clone();
                            self.account_ids
                                .insert(name, details.account_id.clone())
                                .await;
                            self.accept_with_attributes(principal, handler.name(), details)
                                .await
                        }
                        NameCheck::Taken => {
                            self.report_rejected_name(
                                &principal.name,
                                handler.name(),
                                details.stored_name.as_deref(),
                            )
                            .await;
                            AuthnOutcome::Rejected(AuthnRejection::Ambiguous)
                        }
                        NameCheck::Unavailable => AuthnOutcome::Unavailable(
                            "an earlier directory does not answer".to_owned(),
                        ),
                    };
                }
                HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => continue,
                HandlerOutcome::Rejected(rejection) => return AuthnOutcome::Rejected(rejection),
                HandlerOutcome::Restricted(rejection) => {
                    let needs_change = matches!(
                        rejection,
                        AuthnRejection::PasswordExpired | AuthnRejection::MustChange
                    );
                    return AuthnOutcome::Restricted {
                        rejection,
                        can_change: needs_change && handler.supports_password_change(),
                    };
                }
                HandlerOutcome::Busy => "too many logins are waiting".to_owned(),
                HandlerOutcome::Unavailable(cause) => cause,
            };
            // The name may exist here, and the next handler may have another person with the same name.
            if !handler.is_optional() {
                return AuthnOutcome::Unavailable(cause);
            }
            outage = Some(cause);
        }
        match outage {
            Some(cause) => AuthnOutcome::Unavailable(cause),
            None => AuthnOutcome::Rejected(AuthnRejection::UnknownUser),
        }
    }
}

impl AuthenticatorChain {
    async fn accept_with_attributes(
        &self,
        mut principal: Account,
        handler: &'static str,
        details: AccountDetails,
    ) -> AuthnOutcome {
        match self
            .attribute_sources
            .add_all(&mut principal, handler)
            .await
        {
            Some(incomplete_sources) => AuthnOutcome::Accepted {
                principal,
                handler,
                expiry_warning: details.expiry_warning,
                account_id: details.account_id,
                password_version: details.password_version,
                incomplete_sources,
            },
            None => AuthnOutcome::Unavailable("an attribute source does not answer".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A handler that gives one fixed answer for `admin`.
    struct StubHandler(&'static str, HandlerOutcome);

    impl Authenticator for StubHandler {
        fn name(&self) -> &'static str {
            self.0
        }

        fn authenticate<'a>(&'a self, _: &'a PasswordCredential) -> BoxFuture<'a, HandlerOutcome> {
            Box::pin(async { self.1.clone() })
        }

        fn check_account<'a>(&'a self, _: &'a str) -> BoxFuture<'a, HandlerOutcome> {
            Box::pin(async { self.1.clone() })
        }

        fn has_user<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
            Box::pin(async move { Some(username == "admin") })
        }

        fn is_optional(&self) -> bool {
            self.0 == "optional"
        }
    }

    fn unavailable() -> HandlerOutcome {
        HandlerOutcome::Unavailable("silent".to_owned())
    }

    async fn authenticate(verdicts: Vec<HandlerOutcome>) -> AuthnOutcome {
        authenticate_with(["first", "second"], verdicts).await
    }

    async fn authenticate_with(
        names: [&'static str; 2],
        verdicts: Vec<HandlerOutcome>,
    ) -> AuthnOutcome {
        let credential = PasswordCredential::new("user", "password").unwrap();
        chain(names, verdicts).authenticate(&credential).await
    }

    fn chain(names: [&'static str; 2], verdicts: Vec<HandlerOutcome>) -> AuthenticatorChain {
        let handlers: Vec<_> = verdicts
            .into_iter()
            .zip(names)
            .map(|(verdict, name)| Arc::new(StubHandler(name, verdict)) as Arc<dyn Authenticator>)
            .collect();
        AuthenticatorChain::new(handlers, vec![], &Registry::new()).unwrap()
    }

    #[tokio::test]
    async fn first_handler_with_the_user_decides() {
        let account = Account {
            name: UserName::from_stored("user"),
            ..Account::default()
        };
        let unknown = || HandlerOutcome::Rejected(AuthnRejection::UnknownUser);
        let wrong = || HandlerOutcome::Rejected(AuthnRejection::WrongPassword);
        let accepted = AuthnOutcome::Accepted {
            principal: account.clone(),
            handler: "second",
            expiry_warning: None,
            incomplete_sources: vec![],
            account_id: AccountId::Unknown,
            password_version: None,
        };
        let accept = || HandlerOutcome::Accepted(account.clone(), AccountDetails::default());
        assert_eq!(authenticate(vec![unknown(), accept()]).await, accepted);
        assert_eq!(
            authenticate(vec![wrong(), accept()]).await,
            AuthnOutcome::Rejected(AuthnRejection::WrongPassword)
        );
        let busy = || AuthnOutcome::Unavailable("too many logins are waiting".to_owned());
        for (failure, expected) in [
            (
                unavailable(),
                AuthnOutcome::Unavailable("silent".to_owned()),
            ),
            (HandlerOutcome::Busy, busy()),
        ] {
            assert_eq!(
                authenticate(vec![failure.clone(), accept()]).await,
                expected
            );
            let names = ["optional", "second"];
            assert_eq!(
                authenticate_with(names, vec![failure, accept()]).await,
                accepted
            );
        }
        assert_eq!(
            authenticate(vec![HandlerOutcome::Busy, unknown()]).await,
            busy()
        );
        assert_eq!(
            authenticate(vec![]).await,
            AuthnOutcome::Rejected(AuthnRejection::UnknownUser)
        );
    }

    #[tokio::test]
    async fn outage_is_not_treated_as_unknown_user() {
        let account = Account {
            name: UserName::from_stored("user"),
            attributes: vec![("mail".into(), vec!["u@example.edu".into()])].into(),
        };
        let details = AccountDetails {
            account_id: AccountId::new("second", "4711"),
            expiry_warning: None,
            ..AccountDetails::default()
        };
        let accept = || HandlerOutcome::Accepted(account.clone(), details.clone());
        let unknown = || HandlerOutcome::Rejected(AuthnRejection::UnknownUser);
        let disabled = || HandlerOutcome::Rejected(AuthnRejection::Disabled);
        let active = AccountCheck::Allowed(Box::new(ActiveAccount {
            principal: account.clone(),
            details: details.clone(),
            handler: "second",
            incomplete_sources: vec![],
        }));
        let denied = AccountCheck::Denied;
        for (names, verdicts, expected) in [
            (
                ["first", "second"],
                vec![unknown(), accept()],
                active.clone(),
            ),
            (
                ["optional", "second"],
                vec![unavailable(), accept()],
                active,
            ),
            (
                ["first", "second"],
                vec![unavailable(), accept()],
                AccountCheck::Unavailable,
            ),
            (
                ["optional", "second"],
                vec![unavailable(), unknown()],
                AccountCheck::Unavailable,
            ),
            (
                ["first", "second"],
                vec![disabled(), accept()],
                denied(AuthnRejection::Disabled),
            ),
            (
                ["first", "second"],
                vec![unknown(), unknown()],
                denied(AuthnRejection::UnknownUser),
            ),
        ] {
            let chain = chain(names, verdicts);
            assert_eq!(chain.check_by_name("user").await, expected, "{names:?}");
        }
    }

    #[tokio::test]
    async fn rejects_name_taken_in_earlier_handler() {
        let admin = Account {
            name: UserName::from_stored("admin"),
            ..Account::default()
        };
        let admin = HandlerOutcome::Accepted(admin, AccountDetails::default());
        let unknown = HandlerOutcome::Rejected(AuthnRejection::UnknownUser);
        assert_eq!(
            authenticate(vec![unknown, admin]).await,
            AuthnOutcome::Rejected(AuthnRejection::Ambiguous)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn unsupported_change_is_disclosed_only_with_correct_password() {
        let account = Account {
            name: UserName::from_stored("user"),
            ..Account::default()
        };
        let unknown = || HandlerOutcome::Rejected(AuthnRejection::UnknownUser);
        let credential = PasswordCredential::new("user", "old").unwrap();
        let new_password = Zeroizing::new("new".to_owned());
        for (second, expected) in [
            (
                HandlerOutcome::Accepted(account, AccountDetails::default()),
                PasswordChangeOutcome::Unsupported,
            ),
            (
                HandlerOutcome::Restricted(AuthnRejection::MustChange),
                PasswordChangeOutcome::Unsupported,
            ),
            (
                HandlerOutcome::Restricted(AuthnRejection::Locked),
                PasswordChangeOutcome::Rejected,
            ),
            (
                HandlerOutcome::Rejected(AuthnRejection::WrongPassword),
                PasswordChangeOutcome::Rejected,
            ),
            (unknown(), PasswordChangeOutcome::Rejected),
            (unavailable(), PasswordChangeOutcome::Unavailable),
        ] {
            let handlers: Vec<Arc<dyn Authenticator>> = vec![
                Arc::new(StubHandler("first", unknown())),
                Arc::new(StubHandler("second", second)),
            ];
            let chain = AuthenticatorChain::new(handlers, vec![], &Registry::new()).unwrap();
            let started = clock::timer_now();
            assert_eq!(
                chain.change_password(&credential, &new_password).await,
                expected
            );
            let waited = started.elapsed() >= REJECTION_DELAY_STEP;
            assert_eq!(
                waited,
                expected == PasswordChangeOutcome::Rejected,
                "{expected:?}"
            );
        }
    }
}
