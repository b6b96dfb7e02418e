//! Whether somebody may sign in now who types no password: for passkeys, refresh tokens and other providers.
//!
//! A source that does not answer is no source that says no. So there are three answers, and whoever asks decides what
//! "not now" means for them.

use castor_user::{Account, AccountId, UserName};
use castor_util::boxed;

use super::attributes::IncompleteSource;
use super::conflicts::{NameCheck, check_name};
use super::{AccountDetails, Chain, Rejection, Verdict};

/// What a source knows of somebody whom no sign-in finds any more.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Trace {
    /// Whether it has the user name, even for somebody who cannot sign in.
    pub has_name: bool,
    /// The present user name of the person with the id.
    pub now_called: Option<UserName>,
}

/// Whether an account may sign in now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// It may.
    Yes(Box<Admitted>),
    /// It may not, for this reason. A source that finds people by their password only knows nobody here.
    No(Rejection),
    /// A source does not answer, so nobody knows. Ask again later, and change nothing until then.
    NotNow,
}

/// Somebody who may sign in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// The user, with the attributes that the sources have.
    pub principal: Account,
    /// What tells them from others with this name, and the state of their password.
    pub details: AccountDetails,
    /// The name of the handler that knows them.
    pub handler: &'static str,
    /// The sources of attributes that did not answer in full.
    pub without: Vec<IncompleteSource>,
}

/// The state of the account of a user who has logged in before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountState {
    /// The account may still be used.
    Active(Box<Admitted>),
    /// It is disabled or gone.
    Ended(Rejection),
    /// Its source does not answer now.
    Unavailable,
    /// Its source can never be asked without the password, or there is no account.
    CannotBeAsked,
}

impl Chain {
    /// Whether the account with this name, as sessions have it, may sign in now without a password. An expired password and a
    /// lock after wrong ones do not count: both are about passwords.
    #[boxed]
    pub async fn admit(&self, username: &str) -> Admission {
        match self.find(username).await {
            Ok(found) => self
                .add_attributes(found)
                .await
                .map_or(Admission::NotNow, |found| Admission::Yes(Box::new(found))),
            Err(not_found) => not_found,
        }
    }

    /// The same for the person who had this name when their id was stored, whatever they are called now. Whoever has the name
    /// instead is [`Rejection::UnknownUser`].
    #[boxed]
    pub async fn admit_owner(&self, username: &UserName, id: &str) -> Admission {
        let is_owner = |found: &Admitted| found.details.identity.matches(id);
        let mut admission = self.admit(username.as_str()).await;
        let handlers = self.handlers.load();
        let source = id
            .split_once(':')
            .and_then(|(source, _)| handlers.iter().find(|one| one.name() == source));
        let is_settled = match &admission {
            Admission::Yes(found) => is_owner(found),
            Admission::No(_) => false,
            Admission::NotNow => true,
        };
        if let Some(source) = source.filter(|_| !is_settled) {
            admission = match source
                .trace(username.as_str(), id)
                .await
                .map(|trace| trace.now_called)
            {
                None => Admission::NotNow,
                Some(None) => Admission::No(Rejection::UnknownUser),
                Some(Some(name)) if name == *username => admission,
                Some(Some(name)) => self.admit(name.as_str()).await,
            };
        }
        match admission {
            Admission::Yes(found) if !is_owner(&found) => Admission::No(Rejection::UnknownUser),
            Admission::Yes(found) => {
                // The sign-in goes on, and needs no second search.
                let (name, identity) =
                    (found.principal.name.clone(), found.details.identity.clone());
                self.identities.insert(name, identity).await;
                Admission::Yes(found)
            }
            other => other,
        }
    }

