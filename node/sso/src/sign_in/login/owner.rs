//! Whose second factors are under the name of somebody who signs in. After a marriage they are under the old name, and who gets
//! a name that somebody had before must not get their factors, nor set up new ones as if there were none.

use axum::response::Response;

use super::LoginRequest;
use crate::factors::{Factors, Whose};
use crate::sign_in::gate::is_site;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::Target;
use castor_cluster::tickets::Session;
use castor_services::RegisteredService;
use castor_services::factors::Factor;
use castor_user::{AccountId, User};
use castor_util::boxed;
use castor_web::pages::{ErrorKind, FactorNotice};
use castor_web::paths::ACCOUNT;

impl RequestContext<'_> {
    /// Whether the factors under the name of somebody are theirs.
    #[boxed]
    pub(in crate::sign_in) async fn whose(&self, user: &User, handler: &str) -> Whose {
        let Some(factors) = &self.sso.factors else {
            return Whose::Own;
        };
        let identity = self.identify(user).await;
        let known = (handler, &identity);
        factors.whose(&self.sso.authn, &user.name, known).await
    }

    /// Whether the factors under a user's name may be those of a user whose name differs in case.
    pub(in crate::sign_in) fn may_share_record(&self, user: &User) -> bool {
        let record = self
            .sso
            .factors
            .as_ref()
            .and_then(|factors| factors.of(&user.name).ok());
        record.is_some_and(|record| record.may_be_of_namesake(&user.name))
    }

    /// Whether Castor has to find out whose factors somebody has before one of its own sites lets them in. An older node may have
    /// begun the session, and it goes by the name.
    pub(super) async fn is_unclear(&self, target: Option<&Target>, session: &Session) -> bool {
        let tgt = &session.tgt;
        let site = target.filter(|target| is_site(&target.registered));
        let Some(site) = site.filter(|_| {
            !tgt.principal.login.has_local_factor() || self.may_share_record(&tgt.principal)
        }) else {
            return false;
        };
        let whose = self.whose(&tgt.principal, &tgt.handler).await;
        self.is_closed_to(&site.registered, whose)
    }

    /// Whether one of Castor's own sites stays closed to somebody whose factors are not the ones under their name. While nobody can
    /// say that, only the account does, where people set up factors: operators may need the console just then.
    fn is_closed_to(&self, site: &RegisteredService, whose: Whose) -> bool {
        let account = format!("{}{ACCOUNT}", self.sso.prefix());
        let mut place = site.redirect_url.iter();
        match whose {
            Whose::Own => false,
            Whose::Others | Whose::Elsewhere => is_site(site),
            Whose::NotNow => is_site(site) && place.any(|url| url.starts_with(&account)),
        }
    }

    /// Whether the factors under the name of a session are those of its person.
    #[boxed]
    pub async fn is_owner(&self, session: &Session) -> bool {
        let tgt = &session.tgt;
        self.whose(&tgt.principal, &tgt.handler).await == Whose::Own
    }

    /// The factors of which somebody lacks one. Who has none of their own, as far as Castor knows, meets the demands that everybody
    /// meets, and only Castor's own sites stay closed.
    pub(super) fn demanded(
        &self,
        registered: Option<&RegisteredService>,
        principal: &User,
        whose: Whose,
    ) -> Vec<Factor> {
        match registered.filter(|registered| registered.factors.of_owners) {
            Some(registered) if whose != Whose::Own => {
                if whose == Whose::Elsewhere || self.is_closed_to(registered, whose) {
                    return Factor::ALL.to_vec();
                }
                let mut for_all = registered.clone();
                for_all.factors.of_owners = false;
                self.missing_factors(Some(&for_all), principal)
            }
            _ => self.missing_factors(registered, principal),
        }
    }

    /// Refuses somebody whose factors are unknown, where one is needed.
    pub(super) fn own(
        &self,
        asked: &LoginRequest,
        who: &str,
        whose: Whose,
    ) -> Result<(), Box<Response>> {
        match whose {
            Whose::Own => Ok(()),
            Whose::Others => Err(Box::new(self.no_factor(
                asked,
                who,
                FactorNotice::OtherPerson,
            ))),
            Whose::Elsewhere | Whose::NotNow => Err(Box::new(self.error(ErrorKind::Busy))),
        }
    }

    /// Notes in the background whose factors these are, now that the person has shown or registered one.
    pub fn bind(&self, factors: &Factors, user: &User) {
        // After an upgrade all people are bound at their first sign-in. Whoever finds no turn is bound at a later one.
        let Some(turn) = factors.turn_to_bind() else {
            return;
        };
        let (factors, people) = (factors.clone(), self.sso.authn.clone());
        let (person, known) = (
            user.name.clone(),
            user.login.account_id.id().map(str::to_owned),
        );
        let has_unsearchable_source =
            people.is_blind() || !self.sso.config.load().authn.upstream.0.is_empty();
        tokio::spawn(async move {
            let _turn = turn;
            let identity = match known {
                Some(id) => AccountId::Known(id),
                None => people.identify(&person).await,
            };
            let bind = async {
                if has_unsearchable_source {
                    factors.confirm_name(&person).await?;
                }
                match identity.id() {
                    Some(id)
                        if !factors.is_bound(&person, id)
                            && factors.may_bind(&people, &person).await =>
                    {
                        factors.bind(&person, id).await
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
