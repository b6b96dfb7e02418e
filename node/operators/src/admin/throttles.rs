//! Finds and clears counters of failed sign-ins, for every interface of operators.

use serde::Deserialize;

use super::access::Actor;
use super::{Admin, Hindrance};
use castor_authn::throttle::{Counted, PartlyCleared, Which};
use castor_ops::audit::Action;

/// Selects counters; a counter must match every given field.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Throttled {
    /// The handle of the counter.
    pub(crate) handle: Option<String>,
    /// Name of the person.
    pub(crate) user: Option<String>,
    /// Address that the failed sign-ins came from.
    pub(crate) address: Option<String>,
    /// Also counters that refuse no sign-in yet. When clearing, everybody.
    #[serde(default)]
    pub(crate) all: bool,
    /// Most rows in the answer.
    pub(crate) limit: Option<usize>,
}

impl Throttled {
    /// Whether it selects by more than `all`.
    pub(crate) fn names_somebody(&self) -> bool {
        self.handle.is_some() || self.user.is_some() || self.address.is_some()
    }

    fn which(&self, refusing: bool) -> Which {
        Which {
            handle: self.handle.clone(),
            user: self.user.clone(),
            address: self.address.clone(),
            refusing,
            clients: Vec::new(),
        }
    }

    /// Describes the selection for the audit record.
    fn words(&self) -> String {
        let texts = [
            ("handle", &self.handle),
            ("user", &self.user),
            ("address", &self.address),
        ];
        let words: Vec<String> = texts
            .into_iter()
            .filter_map(|(name, text)| Some(format!("{name}={}", text.as_ref()?)))
            .collect();
        match words.as_slice() {
            [] if self.all => "all".to_owned(),
            [] => "refused".to_owned(),
            words => words.join(" "),
        }
    }
}

impl Admin {
    /// Records that somebody looked for counters.
    pub(crate) async fn record_throttled(&self, actor: &Actor, wanted: &Throttled) {
        let words = self.throttled_words(wanted).await;
        self.record(actor, Action::ThrottlesListed, words);
    }

    async fn throttled_words(&self, wanted: &Throttled) -> String {
        let shown = Throttled {
            user: self.named_if_any(wanted.user.as_ref()).await,
            ..wanted.clone()
        };
        shown.words()
    }

    /// The counters that match; without `all` only those that refuse sign-ins now.
    pub(crate) async fn find_throttled(
        &self,
        wanted: &Throttled,
    ) -> Result<Vec<Counted>, Hindrance> {
        self.count(wanted.which(!wanted.all)).await
    }

    /// Clears every counter that matches, and returns their number.
    pub(crate) async fn clear_throttled(
        &self,
        actor: &Actor,
        wanted: &Throttled,
    ) -> Result<usize, Hindrance> {
        let counted = self.count(wanted.which(false)).await?;
        let (words, all) = (self.throttled_words(wanted).await, counted.len());
        match self.throttle.clear(&counted).await {
            Ok(()) => {
                let what = format!("{words}: {all} cleared");
                self.record(actor, Action::ThrottlesCleared, what);
                Ok(all)
            }
            Err(PartlyCleared { done, error }) => {
                let what = format!("{words}: {done} of {all} cleared: {error}");
                self.record(actor, Action::ThrottlesCleared, what);
                Err(Hindrance::NotNow(error))
            }
        }
    }

    /// Searches the counters on a blocking thread.
    async fn count(&self, mut which: Which) -> Result<Vec<Counted>, Hindrance> {
        let services = self.services.snapshot();
        let clients = services.iter().filter_map(|one| one.oidc.as_ref());
        which.clients = clients.map(|terms| terms.client_id.clone()).collect();
        let throttle = self.throttle.clone();
        self.look(move |_| throttle.counted(&which)).await
    }
}
