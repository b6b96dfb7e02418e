//! Lets a request in. Every handler takes a [`SignedInRequest`], and gets one only if all of this is true:
//!
//! 1. The site is open to the client.
//! 2. Somebody has signed in who may use the site, and was not away for too long. Otherwise the browser goes to the sign-in and
//!    back.
//! 3. For a change: the form is the site's own, and the person may make the change and has signed in a short time ago.
//!    Otherwise they sign in again, and the form waits for them.

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse as _, Response};
use castor_proto::seal::aead::NONCE_BYTES;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, Method, StatusCode, header, request};
use minijinja::context;

use super::pass::{self, Pass};
use super::pending_form::PendingForm;
use super::sign_in::{Again, PagePath};
use super::{ProvenChange, Site, proof};
use crate::admin::Actor;
use castor_ops::server::Peer;
use castor_sso::gate::{self, SiteSession};
use castor_sso::sign_in::request::{ClientInfo, HttpRequest, RequestContext, set_cookie};
use castor_web::form::{self, Form};
use castor_web::headers;
use castor_web::multipart;
use castor_web::pages::ErrorKind;

/// A request that was let in.
pub(crate) struct SignedInRequest<S: Site> {
    pub(crate) site: S,
    /// The client.
    pub(crate) client: ClientInfo,
    /// The head of the request.
    pub(crate) head: request::Parts,
    /// The person.
    pub(crate) session: SiteSession,
    pub(crate) role: S::Role,
    /// The parsed query.
    pub(crate) query: Form,
    /// The form of a POST.
    pub(crate) form: Form,
    /// The cookie with a newer time, if it is due.
    pass: Option<HeaderValue>,
}

impl<S: Site> FromRequest<S> for SignedInRequest<S> {
    type Rejection = Response;

    async fn from_request(request: Request, site: &S) -> Result<Self, Response> {
        Self::of(request, site).await.map_err(|refusal| *refusal)
    }
}

impl<S: Site> SignedInRequest<S> {
    async fn of(request: Request, site: &S) -> Result<Self, Box<Response>> {
        let received = HttpRequest::from_request(request, site.sso()).await;
        let mut received = received.map_err(|status| Box::new(status.into_response()))?;
        let body = received.take_body();
        let request = UncheckedRequest {
            site,
            context: received.context(),
        };
        S::is_open(&request, received.head.extensions.get::<Peer>())?;
        let query = Form::parse(received.head.uri.query().unwrap_or_default().as_bytes());
        let query = query.map_err(|_| Box::new(request.context.error(ErrorKind::Request)))?;
        let place = request.place(&received);
        let entered = match received.head.method {
            Method::POST => request.change(&place, body).await?,
            _ => match query.one("ticket") {
                Ok(Some(ticket)) => {
                    return Err(Box::new(request.take_ticket(&place, ticket).await));
                }
                _ => request.look(&place).await?,
            },
        };
        let Entered {
            session,
            role,
            form,
            pass,
        } = entered;
        Ok(Self {
            site: site.clone(),
            client: received.client,
            head: received.head,
            session,
            role,
            query,
            form,
            pass,
        })
    }
}

impl<S: Site> SignedInRequest<S> {
    /// The request, for answers that are not pages of the site.
    pub(crate) fn context(&self) -> RequestContext<'_> {
        RequestContext {
            sso: self.site.sso(),
            client: &self.client,
            headers: &self.head.headers,
        }
    }

    /// The person, for the audit record.
    pub(crate) fn actor(&self) -> Actor {
        let name = &self.session.tgt.principal.name;
        Actor {
            name: name.to_string(),
            person: name.to_string(),
            client: self.client.client.address,
        }
    }

    /// A parameter of the query that may be missing. One that is repeated or malformed counts as missing, because it only
    /// selects what is shown.
    pub(crate) fn asked(&self, name: &'static str) -> Option<&str> {
        self.query.one(name).ok().flatten().map(str::trim)
    }

    /// Writes the time of this use into the cookie, if it is due.
    pub(crate) fn seen(&self, response: &mut Response) {
        set_cookie(response, self.pass.clone());
    }
}

/// What a [`SignedInRequest`] needs to know about the person.
struct Entered<S: Site> {
    session: SiteSession,
    role: S::Role,
    form: Form,
    pass: Option<HeaderValue>,
}

/// Who sent a request.
enum Sender {
    /// Somebody with a live session.
    Here(Box<SiteSession>),
    /// Nobody, until they sign in.
    Nobody(Again),
}

/// A request that is not let in yet.
pub(crate) struct UncheckedRequest<'a, S: Site> {
    pub(crate) site: &'a S,
    pub(crate) context: RequestContext<'a>,
}

