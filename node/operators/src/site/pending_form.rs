//! Keeps a form while its sender signs in again.
//!
//! The form is a transient ticket of the cluster, so any node can show it afterwards. Nothing is done until the person confirms
//! it: the password was typed for the site, not for this one change.

use std::time::Duration;

use axum::extract::Path;
use axum::response::Response;
use castor_proto::ticket::{TicketId, Tst};
use minijinja::context;

use super::pass::digest;
use super::sign_in::{Again, PagePath};
use super::signed_in_request::{SignedInRequest, UncheckedRequest};
use super::{Site, proof};
use castor_cluster::tickets::TicketError;
use castor_web::form::Form;
use castor_web::pages::ErrorKind;

/// The page of a form that was kept.
pub(crate) const PLACE: &str = "/continue/{id}";
/// Its beginning.
pub(crate) const PAGE: &str = "/continue";
/// How long a form waits: as long as the form for signing in, by default.
const LIFE: Duration = Duration::from_secs(3_600);
/// Name of the property with the form as it was sent.
const BODY: &str = "form";
/// Name of the property with the sender.
const PERSON: &str = "person";

/// A form that waits.
pub(super) struct PendingForm<'a> {
    /// Where it was sent to.
    pub(super) place: &'a str,
    /// Who sent it, as in the cookie: nobody else sees what they typed.
    pub(super) person: &'a str,
    /// The form as it was sent.
    pub(super) body: &'a [u8],
}

impl<S: Site> UncheckedRequest<'_, S> {
    /// Keeps the form and sends the browser to the sign-in, and from there to the form.
    pub(super) async fn keep(&self, waiting: &PendingForm<'_>, again: Again) -> Response {
        let body = String::from_utf8_lossy(waiting.body).into_owned();
        let state = Tst {
            subject: format!("{}{}", S::ENTRY.path, waiting.place),
            properties: vec![
                (PERSON.to_owned(), waiting.person.to_owned()),
                (BODY.to_owned(), body),
            ],
        };
        match self.context.sso.replica.keep(state, LIFE).await {
            Ok(id) => {
                let place = PLACE.replace("{id}", id.as_str());
                self.send_to_sign_in(&PagePath::new(&place), again)
            }
            Err(TicketError::TooLarge) => self.too_large(),
            Err(_) => self.context.error(ErrorKind::Unready),
        }
    }
}

/// Shows a form that was kept, with a button that sends it.
pub(crate) async fn show<S: Site>(Path(id): Path<String>, request: SignedInRequest<S>) -> Response {
    let taken = match TicketId::parse(&id) {
        Ok(id) => request.context().take_state(&id, "").await,
        Err(_) => Ok(None),
    };
    let state = match taken {
        Ok(state) => state,
        Err(_) => return request.context().error(ErrorKind::Unready),
    };
    let property = |wanted: &str| {
        let mut properties = state.iter().flat_map(|state| &state.properties);
        let found = properties.find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.as_str())
    };
    let place = state.as_ref();
    let place = place.and_then(|state| state.subject.strip_prefix(S::ENTRY.path));
    let is_theirs = property(PERSON) == Some(&digest(request.session.tgt.principal.name.as_str()));
    let body = property(BODY).filter(|_| is_theirs && place.is_some());
    let body = body.unwrap_or_default();
    let form = Form::parse(body.as_bytes()).unwrap_or_default();
    let fields = form.iter().filter(|(name, _)| *name != proof::FIELD);
    let fields: Vec<_> = fields
        .map(|(name, value)| context! { name, value })
        .collect();
    let what = form.one("what").ok().flatten();
    request.page("continue.html", context! { place, fields, what })
}
