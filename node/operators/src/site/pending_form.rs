//! Preserves a form while its sender reauthenticates.
//!
//! The form is stored as a transient ticket, so any node can show it afterwards. It is not applied
//! until the user confirms it, because logging in does not imply consent to this particular change.

use std::time::Duration;

use axum::extract::Path;
use axum::response::Response;
use castor_proto::ticket::{TicketId, Tst};
use castor_sso::sign_in::pending::take_state;
use minijinja::context;

use super::sign_in::{LoginRequirement, PagePath};
use super::signed_in_request::{SignedInRequest, UncheckedRequest};
use super::site_cookie::hash_user_name;
use super::{Site, csrf};
use castor_cluster::tickets::TicketError;
use castor_web::form::Form;
use castor_web::pages::ErrorPageKind;

pub(crate) const ROUTE: &str = "/continue/{id}";
pub(crate) const PATH_PREFIX: &str = "/continue";
/// The same as the default lifetime of the login form.
const LIFETIME: Duration = Duration::from_secs(3_600);
const BODY_PROPERTY: &str = "form";
const USER_PROPERTY: &str = "person";

/// A submitted form that awaits reauthentication.
pub(super) struct PendingForm<'a> {
    /// The path to which it was posted.
    pub(super) path: &'a str,
    /// Identifies the sender, so that no other user can see the input.
    pub(super) user_digest: &'a str,
    /// The encoded request body.
    pub(super) body: &'a [u8],
}

impl<S: Site> UncheckedRequest<'_, S> {
    /// Stores the form and redirects to the login page, which returns to the confirmation page.
    pub(super) async fn save_form_and_login(
        &self,
        form: &PendingForm<'_>,
        requirement: LoginRequirement,
    ) -> Response {
        let body = String::from_utf8_lossy(form.body).into_owned();
        let state = Tst {
            subject: format!("{}{}", S::ENTRY.path, form.path),
            properties: vec![
                (USER_PROPERTY.to_owned(), form.user_digest.to_owned()),
                (BODY_PROPERTY.to_owned(), body),
            ],
        };
        match self.context.sso.replica.store_state(state, LIFETIME).await {
            Ok(id) => {
                let path = ROUTE.replace("{id}", id.as_str());
                self.redirect_to_login(&PagePath::new(&path), requirement)
            }
            Err(TicketError::TooLarge) => self.too_large(),
            Err(_) => self.context.error(ErrorPageKind::NotReady),
        }
    }
}

/// Shows a stored form, with a button that submits it again.
pub(crate) async fn show<S: Site>(Path(id): Path<String>, request: SignedInRequest<S>) -> Response {
    let result = match TicketId::parse(&id) {
        Ok(id) => take_state(&request.context(), &id, "").await,
        Err(_) => Ok(None),
    };
    let state = match result {
        Ok(state) => state,
        Err(_) => return request.context().error(ErrorPageKind::NotReady),
    };
    let property = |key: &str| {
        let mut properties = state.iter().flat_map(|state| &state.properties);
        let entry = properties.find(|(name, _)| name == key);
        entry.map(|(_, value)| value.as_str())
    };
    let place = state.as_ref();
    let place = place.and_then(|state| state.subject.strip_prefix(S::ENTRY.path));
    let is_owner = property(USER_PROPERTY)
        == Some(&hash_user_name(request.session.tgt.principal.name.as_str()));
    let body = property(BODY_PROPERTY).filter(|_| is_owner && place.is_some());
    let body = body.unwrap_or_default();
    let form = Form::parse(body.as_bytes()).unwrap_or_default();
    let fields = form.iter().filter(|(name, _)| *name != csrf::FIELD);
    let fields: Vec<_> = fields
        .map(|(name, value)| context! { name, value })
        .collect();
    let what = form.single("what").ok().flatten();
    request.render("continue.html", context! { place, fields, what })
}