    /// Looks up the account with which a user logged in at `handler`. It has the attributes of that handler only; see
    /// [`Self::add_attributes`].
    #[boxed]
    pub async fn check_account(&self, username: &UserName, handler: &str) -> AccountState {
        let handlers = self.handlers.load();
        let found = match handlers.iter().find(|one| one.name() == handler) {
            Some(source) if !source.finds_names() => return AccountState::CannotBeAsked,
            // No other source is asked: there the name may be that of another user.
            Some(source) => match source.admit(username.as_str()).await {
                Verdict::Accepted(principal, details) => Ok(Admitted {
                    principal,
                    details,
                    handler: source.name(),
                    without: Vec::new(),
                }),
                Verdict::Rejected(rejection) | Verdict::Told(rejection) => {
                    Err(Admission::No(rejection))
                }
                Verdict::Busy | Verdict::Unavailable(_) => Err(Admission::NotNow),
            },
            None if handler == castor_config::upstream::HANDLER => {
                return AccountState::CannotBeAsked;
            }
            // The source was renamed, or its accounts have moved.
            None => match self.find(username.as_str()).await {
                Err(Admission::No(Rejection::UnknownUser)) if self.is_blind() => {
                    return AccountState::CannotBeAsked;
                }
                found => found,
            },
        };
        match found {
            Ok(account) => AccountState::Active(Box::new(account)),
            Err(Admission::No(Rejection::UnknownUser)) if self.misses(username.as_str()) => {
                AccountState::Unavailable
            }
            Err(Admission::No(rejection)) => AccountState::Ended(rejection),
            Err(Admission::NotNow | Admission::Yes(_)) => AccountState::Unavailable,
        }
    }

    /// Adds the attributes of the further sources; `None` if a required one does not answer.
    #[boxed]
    pub async fn add_attributes(&self, mut account: Admitted) -> Option<Admitted> {
        account.without = self
            .sources
            .complete(&mut account.principal, account.handler)
            .await?;
        Some(account)
    }

    /// Whether an account has this name in any spelling, even one that cannot sign in; `None` if a source cannot tell.
    #[boxed]
    pub async fn has_name(&self, username: &str) -> Option<bool> {
        for handler in self.handlers.load().iter() {
            if !handler.finds_names() {
                return None;
            }
            if handler.has_name(username).await? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Whether a source finds people only by their password.
    pub fn is_blind(&self) -> bool {
        self.handlers.iter().any(|handler| !handler.finds_names())
    }

    /// What tells the user with this name from others. The name is that of a session.
    #[boxed]
    pub async fn identify(&self, username: &UserName) -> AccountId {
        if let Some(known) = self.identities.get(username).await {
            return known;
        }
        let found = self.identify_now(username).await;
        if found != AccountId::Unknown {
            let name = username.to_owned();
            self.identities.insert(name, found.clone()).await;
        }
        found
    }

    /// The same without what is remembered since the last sign-in.
    #[boxed]
    pub async fn identify_now(&self, username: &UserName) -> AccountId {
        match self.find(username.as_str()).await {
            Ok(found) => found.details.identity,
            // Such a source tells it only at the sign-in.
            Err(Admission::No(Rejection::UnknownUser)) if self.is_blind() => {
                AccountId::NotSupported
            }
            Err(_) => AccountId::Unknown,
        }
    }

    /// The user with this name, and the name of the handler. Where a silent source must not look like an unknown user, use
    /// [`Chain::admit`].
    #[boxed]
    pub async fn look_up(&self, username: &str) -> Option<(Account, &'static str)> {
        let mut found = self.find(username).await.ok()?;
        // The log has the sources that do not answer.
        self.sources
            .complete(&mut found.principal, found.handler)
            .await;
        Some((found.principal, found.handler))
    }

    /// The same without attributes of further sources.
    async fn find(&self, username: &str) -> Result<Admitted, Admission> {
        let mut undecided = false;
        let handlers = self.handlers.load();
        for (place, handler) in handlers.iter().enumerate() {
            match handler.admit(username).await {
                Verdict::Accepted(principal, known) => {
                    let sources: Vec<_> = handlers.iter().map(AsRef::as_ref).collect();
                    return match check_name(
                        &sources,
                        place,
                        username,
                        &principal.name,
                        known.stored_name.as_deref(),
                    )
                    .await
                    {
                        NameCheck::Free => Ok(Admitted {
                            principal,
                            details: known,
                            handler: handler.name(),
                            without: Vec::new(),
                        }),
                        NameCheck::Taken => Err(Admission::No(Rejection::Ambiguous)),
                        NameCheck::Unavailable => Err(Admission::NotNow),
                    };
                }
                Verdict::Rejected(Rejection::UnknownUser) => {}
                Verdict::Rejected(rejection) | Verdict::Told(rejection) => {
                    return Err(Admission::No(rejection));
                }
                Verdict::Busy | Verdict::Unavailable(_) if handler.is_optional() => {
                    undecided = true
                }
                // The name may exist here, and the next handler may have another person with the same name.
                Verdict::Busy | Verdict::Unavailable(_) => return Err(Admission::NotNow),
            }
        }
        Err(match undecided {
            true => Admission::NotNow,
            false => Admission::No(Rejection::UnknownUser),
        })
    }
}
