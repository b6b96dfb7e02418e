//! Whose second factors are under the name of somebody who signs in. After a marriage they are under the old name, and who gets
//! a name that somebody had before must not get their factors, nor set up new ones as if there were none.

use axum::response::Response;

use super::LoginRequest;
use crate::factors::{MfaManager, RecordOwnership};
use crate::sign_in::gate::is_site;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::LoginTarget;
use castor_cluster::tickets::Session;
use castor_services::RegisteredService;
use castor_services::factors::Factor;
use castor_user::{AccountId, User};
use castor_util::boxed;
use castor_web::pages::{ErrorPageKind, FactorNotice};
use castor_web::paths::ACCOUNT;

impl RequestContext<'_> {
    /// Whether the factors under the name of somebody are theirs.
    #[boxed]
    pub(in crate::sign_in) async fn mfa_ownership(
        &self,
        user: &User,
        handler: &str,
    ) -> RecordOwnership {
        let Some(factors) = &self.sso.factors else {
            return RecordOwnership::Own;
        };
        let account_id = self.identify(user).await;
        let account = (handler, &account_id);
        factors
            .check_ownership(&self.sso.authn, &user.name, account)
            .await
    }

    /// Whether the factors under a user's name may be those of a user whose name differs in case.
    pub(in crate::sign_in) fn may_share_record(&self, user: &User) -> bool {
        let record = self
            .sso
            .factors
            .as_ref()
            .and_then(|factors| factors.load_record(&user.name).ok());
        record.is_some_and(|record| record.may_have_name_conflict(&user.name))
    }

    /// Whether Castor has to find out whose factors somebody has before one of its own sites lets them in. An older node may have
    /// begun the session, and it goes by the name.
    pub(super) async fn is_ownership_unresolved(
        &self,
        target: Option<&LoginTarget>,
        session: &Session,
    ) -> bool {
        let tgt = &session.tgt;
        let site = target.filter(|target| is_site(&target.service));
        let Some(site) = site.filter(|_| {
            !tgt.principal.login.has_local_factor() || self.may_share_record(&tgt.principal)
        }) else {
            return false;
        };
        let ownership = self.mfa_ownership(&tgt.principal, &tgt.handler).await;
        self.is_site_blocked(&site.service, ownership)
    }

    /// Whether one of Castor's own sites stays closed to somebody whose factors are not the ones under their name. While nobody can
    /// say that, only the account does, where people set up factors: operators may need the console just then.
    fn is_site_blocked(&self, site: &RegisteredService, ownership: RecordOwnership) -> bool {
        let account_path = format!("{}{ACCOUNT}", self.sso.prefix());
        let mut redirect_url = site.redirect_url.iter();
        match ownership {
            RecordOwnership::Own => false,
            RecordOwnership::OtherUser | RecordOwnership::MovePending => is_site(site),
            RecordOwnership::Unknown => {
                is_site(site) && redirect_url.any(|url| url.starts_with(&account_path))
            }
        }
    }

    /// Whether the factors under the name of a session are those of its person.
    #[boxed]
    pub async fn owns_mfa_record(&self, session: &Session) -> bool {
        let tgt = &session.tgt;
        self.mfa_ownership(&tgt.principal, &tgt.handler).await == RecordOwnership::Own
    }

    /// The factors of which somebody lacks one. Who has none of their own, as far as Castor knows, meets the demands that everybody
    /// meets, and only Castor's own sites stay closed.
    pub(super) fn required_factors(
        &self,
        service: Option<&RegisteredService>,
        principal: &User,
        ownership: RecordOwnership,
    ) -> Vec<Factor> {
        match service.filter(|service| service.factors.require_if_enrolled) {
            Some(service) if ownership != RecordOwnership::Own => {
                if ownership == RecordOwnership::MovePending
                    || self.is_site_blocked(service, ownership)
                {
                    return Factor::ALL.to_vec();
                }
                let mut general = service.clone();
                general.factors.require_if_enrolled = false;
                self.missing_factors(Some(&general), principal)
            }
            _ => self.missing_factors(service, principal),
        }
    }

    /// Refuses somebody whose factors are unknown, where one is needed.
    pub(super) fn require_ownership(
        &self,
        request: &LoginRequest,
        user_name: &str,
        ownership: RecordOwnership,
    ) -> Result<(), Box<Response>> {
        match ownership {
            RecordOwnership::Own => Ok(()),
            RecordOwnership::OtherUser => Err(Box::new(self.refuse_without_factor(
                request,
                user_name,
                FactorNotice::OtherOwner,
            ))),
            RecordOwnership::MovePending | RecordOwnership::Unknown => {
                Err(Box::new(self.error(ErrorPageKind::Busy)))
            }
        }
    }

    /// Notes in the background whose factors these are, now that the person has shown or registered one.
    pub fn bind_mfa_owner(&self, factors: &MfaManager, user: &User) {
        // After an upgrade all people are bound at their first sign-in. Whoever finds no turn is bound at a later one.
        let Some(permit) = factors.try_acquire_binding_permit() else {
            return;
        };
        let (factors, sources) = (factors.clone(), self.sso.authn.clone());
        let (name, login_id) = (
            user.name.clone(),
            user.login.account_id.id().map(str::to_owned),
        );
        let has_unsearchable_source = sources.has_unsearchable_source()
            || !self.sso.config.load().authn.upstream.0.is_empty();
        tokio::spawn(async move {
            let _permit = permit;
            let account_id = match login_id {
                Some(id) => AccountId::Known(id),
                None => sources.account_id(&name).await,
            };
            let bind = async {
                if has_unsearchable_source {
                    factors.confirm_name(&name).await?;
                }
                match account_id.id() {
                    Some(id)
                        if !factors.is_bound(&name, id)
                            && factors.may_bind(&sources, &name).await =>
                    {
                        factors.bind_owner(&name, id).await
                    }
                    _ => Ok(()),
                }
            };
            if let Err(error) = bind.await {
                tracing::warn!(%error, "the owner of second factors could not be recorded; will retry at the next \
                     login");
            }
        });
    }
}
