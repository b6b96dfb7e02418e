//! One simulated person: a browser with cookies that signs in and requests service tickets, and the
//! application that validates them.
//!
//! Promises: behaves like a browser and a CAS client, so that the server cannot tell the
//! difference. Does not: judge; it returns every answer as it understood it.

use std::fmt;
use std::sync::Arc;

use http::{HeaderName, HeaderValue, Method, Uri, header};

use crate::cas::{self, TicketAnswer, form, validation, validation::Validation};
use crate::history::{History, Op, Out, Pending};
use crate::http::cookies::Jar;
use crate::http::{Answer, CallError, HttpRequest, Lease};
use crate::impact::{Exchange, Reply};
use crate::lab::Lab;

/// The answer to an attempt to sign in.
#[derive(Debug)]
pub enum SignIn {
    /// Acknowledged: the session cookie is there.
    Done,
    /// Wrong user name or password: 401, or the login form again, as from older servers.
    WrongPassword,
    /// 423 or 429: the server does not check passwords for a while.
    Throttled {
        /// The status.
        status: u16,
        /// The number of seconds, if the answer contains it.
        seconds: Option<u64>,
    },
    /// No login form that can be sent.
    NoForm(String),
    /// 5xx: the server cannot answer now.
    Unavailable(u16),
    /// Anything else that answered.
    Odd(String),
    /// No answer.
    Failed(CallError),
}

impl SignIn {
    /// The answer, and what to do about it.
    pub fn advice(&self) -> String {
        format!("{self}. {}", self.remedy())
    }

    /// What to do about it, without the final full stop; empty after success.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Done => "",
            Self::WrongPassword => {
                "The accounts and their passwords must exist at the server: create them there, or name others with \
                 --accounts or in the cluster's file"
            }
            Self::Throttled { .. } => {
                "The server throttles logins after wrong passwords: disable that for a load test, \
                 in Castor with authn.throttle.enabled = false, and check whether a proxy has a \
                 rate limit, too"
            }
            Self::NoForm(_) => {
                "Check that this is the URL of a CAS server. It ends with the context path, often /cas"
            }
            Self::Unavailable(_) => {
                "The server's log says why. A server that is starting or stopping answers like this for a while"
            }
            Self::Odd(_) => {
                "Log in with a browser: the server may ask for more than a password, such as a second factor"
            }
            Self::Failed(CallError::Connect(what)) if what.starts_with("TLS") => {
                "The certificate is not trusted or is for another name: give its CA with --ca \
                 FILE, or as ca_file in the cluster file"
            }
            Self::Failed(_) => {
                "Check that the server is running and can be reached from here. A slow server needs a longer --timeout"
            }
        }
    }
}

impl fmt::Display for SignIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("it was acknowledged"),
            Self::WrongPassword => {
                f.write_str("the server says that the user name or the password is wrong")
            }
            Self::Throttled { status, seconds } => {
                write!(f, "the server says {status}: no logins for now")?;
                match seconds {
                    Some(seconds) => write!(f, ", again in {seconds} s"),
                    None => Ok(()),
                }
            }
            Self::Unavailable(status) => write!(f, "the server says {status}: it cannot serve now"),
            Self::NoForm(what) | Self::Odd(what) => f.write_str(what),
            Self::Failed(error) => write!(f, "{error}"),
        }
    }
}

/// The answer to an attempt to sign out.
#[derive(Debug)]
pub enum SignOut {
    /// Acknowledged.
    Done,
    /// 5xx: the server cannot answer now.
    Unavailable(u16),
    /// Anything else that answered.
    Odd(String),
    /// No answer.
    Failed(CallError),
}

/// The browser of one person at one CAS server, through any of its URLs.
#[derive(Clone)]
pub struct Person {
    lab: Lab,
    jar: Jar,
    last_exchange: Exchange,
    /// Name of the session in the history.
    pub session: String,
}

impl Person {
    /// A person without cookies.
    pub fn new(lab: &Lab) -> Self {
        Self {
            lab: lab.clone(),
            jar: Jar::default(),
            last_exchange: Exchange::begin(false),
            session: String::new(),
        }
    }

    /// Fetches the form at `base` and posts it with this name and password.
    pub async fn sign_in(&mut self, base: &str, username: &str, password: &str) -> SignIn {
        let user = || Op::Login {
            user: username.to_owned(),
        };
        let pending = self.lab.history.begin(base, user);
        let answer = self.try_sign_in(base, username, password).await;
        pending.end(|history| match &answer {
            SignIn::Done => {
                self.session = history.new_session();
                Out::Ok(self.session.clone())
            }
            SignIn::WrongPassword => Out::Fail("401".to_owned()),
            _ => Out::Unknown,
        });
        answer
    }