impl<S: Site> UncheckedRequest<'_, S> {
    /// The page that says why somebody is not let in: the texts `refused_` and `why`.
    pub(crate) fn refuse(&self, why: &str, name: &str) -> Response {
        self.refuse_as(StatusCode::FORBIDDEN, why, name)
    }

    /// The page that says that a form is longer than this node takes, or than the cluster keeps while its sender signs in.
    pub(super) fn too_large(&self) -> Response {
        self.refuse_as(StatusCode::PAYLOAD_TOO_LARGE, "large", "")
    }

    fn refuse_as(&self, status: StatusCode, why: &str, name: &str) -> Response {
        let own = context! { why, name };
        let look = self.site.look();
        look.page::<S>(&self.context, status, "refused.html", own)
    }

    /// Sends the browser to another place of the site.
    pub(crate) fn send_to(&self, place: &str) -> Response {
        let mut response = Response::new(Body::empty());
        headers::of_any(response.headers_mut(), self.context.client.https);
        see_other(response, &self.site.at(place))
    }

    fn place(&self, received: &HttpRequest) -> PagePath {
        let whole = received.head.uri.path_and_query();
        let whole = whole.map_or("", |whole| whole.as_str());
        PagePath::new(whole.strip_prefix(&self.site.at("")).unwrap_or_default())
    }

    fn pass(&self) -> Option<Pass> {
        let pin = self.context.pin();
        let ring = self.context.sso.replica.keyring();
        Pass::read::<S>(self.context.headers, &ring, pin.as_deref())
    }

    /// The cookie for a session that is used now.
    pub(crate) fn new_pass(&self, session: &TicketId, user: &str) -> Option<HeaderValue> {
        let tickets = &self.context.sso.replica;
        let pass = Pass {
            session: session.clone(),
            person: pass::digest(user),
            seen: tickets.now(),
        };
        let nonce = self.context.sso.rng.bytes::<NONCE_BYTES>();
        pass.set::<S>(&tickets.keyring(), nonce, self.context.pin().as_deref())
    }

    async fn known(&self, pass: &Pass) -> Result<Sender, Box<Response>> {
        let tickets = &self.context.sso.replica;
        if S::ENDS_IDLE && pass.is_idle(tickets.now()) {
            return Ok(Sender::Nobody(Again::Password));
        }
        match gate::authorize_site(&self.context, &S::ENTRY, &pass.session).await {
            Ok(session) => Ok(Sender::Here(Box::new(session))),
            Err(denial) if denial.is_temporary() => {
                Err(Box::new(self.context.error(ErrorKind::Unready)))
            }
            Err(_) => Ok(Sender::Nobody(Again::Session)),
        }
    }

    /// Lets somebody in who only looks.
    async fn look(&self, place: &PagePath) -> Result<Entered<S>, Box<Response>> {
        let Some(pass) = self.pass() else {
            return Err(Box::new(self.send_to_sign_in(place, Again::Session)));
        };
        let session = match self.known(&pass).await? {
            Sender::Here(session) => session,
            Sender::Nobody(again) => return Err(Box::new(self.send_to_sign_in(place, again))),
        };
        self.enter(*session, &pass, place, Form::default())
    }

    /// Lets somebody in who changes something.
    async fn change(&self, place: &PagePath, body: Body) -> Result<Entered<S>, Box<Response>> {
        let limit = self.context.sso.config.load().http.max_body.0;
        let Some(body) = form::read_body(body, limit).await else {
            return Err(Box::new(self.too_large()));
        };
        let kind = self.context.headers.get(header::CONTENT_TYPE);
        let body = multipart::plain(kind.and_then(|kind| kind.to_str().ok()), body);
        let form =
            Form::parse(&body).map_err(|_| Box::new(self.context.error(ErrorKind::Request)))?;
        let ring = self.context.sso.replica.keyring();
        let token = form.one(proof::FIELD).ok().flatten().unwrap_or_default();
        let pass = self.pass().filter(|pass| {
            proof::is_from_here(&self.context)
                && proof::is_good::<S>(&ring, &pass.session.key(), place.path(), token)
        });
        let Some(pass) = pass else {
            return Err(Box::new(self.refuse("form", "")));
        };
        let again = match self.known(&pass).await? {
            Sender::Here(session) => {
                let entered = self.enter(*session, &pass, place, form)?;
                let change = ProvenChange {
                    session: &entered.session,
                    place: place.path(),
                };
                match S::may_change(self, &change, entered.role)? {
                    None => return Ok(entered),
                    Some(again) => again,
                }
            }
            Sender::Nobody(again) => again,
        };
        let waiting = PendingForm {
            place: place.path(),
            person: &pass.person,
            body: &body,
        };
        Err(Box::new(self.keep(&waiting, again).await))
    }

    fn enter(
        &self,
        session: SiteSession,
        pass: &Pass,
        place: &PagePath,
        form: Form,
    ) -> Result<Entered<S>, Box<Response>> {
        let role = S::role(self, &session, place.path())?;
        let is_stale = pass.is_stale(self.context.sso.replica.now());
        Ok(Entered {
            pass: is_stale
                .then(|| self.new_pass(&session.id, session.tgt.principal.name.as_str()))
                .flatten(),
            session,
            role,
            form,
        })
    }
}

/// A redirect after a form: the browser opens `target` with GET.
pub(crate) fn see_other(mut response: Response, target: &str) -> Response {
    *response.status_mut() = StatusCode::SEE_OTHER;
    if let Ok(target) = HeaderValue::try_from(target) {
        response.headers_mut().insert(header::LOCATION, target);
    }
    response
}
