//! The applications' pages, from the templates in `node/demo/app`.
//!
//! Promises: every value is escaped. Does not: fetch anything.

use axum::response::{Html, IntoResponse, Response};
use http::StatusCode;
use minijinja::{Environment, context};

use super::client::SignInFailure;
use super::oidc::Member;
use super::saml::Person;
use super::sessions::SignedInPerson;
use super::{Identity, Link};

fn to(value: &impl serde::Serialize) -> minijinja::Value {
    minijinja::value::Serde(value).into()
}

/// The templates, parsed once.
pub(super) struct Pages(Environment<'static>);

impl Pages {
    /// Parses the templates.
    ///
    /// # Errors
    /// When a built-in template is wrong, which the tests rule out.
    pub(super) fn new() -> anyhow::Result<Self> {
        let mut environment = Environment::new();
        for (name, text) in [
            ("base.html", include_str!("../../app/base.html")),
            ("home.html", include_str!("../../app/home.html")),
            ("laboratory.html", include_str!("../../app/laboratory.html")),
            (
                "observatory.html",
                include_str!("../../app/observatory.html"),
            ),
            ("secret.html", include_str!("../../app/secret.html")),
            ("problem.html", include_str!("../../app/problem.html")),
        ] {
            environment.add_template(name, text)?;
        }
        Ok(Self(environment))
    }

    /// The page of somebody who is signed in.
    pub(super) fn home(&self, app: &Identity, others: &[Link], visit: &SignedInPerson) -> Response {
        let greeting = greeting(&visit.attributes, &visit.user);
        self.render(
            StatusCode::OK,
            "home.html",
            context! { app => to(app), others => to(&others), visit => to(visit), greeting },
        )
    }

    /// The page of somebody who has shown a second factor.
    pub(super) fn secret(&self, app: &Identity, visit: &SignedInPerson) -> Response {
        let greeting = greeting(&visit.attributes, &visit.user);
        self.render(
            StatusCode::OK,
            "secret.html",
            context! { app => to(app), greeting },
        )
    }

    /// The page of somebody who is signed in by SAML.
    pub(super) fn person(&self, app: &Identity, others: &[Link], person: &Person) -> Response {
        let greeting = greeting(&person.attributes, &person.user);
        self.render(
            StatusCode::OK,
            "laboratory.html",
            context! { app => to(app), others => to(&others), person => to(person), greeting },
        )
    }

    /// The page of somebody who is signed in by OpenID Connect.
    pub(super) fn member(&self, app: &Identity, others: &[Link], member: &Member) -> Response {
        self.render(
            StatusCode::OK,
            "observatory.html",
            context! { app => to(app), others => to(&others), member => to(member) },
        )
    }

    /// The page after signing out by SAML or OpenID Connect.
    pub(super) fn signed_out(&self, app: &Identity, others: &[Link], is_all: bool) -> Response {
        let text = if is_all {
            "Castor has ended your session and is notifying the other applications."
        } else {
            "Some Castor nodes have not received the logout yet. Close the browser to be sure."
        };
        self.render(
            StatusCode::OK,
            "problem.html",
            context! { app => to(app), others => to(&others), heading => "You are signed out", text },
        )
    }

    /// The page of somebody who is not let in.
    pub(super) fn problem(
        &self,
        app: &Identity,
        others: &[Link],
        refused: &SignInFailure,
    ) -> Response {
        let (status, heading, text) = match refused {
            SignInFailure::Code(code) => (
                StatusCode::FORBIDDEN,
                "This ticket is not valid",
                format!(
                    "Castor refused it ({code}). A ticket is valid once, for ten seconds. \
                     Reloading the page sends a used ticket."
                ),
            ),
            SignInFailure::Message(why) => (
                StatusCode::FORBIDDEN,
                "This response is not valid",
                format!("The application refused it: {why}."),
            ),
            SignInFailure::NoAnswer(why) => (
                StatusCode::BAD_GATEWAY,
                "Castor is not available",
                format!("There was no usable response: {why}."),
            ),
        };
        self.render(
            status,
            "problem.html",
            context! { app => to(app), others => to(&others), heading, text },
        )
    }

    fn render(&self, status: StatusCode, name: &str, values: minijinja::Value) -> Response {
        match self
            .0
            .get_template(name)
            .and_then(|template| template.render(values))
        {
            Ok(page) => (status, Html(page)).into_response(),
            Err(error) => {
                tracing::error!(%error, page = name, "cannot render a demo page");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}

/// What a person is called: by name if Castor releases it.
fn greeting<'a>(attributes: &'a [(String, Vec<String>)], user: &'a str) -> &'a str {
    let name = attributes.iter().find(|(name, _)| name == "displayName");
    name.and_then(|(_, values)| values.first())
        .map_or(user, String::as_str)
}