    async fn try_sign_in(&mut self, base: &str, username: &str, password: &str) -> SignIn {
        let page_url = format!("{base}/login");
        match self.send_form(&page_url, username, password).await {
            Ok(answer) => self.read_sign_in(&answer),
            Err(other) => other,
        }
    }

    /// Signs the cluster's user in at `base` for an application. The answer should redirect there with a ticket.
    ///
    /// # Errors
    /// What came instead of a form, or no answer.
    pub async fn sign_in_for(&mut self, base: &str, service: &str) -> Result<Answer, SignIn> {
        let cluster = Arc::clone(&self.lab.cluster);
        let page_url = cas::login_url(base, service);
        self.send_form(&page_url, &cluster.username, &cluster.password)
            .await
    }

    /// As [`Self::sign_in_for`], of a user who is asked for a one-time code as well.
    ///
    /// # Errors
    /// As there, and when no code was asked for.
    pub async fn sign_in_with_code(
        &mut self,
        base: &str,
        service: &str,
        code: impl FnOnce() -> String,
    ) -> Result<Answer, SignIn> {
        let page = self.sign_in_for(base, service).await?;
        let form = form::find_code(&page.text()).ok_or_else(|| {
            let status = page.status.as_u16();
            SignIn::Odd(format!("status {status} without a form for a code"))
        })?;
        let url = form::destination(&cas::login_url(base, service), &form.action);
        let mut fields = form.hidden;
        fields.push((form.code_field, code()));
        let call = HttpRequest::post_form(url.map_err(SignIn::NoForm)?, &fields);
        self.call(call).await.map_err(SignIn::Failed)
    }

    async fn send_form(
        &mut self,
        page_url: &str,
        username: &str,
        password: &str,
    ) -> Result<Answer, SignIn> {
        let page = self.call(HttpRequest::get(page_url)).await;
        let (form, url) = login_form(page_url, page)?;
        let mut fields = form.hidden;
        fields.push((form.username_field, username.to_owned()));
        fields.push((form.password_field, password.to_owned()));
        let call = HttpRequest::post_form(url, &fields);
        self.call(call).await.map_err(SignIn::Failed)
    }

    fn read_sign_in(&self, answer: &Answer) -> SignIn {
        match answer.status.as_u16() {
            200 | 301..=303 if self.has_session_cookie() => SignIn::Done,
            401 => SignIn::WrongPassword,
            200 if form::find(&answer.text()).is_some() => SignIn::WrongPassword,
            status @ (423 | 429) => throttled(status, answer),
            status @ 500..=599 => SignIn::Unavailable(status),
            status => SignIn::Odd(format!("status {status} without an SSO cookie")),
        }
    }

    /// Whether the browser has the SSO cookie.
    pub fn has_session_cookie(&self) -> bool {
        self.jar.has("TGC")
    }

    /// The last request of this browser, and its reply.
    pub fn last_exchange(&self) -> Exchange {
        self.last_exchange
    }

    /// The `Cookie` header that this browser sends to `path` over HTTPS or loopback.
    pub fn cookies(&self, path: &str) -> Option<HeaderValue> {
        self.jar.header(path, true)
    }

    /// Asks for a ticket for `service` at `base`.
    pub async fn ticket(&mut self, base: &str, service: &str) -> TicketAnswer {
        let pending = self.lab.history.begin(base, || Op::Issue {
            session: self.session.clone(),
            service: service.to_owned(),
        });
        let answer = self
            .call(HttpRequest::get(cas::login_url(base, service)))
            .await;
        let answer = cas::read_ticket_answer(answer, service);
        pending.end(|history| issued(history, &answer));
        answer
    }

    /// Signs out at `base` and keeps the cookie, as an attacker with a copy would.
    pub async fn sign_out(&self, base: &str) -> SignOut {
        let pending = self.lab.history.begin(base, || Op::Logout {
            session: self.session.clone(),
        });
        let answer = match self
            .clone()
            .call(HttpRequest::get(format!("{base}/logout")))
            .await
        {
            Ok(answer) => match answer.status.as_u16() {
                200 | 301..=303 => SignOut::Done,
                status @ 500..=599 => SignOut::Unavailable(status),
                status => SignOut::Odd(format!("status {status}")),
            },
            Err(error) => SignOut::Failed(error),
        };
        pending.end(|_| match &answer {
            SignOut::Done => Out::Ok(String::new()),
            _ => Out::Unknown,
        });
        answer
    }

