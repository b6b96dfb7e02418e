//! What people allow applications to learn: whether it has to be asked, and the answer.

use std::time::Duration;

use castor_proto::ids::WallMs;
use castor_util::boxed;
use tokio::time::timeout;

use crate::consents::{Disclosure, KNOWN_AS, noticed};
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::Target;
use castor_ops::audit::Action;
use castor_services::user_view::UserView;
use castor_user::{AccountId, User};

/// How long a sign-in waits for a directory or a disk, neither of which it needs.
const PATIENCE: Duration = Duration::from_secs(1);

impl RequestContext<'_> {
    /// What the application learns about somebody who has yet to allow it.
    pub(super) async fn not_allowed(
        &self,
        target: &Target,
        person: &User,
        typed: WallMs,
    ) -> Option<Disclosure> {
        // An older node could not read the answer.
        if !self.sso.tickets.is_read_by_all(KNOWN_AS) {
            return None;
        }
        let disclosed =
            target
                .onward
                .discloses(self, UserView::new(&target.registered, person), typed)?;
        let is_allowed = match &self.sso.consents {
            Some(consents) if !disclosed.asks_again => {
                let identity = async {
                    let found = timeout(PATIENCE, self.identify(person)).await;
                    found.unwrap_or(AccountId::Unknown)
                };
                Box::pin(consents.cover(person, &disclosed, identity)).await
            }
            _ => false,
        };
        (!is_allowed).then_some(disclosed)
    }

    /// Remembers what the person allows. If that fails, they are asked again another time. Whether it takes long or not, the
    /// answer counts for this sign-in.
    #[boxed]
    pub(super) async fn allow(&self, user: &User, disclosed: &Disclosure) {
        let person = &user.name;
        let names = disclosed.attributes.iter().map(|(name, _)| name.as_str());
        let names = names.collect::<Vec<_>>().join(", ");
        let (action, application) = match noticed(&disclosed.application) {
            Some(application) => (Action::NoticeConfirmed, application),
            None => (Action::ConsentGiven, disclosed.application.as_str()),
        };
        self.audit(
            action,
            Some(person.as_str()),
            format!("{application}: {names}"),
        );
        let Some(consents) = self.sso.consents.clone() else {
            return;
        };
        let allowed = disclosed.allowed(self.sso.tickets.date_now());
        let (person, authn) = (person.to_owned(), self.sso.authn.clone());
        let id = user.login.account_id.id().map(str::to_owned);
        let storing = tokio::spawn(async move {
            let identity = match id {
                Some(id) => AccountId::Known(id),
                None => authn.identify(&person).await,
            };
            if let Err(error) = consents.allow(&person, &identity, allowed).await {
                tracing::warn!(%error, "a consent or a notice was not stored, so the user will see the page again");
            }
        });
        let _ = timeout(PATIENCE, storing).await;
    }
}
