//! Checks at login that the MFA record under the user's name belongs to them.
//!
//! A renamed user's factors are still under the old name. A user who is given a previously used
//! name must neither inherit its factors nor enroll new ones as if there were none.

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
        factors
            .check_ownership(&self.sso.authn, &user.name, handler, &account_id)
            .await
    }

    /// Returns whether the record may belong to a user whose name differs only in case.
    pub(in crate::sign_in) fn may_share_record(&self, user: &User) -> bool {
        let record = self
            .sso
            .factors
            .as_ref()
            .and_then(|factors| factors.load_record(&user.name).ok());
        record.is_some_and(|record| record.may_have_name_conflict(&user.name))
    }

    /// Returns whether the target is one of Castor's own sites and the ownership of the record
    /// blocks access. The session may come from an older node, which matches records by name only.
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

    /// Returns whether the ownership blocks access to one of Castor's own sites. Unknown ownership
    /// blocks only the account page, where factors are enrolled, because operators may need the
    /// console during an outage.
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

    /// Returns whether the record under the session's user name belongs to its account.
    #[boxed]
    pub async fn owns_mfa_record(&self, session: &Session) -> bool {
        let tgt = &session.tgt;
        self.mfa_ownership(&tgt.principal, &tgt.handler).await == RecordOwnership::Own
    }

    /// Returns the factors of which the user still has to verify one. A user who does not own the
    /// record is subject only to the general requirements, except at Castor's own sites.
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

    /// Refuses a login that needs MFA unless the user owns the record.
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

    /// Binds the record to the user's account id in the background, after a factor was verified or
    /// enrolled.
    pub fn bind_mfa_owner(&self, factors: &MfaManager, user: &User) {
        // After an upgrade, every user needs binding at their first login. Without a permit, it
        // waits for a later login.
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
