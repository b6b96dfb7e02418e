//! Whether somebody may sign in now who types no password: for passkeys, refresh tokens and other providers.
//!
//! A source that does not answer is no source that says no. So there are three answers, and whoever asks decides what
//! "not now" means for them.

use castor_user::{Account, AccountId, UserName};
use castor_util::boxed;

use super::attributes::IncompleteSource;
use super::conflicts::{NameCheck, check_name};
use super::{AccountDetails, AuthenticatorChain, AuthnRejection, HandlerOutcome};

/// What a source knows of somebody whom no sign-in finds any more.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccountTrace {
    /// Whether it has the user name, even for somebody who cannot sign in.
    pub has_name: bool,
    /// The present user name of the person with the id.
    pub current_name: Option<UserName>,
}

/// Whether an account may sign in now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountCheck {
    /// It may.
    Allowed(Box<ActiveAccount>),
    /// It may not, for this reason. A source that finds people by their password only knows nobody here.
    Denied(AuthnRejection),
    /// A source does not answer, so nobody knows. Ask again later, and change nothing until then.
    Unavailable,
}

/// Somebody who may sign in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveAccount {
    /// The user, with the attributes that the sources have.
    pub principal: Account,
    /// What tells them from others with this name, and the state of their password.
    pub details: AccountDetails,
    /// The name of the handler that knows them.
    pub handler: &'static str,
    /// The sources of attributes that did not answer in full.
    pub incomplete_sources: Vec<IncompleteSource>,
}

/// The state of the account of a user who has logged in before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountState {
    /// The account may still be used.
    Active(Box<ActiveAccount>),
    /// It is disabled or gone.
    Inactive(AuthnRejection),
    /// Its source does not answer now.
    Unavailable,
    /// Its source can never be asked without the password, or there is no account.
    LookupUnsupported,
}

impl AuthenticatorChain {
    /// Whether the account with this name, as sessions have it, may sign in now without a password. An expired password and a
    /// lock after wrong ones do not count: both are about passwords.
    #[boxed]
    pub async fn check_by_name(&self, username: &str) -> AccountCheck {
        match self.find_account(username).await {
            Ok(account) => self
                .add_attributes(account)
                .await
                .map_or(AccountCheck::Unavailable, |account| {
                    AccountCheck::Allowed(Box::new(account))
                }),
            Err(failure) => failure,
        }
    }

    /// The same for the person who had this name when their id was stored, whatever they are called now. Whoever has the name
    /// instead is [`AuthnRejection::UnknownUser`].
    #[boxed]
    pub async fn check_by_id(&self, username: &UserName, id: &str) -> AccountCheck {
        let is_owner = |account: &ActiveAccount| account.details.account_id.matches(id);
        let mut check = self.check_by_name(username.as_str()).await;
        let handlers = self.handlers.load();
        let source = id
            .split_once(':')
            .and_then(|(source, _)| handlers.iter().find(|h| h.name() == source));
        let is_final = match &check {
            AccountCheck::Allowed(account) => is_owner(account),
            AccountCheck::Denied(_) => false,
            AccountCheck::Unavailable => true,
        };
        if let Some(source) = source.filter(|_| !is_final) {
            check = match source
                .trace_account(username.as_str(), id)
                .await
                .map(|trace| trace.current_name)
            {
                None => AccountCheck::Unavailable,
                Some(None) => AccountCheck::Denied(AuthnRejection::UnknownUser),
                Some(Some(name)) if name == *username => check,
                Some(Some(name)) => self.check_by_name(name.as_str()).await,
            };
        }
        match check {
            AccountCheck::Allowed(account) if !is_owner(&account) => {
                AccountCheck::Denied(AuthnRejection::UnknownUser)
            }
            AccountCheck::Allowed(account) => {
                // The sign-in goes on, and needs no second search.
                let (name, identity) = (
                    account.principal.name.clone(),
                    account.details.account_id.clone(),
                );
                self.account_ids.insert(name, identity).await;
                AccountCheck::Allowed(account)
            }
            other => other,
        }
    }