    /// Sends `call` with the cookies of this browser, and keeps those that come back.
    pub(crate) async fn call(&mut self, mut call: HttpRequest) -> Result<Answer, CallError> {
        let url: Uri = call
            .url
            .parse()
            .map_err(|error| CallError::Url(format!("{}: {error}", call.url)))?;
        let trusted = url.scheme_str() == Some("https") || is_loopback(url.host());
        if let Some(cookies) = self.jar.header(url.path(), trusted) {
            call.headers.insert(header::COOKIE, cookies);
        }
        self.last_exchange = Exchange::begin(call.method == Method::POST);
        let answer = self.lab.client.call(call).await?;
        self.last_exchange.reply = Reply::of(&answer);
        self.jar.store(&answer.headers, url.path());
        Ok(answer)
    }
}

/// The form of a login page and its target, or what is there instead.
pub(crate) fn login_form(
    page_url: &str,
    page: Result<Answer, CallError>,
) -> Result<(form::LoginForm, String), SignIn> {
    let page = page.map_err(SignIn::Failed)?;
    match page.status.as_u16() {
        200 => {}
        status @ (423 | 429) => return Err(throttled(status, &page)),
        status @ 500..=599 => return Err(SignIn::Unavailable(status)),
        status => {
            let what = format!("the server says {status} instead of the login form");
            return Err(SignIn::NoForm(what));
        }
    }
    let form = form::find(&page.text()).ok_or_else(|| {
        SignIn::NoForm("the page has no form with a name and a password".to_owned())
    })?;
    let url = form::destination(page_url, &form.action).map_err(SignIn::NoForm)?;
    Ok((form, url))
}

/// An answer with status 423 or 429.
pub(crate) fn throttled(status: u16, answer: &Answer) -> SignIn {
    let seconds = answer.headers.get(header::RETRY_AFTER);
    let seconds = seconds.and_then(|value| value.to_str().ok()?.trim().parse().ok());
    SignIn::Throttled { status, seconds }
}

fn is_loopback(host: Option<&str>) -> bool {
    let host = host
        .unwrap_or_default()
        .trim_start_matches('[')
        .trim_end_matches(']');
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.is_loopback())
}

/// Validates `ticket` at `base`, as an application does.
pub async fn validate(lab: &Lab, base: &str, service: &str, ticket: &str) -> Validation {
    validate_by("serviceValidate", lab, [base, service, ticket]).await
}

/// As [`validate`], at another endpoint of the same server.
pub async fn validate_by(
    endpoint: &str,
    lab: &Lab,
    [base, service, ticket]: [&str; 3],
) -> Validation {
    let endpoint = format!("{base}/{endpoint}");
    let call = HttpRequest::get(cas::validate_at(&endpoint, service, ticket));
    noted(lab, [base, service, ticket], lab.client.call(call)).await
}

/// Validates `ticket` at `base` on a connection leased before, with an additional header.
pub async fn validate_on(
    lab: &Lab,
    lease: Lease,
    [base, service, ticket]: [&str; 3],
    extra: Option<(HeaderName, HeaderValue)>,
) -> Validation {
    let mut call = HttpRequest::get(cas::validate_url(base, service, ticket));
    call.headers.extend(extra);
    noted(lab, [base, service, ticket], lab.client.send(lease, call)).await
}

/// Records a validation in the history, from before it is sent.
async fn noted(
    lab: &Lab,
    [base, service, ticket]: [&str; 3],
    asked: impl Future<Output = Result<Answer, CallError>>,
) -> Validation {
    let pending = begin(&lab.history, base, service, ticket);
    let answer = validation::read(asked.await);
    pending.end_with(|history| outcome(history, &answer));
    answer
}

/// A ticket request in a history.
pub(crate) fn issued(history: &History, answer: &TicketAnswer) -> Out {
    match answer {
        TicketAnswer::Ticket(ticket) => Out::Ok(history.ticket(ticket)),
        TicketAnswer::Form => Out::Fail("form".to_owned()),
        _ => Out::Unknown,
    }
}

/// A validation begins in a history.
pub(crate) fn begin(history: &History, base: &str, service: &str, ticket: &str) -> Pending {
    history.begin(base, || Op::Validate {
        ticket: history.ticket(ticket),
        service: service.to_owned(),
    })
}

/// A validation in a history.
pub(crate) fn outcome(history: &History, answer: &Validation) -> (Out, Option<String>) {
    match answer {
        Validation::Success { user, attributes } => {
            (Out::Ok(user.clone()), history.attributes(attributes))
        }
        Validation::Refused { code } => (Out::Fail(code.clone()), None),
        _ => (Out::Unknown, None),
    }
}
