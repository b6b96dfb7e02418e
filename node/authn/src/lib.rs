//! Authentication: checks user names and passwords.
//!
//! - [`Chain`]: the configured handlers, asked in order; other modules call only this
//! - [`Authenticator`]: the trait of a handler
//! - [`Chain::admit`]: whether somebody may sign in now who types no password
//! - [`expiry`]: when a password expires
//! - [`mod@file`]: users from a TOML file
//! - [`ldap`]: users of a directory
//! - [`sql`]: users of a database
//! - [`attributes`]: attributes from further sources
//! - [`costs`]: the time that the refusal of an unknown name takes
//! - [`password`]: Argon2id on a few threads of low priority
//! - [`spelling`]: makes names and passwords independent of the keyboard
//! - [`throttle`]: slows down clients whose sign-ins fail, counted for the whole cluster
//!
//! A wrong password, an unknown user and a disabled account get the same text; only the audit record has the reason.
//! They also take the same time: the refusal of an unknown name costs as much as a hash in the file. With several
//! handlers, all refusals are delayed to the same moments instead. Only a user with the right password learns what is
//! wrong with the account.

mod admission;

pub mod attributes;
pub mod conflicts;
pub mod costs;
pub mod credential;
mod entries;
pub mod expiry;
pub mod file;
mod hash_memory;
mod in_force;
pub mod ldap;
pub mod password;
mod password_version;
mod pools;
pub mod spelling;
pub mod sql;
pub mod throttle;
mod verdict;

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

pub use admission::{AccountState, Admission, Admitted, Trace};
use attributes::{Source, Sources};
pub use castor_ldap::PasswordViolation;
pub use castor_ldap::state::ExpiryWarning;
use conflicts::{ConflictLog, NameCheck, check_name};
pub use credential::Credential;
pub use in_force::{Entries, InForce};
pub use password_version::PasswordVersion;
pub use throttle::{Throttle, Throttled};
pub use verdict::{AccountDetails, Decision, NewPassword, Rejection, Verdict};

/// With several handlers, refusals are sent at multiples of this time. A hash or an answer of a directory is usually
/// faster.
const REFUSED_AFTER: Duration = Duration::from_millis(700);

/// How long it is remembered who has signed in, and for how many people.
const IDENTITY_LIFE: Duration = Duration::from_secs(60);
const IDENTITIES_MAX: u64 = 100_000;

/// A boxed future, so that handlers can be trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A handler: one source of users.
pub trait Authenticator: Send + Sync {
    /// Its name in metrics, audit and the `successfulAuthenticationHandlers` attribute.
    fn name(&self) -> &'static str;

    /// Checks a credential. Takes about the same time for an unknown user.
    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict>;

    /// Takes as long as a wrong password, after no handler has known the name.
    fn imitate_check<'a>(&'a self, _credential: &'a Credential) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Whether the user with this name may sign in now, without a password check. The name is that of a session, or one that
    /// somebody has typed.
    fn admit<'a>(&'a self, _username: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async { Verdict::Rejected(Rejection::UnknownUser) })
    }

    /// What is left here of somebody with this name and this id; `None` if the source does not answer.
    fn trace<'a>(&'a self, _username: &'a str, _id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async { Some(Trace::default()) })
    }

    /// Whether this handler can say without a password that nobody has a name.
    fn finds_names(&self) -> bool {
        true
    }

    /// Whether this handler has the name, even if the user cannot sign in; `None` if the source does not answer.
    fn knows<'a>(&'a self, _username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { Some(false) })
    }

    /// The same for any spelling of the name, and for people whom a filter leaves out.
    fn has_name<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        self.knows(username)
    }

    /// Whether the user with this name went from here with so many others that the source may be incomplete.
    fn misses(&self, _username: &str) -> bool {
        false
    }

    /// Whether the next handler is asked while this one does not answer. Then no name may exist in both.
    fn is_optional(&self) -> bool {
        false
    }

    /// Whether users can change an expired password here.
    fn changes_passwords(&self) -> bool {
        false
    }

    /// Changes the password after one check of the old one; `None` if the handler does not have the name.
    fn change_password<'a>(
        &'a self,
        credential: &'a Credential,
        _new: &'a Zeroizing<String>,
    ) -> BoxFuture<'a, Option<NewPassword>> {
        Box::pin(self.refuse_change(credential))
    }

    /// Answers that passwords cannot be changed here, but only to a user with the right password.
    fn refuse_change<'a>(
        &'a self,
        credential: &'a Credential,
    ) -> BoxFuture<'a, Option<NewPassword>> {
        Box::pin(async move {
            match self.authenticate(credential).await {
                Verdict::Rejected(Rejection::UnknownUser) => None,
                Verdict::Rejected(_) | Verdict::Told(Rejection::Locked) => {
                    Some(NewPassword::Refused)
                }
                Verdict::Accepted(..) | Verdict::Told(_) => Some(NewPassword::NotHere),
                Verdict::Busy | Verdict::Unavailable(_) => Some(NewPassword::NotNow),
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
pub struct Chain {
    handlers: InForce<dyn Authenticator>,
    sources: Sources,
    attempts: IntCounterVec,
    /// What tells people from others, since their last sign-in: it saves a search.
    identities: Cache<UserName, AccountId>,
    conflicts: ConflictLog,
}

impl std::fmt::Debug for Chain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.handlers.iter().map(|h| h.name()))
            .finish()
    }
}