    /// Looks up the account with which a user logged in at `handler`. It has the attributes of that handler only; see
    /// [`Self::add_attributes`].
    #[boxed]
    pub async fn account_state(&self, username: &UserName, handler: &str) -> AccountState {
        let handlers = self.handlers.load();
        let result = match handlers.iter().find(|h| h.name() == handler) {
            Some(source) if !source.supports_lookup() => return AccountState::LookupUnsupported,
            // No other source is asked: there the name may be that of another user.
            Some(source) => match source.check_account(username.as_str()).await {
                HandlerOutcome::Accepted(principal, details) => Ok(ActiveAccount {
                    principal,
                    details,
                    handler: source.name(),
                    incomplete_sources: Vec::new(),
                }),
                HandlerOutcome::Rejected(rejection) | HandlerOutcome::Restricted(rejection) => {
                    Err(AccountCheck::Denied(rejection))
                }
                HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                    Err(AccountCheck::Unavailable)
                }
            },
            None if handler == castor_config::upstream::UPSTREAM_HANDLER => {
                return AccountState::LookupUnsupported;
            }
            // The source was renamed, or its accounts have moved.
            None => match self.find_account(username.as_str()).await {
                Err(AccountCheck::Denied(AuthnRejection::UnknownUser))
                    if self.has_unsearchable_source() =>
                {
                    return AccountState::LookupUnsupported;
                }
                result => result,
            },
        };
        match result {
            Ok(account) => AccountState::Active(Box::new(account)),
            Err(AccountCheck::Denied(AuthnRejection::UnknownUser))
                if self.is_bulk_removed(username.as_str()) =>
            {
                AccountState::Unavailable
            }
            Err(AccountCheck::Denied(rejection)) => AccountState::Inactive(rejection),
            Err(AccountCheck::Unavailable | AccountCheck::Allowed(_)) => AccountState::Unavailable,
        }
    }

    /// Adds the attributes of the further sources; `None` if a required one does not answer.
    #[boxed]
    pub async fn add_attributes(&self, mut account: ActiveAccount) -> Option<ActiveAccount> {
        account.incomplete_sources = self
            .attribute_sources
            .add_all(&mut account.principal, account.handler)
            .await?;
        Some(account)
    }

    /// Whether an account has this name in any spelling, even one that cannot sign in; `None` if a source cannot tell.
    #[boxed]
    pub async fn is_name_taken(&self, username: &str) -> Option<bool> {
        for handler in self.handlers.load().iter() {
            if !handler.supports_lookup() {
                return None;
            }
            if handler.is_name_taken(username).await? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Whether a source finds people only by their password.
    pub fn has_unsearchable_source(&self) -> bool {
        self.handlers
            .iter()
            .any(|handler| !handler.supports_lookup())
    }

    /// What tells the user with this name from others. The name is that of a session.
    #[boxed]
    pub async fn account_id(&self, username: &UserName) -> AccountId {
        if let Some(cached) = self.account_ids.get(username).await {
            return cached;
        }
        let id = self.account_id_uncached(username).await;
        if id != AccountId::Unknown {
            let name = username.to_owned();
            self.account_ids.insert(name, id.clone()).await;
        }
        id
    }

    /// The same without what is remembered since the last sign-in.
    #[boxed]
    pub async fn account_id_uncached(&self, username: &UserName) -> AccountId {
        match self.find_account(username.as_str()).await {
            Ok(account) => account.details.account_id,
            // Such a source tells it only at the sign-in.
            Err(AccountCheck::Denied(AuthnRejection::UnknownUser))
                if self.has_unsearchable_source() =>
            {
                AccountId::NotSupported
            }
            Err(_) => AccountId::Unknown,
        }
    }

    /// The user with this name, and the name of the handler. Where a silent source must not look like an unknown user, use
    /// [`AuthenticatorChain::check_by_name`].
    #[boxed]
    pub async fn look_up_user(&self, username: &str) -> Option<(Account, &'static str)> {
        let mut account = self.find_account(username).await.ok()?;
        // The log has the sources that do not answer.
        self.attribute_sources
            .add_all(&mut account.principal, account.handler)
            .await;
        Some((account.principal, account.handler))
    }

    /// The same without attributes of further sources.
    async fn find_account(&self, username: &str) -> Result<ActiveAccount, AccountCheck> {
        let mut had_outage = false;
        let handlers = self.handlers.load();
        for (index, handler) in handlers.iter().enumerate() {
            match handler.check_account(username).await {
                HandlerOutcome::Accepted(principal, details) => {
                    let sources: Vec<_> = handlers.iter().map(AsRef::as_ref).collect();
                    return match check_name(
                        &sources,
                        index,
                        username,
                        &principal.name,
                        details.stored_name.as_deref(),
                    )
                    .await
                    {
                        NameCheck::Free => Ok(ActiveAccount {
                            principal,
                            details,
                            handler: handler.name(),
                            incomplete_sources: Vec::new(),
                        }),
                        NameCheck::Taken => Err(AccountCheck::Denied(AuthnRejection::Ambiguous)),
                        NameCheck::Unavailable => Err(AccountCheck::Unavailable),
                    };
                }
                HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => {}
                HandlerOutcome::Rejected(rejection) | HandlerOutcome::Restricted(rejection) => {
                    return Err(AccountCheck::Denied(rejection));
                }
                HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) if handler.is_optional() => {
                    had_outage = true
                }
                // The name may exist here, and the next handler may have another person with the same name.
                HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                    return Err(AccountCheck::Unavailable);
                }
            }
        }
        Err(match had_outage {
            true => AccountCheck::Unavailable,
            false => AccountCheck::Denied(AuthnRejection::UnknownUser),
        })
    }
}
