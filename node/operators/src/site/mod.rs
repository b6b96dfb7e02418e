//! What Castor's own sites share: the console for operators, and everybody's account.
//!
//! | file | subject |
//! |---|---|
//! | [`signed_in_request`] | lets a request in: every handler starts with it |
//! | [`sign_in`] | signs in through Castor itself, and keeps that in a cookie ([`site_cookie`]) |
//! | [`csrf`] | proves that a form is the site's own |
//! | [`pending_form`] | keeps a form while its sender signs in again |
//! | [`render`], [`text`] | layout, texts, dates |
//!
//! Pages work without a script. No node keeps anything between two requests, so any node can answer the next one.

mod csrf;
pub(crate) mod pending_form;
pub(crate) mod render;
mod sign_in;
pub(crate) mod signed_in_request;
mod site_cookie;
pub(crate) mod text;

use std::sync::Arc;

use axum::response::Response;
use minijinja::Value;

use castor_cluster::tickets::Session;
use castor_ops::server::Peer;
use castor_sso::sign_in::Sso;
use castor_sso::sign_in::sites::BuiltInSite;
use render::SiteRenderer;
use signed_in_request::{SignedInRequest, UncheckedRequest};

pub(crate) use sign_in::LoginRequirement;

/// A site: who may use it, and how it looks.
pub(crate) trait Site: Clone + Send + Sync + Sized + 'static {
    /// What a person may do here.
    type Role: Copy + Send + Sync;

    /// How the login page knows it.
    const ENTRY: BuiltInSite;
    /// The cookie of somebody who has signed in.
    const COOKIE: &'static str;
    /// Whether people sign in again after they were away for a while.
    const HAS_IDLE_TIMEOUT: bool;

    /// Signs people in.
    fn sso(&self) -> &Arc<Sso>;

    /// Its templates and texts.
    fn renderer(&self) -> &SiteRenderer;

    /// Whether a client may ask at all. The refusal is the answer.
    fn check_access(
        request: &UncheckedRequest<'_, Self>,
        peer: Option<&Peer>,
    ) -> Result<(), Box<Response>>;

    /// What a signed-in person may do who asks for this place. The refusal is the answer.
    fn authorize(
        request: &UncheckedRequest<'_, Self>,
        session: &Session,
        path: &str,
    ) -> Result<Self::Role, Box<Response>>;

    /// Whether somebody may make a change now; otherwise what they have to show first. The refusal is the answer.
    fn authorize_change(
        request: &UncheckedRequest<'_, Self>,
        change: &VerifiedForm<'_>,
        role: Self::Role,
    ) -> Result<Option<LoginRequirement>, Box<Response>>;

    /// What the frame of its pages shows besides the person.
    fn layout_context(request: &SignedInRequest<Self>) -> Value;

    /// The whole path of a place within it.
    fn full_path(&self, path: &str) -> String {
        format!("{}{}{path}", self.sso().prefix(), Self::ENTRY.path)
    }
}

/// A change that somebody wants to make.
pub(crate) struct VerifiedForm<'a> {
    /// Who.
    pub(crate) session: &'a Session,
    /// The place that the form was sent to.
    pub(crate) path: &'a str,
}