impl Chain {
    /// The name of a handler, as it has it itself.
    pub fn handler(&self, name: &str) -> Option<&'static str> {
        let names = self.handlers.iter().map(|handler| handler.name());
        let mut names = names.chain([castor_config::upstream::HANDLER]);
        names.find(|known| *known == name)
    }

    /// Counts sign-ins in `metrics`.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn new(
        handlers: impl Into<InForce<dyn Authenticator>>,
        sources: impl Into<InForce<Source>>,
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
            sources: Sources::new(sources.into(), metrics)?,
            attempts,
            conflicts: ConflictLog::default(),
            identities: Cache::builder()
                .max_capacity(IDENTITIES_MAX)
                .time_to_live(IDENTITY_LIFE)
                .build(),
        })
    }

    /// All handlers, in the order in which they are asked.
    pub fn handlers(&self) -> &InForce<dyn Authenticator> {
        &self.handlers
    }

    /// Whether a name that nobody has may be unknown only because a source is incomplete.
    pub fn misses(&self, username: &str) -> bool {
        self.handlers.iter().any(|one| one.misses(username))
    }

    /// Asks handler after handler until one knows the user.
    #[boxed]
    pub async fn authenticate(&self, credential: &Credential) -> Decision {
        let began = clock::timer_now();
        let decision = self.decide(credential).await;
        if decision == Decision::Rejected(Rejection::UnknownUser) {
            for handler in &self.handlers {
                handler.imitate_check(credential).await;
            }
        }
        if matches!(decision, Decision::Rejected(_)) {
            self.even_out(began).await;
        }
        decision
    }

    /// Whether users of a handler can change their password here.
    pub fn changes_passwords(&self, handler: &str) -> bool {
        let mut handlers = self.handlers.iter();
        handlers.any(|one| one.name() == handler && one.changes_passwords())
    }

    /// Changes a password at the first handler that has the name; the others see neither password.
    #[boxed]
    pub async fn change_password(
        &self,
        credential: &Credential,
        new: &Zeroizing<String>,
    ) -> NewPassword {
        let began = clock::timer_now();
        let mut changed = NewPassword::Refused;
        for handler in &self.handlers {
            match handler.change_password(credential, new).await {
                None => {}
                Some(NewPassword::NotNow) if handler.is_optional() => changed = NewPassword::NotNow,
                Some(answer) => {
                    changed = answer;
                    break;
                }
            }
        }
        if changed == NewPassword::Refused {
            self.even_out(began).await;
        }
        changed
    }

    /// Delays a refusal, because its time would show which handler has the name.
    async fn even_out(&self, began: tokio::time::Instant) {
        if self.handlers.len() > 1 {
            let steps = began.elapsed().as_millis() / REFUSED_AFTER.as_millis() + 1;
            let steps = u32::try_from(steps).unwrap_or(u32::MAX);
            tokio::time::sleep_until(began + REFUSED_AFTER * steps).await;
        }
    }

    async fn decide(&self, credential: &Credential) -> Decision {
        let mut undecided = None;
        // A reload may replace the list meanwhile.
        let handlers = self.handlers.load();
        for (place, handler) in handlers.iter().enumerate() {
            let verdict = handler.authenticate(credential).await;
            self.attempts
                .with_label_values(&[handler.name(), verdict.outcome()])
                .inc();
            let cause = match verdict {
                Verdict::Accepted(principal, known) => {
                    let sources: Vec<_> = handlers.iter().map(Arc::as_ref).collect();
                    return match check_name(
                        &sources,
                        place,
                        credential.username(),
                        &principal.name,
                        known.stored_name.as_deref(),
                    )
                    .await
                    {
                        NameCheck::Free => {
                            self.report_conflict(&principal.name, handler.name());
                            let name = principal.name.clone();
                            self.identities.insert(name, known.identity.clone()).await;
                            self.accepted(principal, handler.name(), known).await
                        }
                        NameCheck::Taken => {
                            self.report_refusal(
                                &principal.name,
                                handler.name(),
                                known.stored_name.as_deref(),
                            )
                            .await;
                            Decision::Rejected(Rejection::Ambiguous)
                        }
                        NameCheck::Unavailable => {
                            Decision::NotNow("an earlier directory does not answer".to_owned())
                        }
                    };
                }
                Verdict::Rejected(Rejection::UnknownUser) => continue,
                Verdict::Rejected(rejection) => return Decision::Rejected(rejection),
                Verdict::Told(rejection) => {
                    let is_old = matches!(
                        rejection,
                        Rejection::PasswordExpired | Rejection::MustChange
                    );
                    return Decision::Told {
                        rejection,
                        can_change: is_old && handler.changes_passwords(),
                    };
                }
                Verdict::Busy => "too many logins are waiting".to_owned(),
                Verdict::Unavailable(cause) => cause,
            };
            // The name may exist here, and the next handler may have another person with the same name.
            if !handler.is_optional() {
                return Decision::NotNow(cause);
            }
            undecided = Some(cause);
        }
        match undecided {
            Some(cause) => Decision::NotNow(cause),
            None => Decision::Rejected(Rejection::UnknownUser),
        }
    }
}

impl Chain {
    async fn accepted(
        &self,
        mut principal: Account,
        handler: &'static str,
        details: AccountDetails,
    ) -> Decision {
        match self.sources.complete(&mut principal, handler).await {
            Some(without) => Decision::Accepted {
                principal,
                handler,
                notice: details.notice,
                identity: details.identity,
                password: details.password,
                without,
            },
            None => Decision::NotNow("an attribute source does not answer".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A handler that gives one fixed answer for `admin`.
    struct Fixed(&'static str, Verdict);

    impl Authenticator for Fixed {
        fn name(&self) -> &'static str {
            self.0
        }

        fn authenticate<'a>(&'a self, _: &'a Credential) -> BoxFuture<'a, Verdict> {
            Box::pin(async { self.1.clone() })
        }

        fn admit<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Verdict> {
            Box::pin(async { self.1.clone() })
        }

        fn knows<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
            Box::pin(async move { Some(username == "admin") })
        }

        fn is_optional(&self) -> bool {
            self.0 == "optional"
        }
    }

    fn silent() -> Verdict {
        Verdict::Unavailable("silent".to_owned())
    }

    async fn decide(verdicts: Vec<Verdict>) -> Decision {
        decide_with(["first", "second"], verdicts).await
    }

    async fn decide_with(names: [&'static str; 2], verdicts: Vec<Verdict>) -> Decision {
        let credential = Credential::new("user", "password").unwrap();
        chain(names, verdicts).authenticate(&credential).await
    }

    fn chain(names: [&'static str; 2], verdicts: Vec<Verdict>) -> Chain {
        let handlers: Vec<_> = verdicts
            .into_iter()
            .zip(names)
            .map(|(verdict, name)| Arc::new(Fixed(name, verdict)) as Arc<dyn Authenticator>)
            .collect();
        Chain::new(handlers, vec![], &Registry::new()).unwrap()
    }

    #[tokio::test]
    async fn the_first_handler_that_knows_the_user_decides() {
        let person = Account {
            name: UserName::from_stored("user"),
            ..Account::default()
        };
        let unknown = || Verdict::Rejected(Rejection::UnknownUser);
        let wrong = || Verdict::Rejected(Rejection::WrongPassword);
        let accepted = Decision::Accepted {
            principal: person.clone(),
            handler: "second",
            notice: None,
            without: vec![],
            identity: AccountId::Unknown,
            password: None,
        };
        let yes = || Verdict::Accepted(person.clone(), AccountDetails::default());
        assert_eq!(decide(vec![unknown(), yes()]).await, accepted);
        assert_eq!(
            decide(vec![wrong(), yes()]).await,
            Decision::Rejected(Rejection::WrongPassword)
        );
        let busy = || Decision::NotNow("too many logins are waiting".to_owned());
        for (away, not_now) in [
            (silent(), Decision::NotNow("silent".to_owned())),
            (Verdict::Busy, busy()),
        ] {
            assert_eq!(decide(vec![away.clone(), yes()]).await, not_now);
            let names = ["optional", "second"];
            assert_eq!(decide_with(names, vec![away, yes()]).await, accepted);
        }
        assert_eq!(decide(vec![Verdict::Busy, unknown()]).await, busy());
        assert_eq!(
            decide(vec![]).await,
            Decision::Rejected(Rejection::UnknownUser)
        );
    }

    #[tokio::test]
    async fn a_silent_source_is_not_one_that_knows_nobody() {
        let person = Account {
            name: UserName::from_stored("user"),
            attributes: vec![("mail".into(), vec!["u@example.edu".into()])].into(),
        };
        let known = AccountDetails {
            identity: AccountId::new("second", "4711"),
            notice: None,
            ..AccountDetails::default()
        };
        let yes = || Verdict::Accepted(person.clone(), known.clone());
        let unknown = || Verdict::Rejected(Rejection::UnknownUser);
        let disabled = || Verdict::Rejected(Rejection::Disabled);
        let admitted = Admission::Yes(Box::new(Admitted {
            principal: person.clone(),
            details: known.clone(),
            handler: "second",
            without: vec![],
        }));
        let no = Admission::No;
        for (names, verdicts, expected) in [
            (
                ["first", "second"],
                vec![unknown(), yes()],
                admitted.clone(),
            ),
            (["optional", "second"], vec![silent(), yes()], admitted),
            (
                ["first", "second"],
                vec![silent(), yes()],
                Admission::NotNow,
            ),
            (
                ["optional", "second"],
                vec![silent(), unknown()],
                Admission::NotNow,
            ),
            (
                ["first", "second"],
                vec![disabled(), yes()],
                no(Rejection::Disabled),
            ),
            (
                ["first", "second"],
                vec![unknown(), unknown()],
                no(Rejection::UnknownUser),
            ),
        ] {
            let chain = chain(names, verdicts);
            assert_eq!(chain.admit("user").await, expected, "{names:?}");
        }
    }

    #[tokio::test]
    async fn nobody_gets_the_name_of_somebody_in_an_earlier_handler() {
        let admin = Account {
            name: UserName::from_stored("admin"),
            ..Account::default()
        };
        let admin = Verdict::Accepted(admin, AccountDetails::default());
        let unknown = Verdict::Rejected(Rejection::UnknownUser);
        assert_eq!(
            decide(vec![unknown, admin]).await,
            Decision::Rejected(Rejection::Ambiguous)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_old_password_tells_that_it_cannot_be_changed() {
        let person = Account {
            name: UserName::from_stored("user"),
            ..Account::default()
        };
        let unknown = || Verdict::Rejected(Rejection::UnknownUser);
        let credential = Credential::new("user", "old").unwrap();
        let new = Zeroizing::new("new".to_owned());
        for (second, expected) in [
            (
                Verdict::Accepted(person, AccountDetails::default()),
                NewPassword::NotHere,
            ),
            (Verdict::Told(Rejection::MustChange), NewPassword::NotHere),
            (Verdict::Told(Rejection::Locked), NewPassword::Refused),
            (
                Verdict::Rejected(Rejection::WrongPassword),
                NewPassword::Refused,
            ),
            (unknown(), NewPassword::Refused),
            (silent(), NewPassword::NotNow),
        ] {
            let handlers: Vec<Arc<dyn Authenticator>> = vec![
                Arc::new(Fixed("first", unknown())),
                Arc::new(Fixed("second", second)),
            ];
            let chain = Chain::new(handlers, vec![], &Registry::new()).unwrap();
            let began = clock::timer_now();
            assert_eq!(chain.change_password(&credential, &new).await, expected);
            let waited = began.elapsed() >= REFUSED_AFTER;
            assert_eq!(waited, expected == NewPassword::Refused, "{expected:?}");
        }
    }
}
