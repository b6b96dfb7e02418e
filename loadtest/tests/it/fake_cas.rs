//! A small CAS server over real sockets that has defects on request.
//!
//! Promises: without defects it keeps every rule that the judge checks; several servers with one state
//! folder behave like one cluster, even as separate processes. Does not: replicate; the folder is
//! its shared memory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Form, State};
use axum::response::{IntoResponse, Response};
use castor_loadtest::http::{Client, HttpRequest};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

pub const USER: &str = "casuser";
pub const PASSWORD: &str = "right";
pub const LOCKED: &str = "locked";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Defect {
    /// Checks and consumes a ticket in two steps, without coordination.
    ValidatesTwice,
    /// Every fifth validation returns another person.
    WrongUser,
    /// Every fifth validation of a valid ticket is refused.
    RefusesLiveTickets,
    /// Every seventh ticket request gets the login form.
    LosesSessions,
    /// Issues the same ticket again and again.
    IssuesTwice,
    /// A failure without a text.
    SilentFailure,
    /// Success elements without the CAS namespace.
    NoNamespace,
    /// The front door accepts a request id that the client made up.
    BelievesClients,
    /// Knows nothing from before its own start.
    ForgetsOnRestart,
    /// 503 to every fifth validation.
    Unavailable,
    /// 503 to every validation.
    NeverValidates,
    /// Accepts a ticket of one service for another.
    WrongService,
    /// Every fifth validation returns other attributes.
    WrongAttributes,
    /// Tickets work for ever.
    TicketsNeverDie,
    /// Every third session is gone after its first ticket.
    ForgetsSessions,
    /// A session is known only some time after the sign-in.
    SlowToSee,
    /// A signed-out session is refused once, and then works again.
    Resurrects,
    /// Acknowledges a sign-out without doing it.
    IgnoresLogout,
    /// 500 to everything.
    Broken,
    /// 500 to everything after a hundred requests.
    BreaksLater,
    /// A login page without a form.
    NoForm,
    /// Knows only applications whose URL ends with `refused`.
    NoServices,
    /// Refuses nothing.
    RefusesNobody,
    /// No defect: has no REST protocol.
    NoRest,
    /// Every password is right.
    AcceptsAnything,
    /// The form is sent to another server.
    PostsElsewhere,
    /// Validations are never answered.
    Hangs,
    /// A validation takes at least [`SLOW`].
    SlowValidations,
    /// No defect: wrong passwords are answered with 200 and the form, as older servers do.
    RefusesWithForm,
    /// No defect: a sign-in is answered with 303 and no page.
    RedirectsSignIns,
    /// No defect: [`LOCKED`] has used too many wrong passwords.
    Throttles,
    /// 500 to every sign-in.
    BreaksSignIns,
    /// Sign-ins are never answered.
    HangsSignIns,
    /// No defect: a password alone is not enough to sign in.
    AsksForMore,
}

/// Validity of a ticket here.
pub const TICKET_LIFE: Duration = Duration::from_secs(60);
/// A short validity, for tests that wait until a ticket has expired.
pub const SHORT_LIFE: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_millis(150);

/// The settings of a server; the nodes of fault tests read them from their configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Settings {
    pub tag: String,
    pub address: SocketAddr,
    pub state: PathBuf,
    pub defects: Vec<Defect>,
    /// Whether the header with the request id is used.
    pub trusts_proxy: bool,
    /// `/ready` is 200 only while these servers answer.
    pub ready_needs: Vec<String>,
    /// Validity of a ticket.
    pub ticket_life: Duration,
}

/// A field of a form, or of the query of a page.
type Fields = BTreeMap<String, String>;

pub struct FakeCas {
    settings: Settings,
    counter: AtomicU64,
    /// Reads the metrics.
    looks: AtomicU64,
    client: Client,
}

/// Binds a port and serves for as long as the runtime lives; returns the address.
pub async fn start(mut settings: Settings) -> SocketAddr {
    for folder in ["sessions", "ended", "tickets", "used"] {
        std::fs::create_dir_all(settings.state.join(folder)).unwrap();
    }
    std::fs::write(settings.state.join(format!("started-{}", settings.tag)), "").unwrap();
    let listener = TcpListener::bind(settings.address).await.unwrap();
    settings.address = listener.local_addr().unwrap();
    let address = settings.address;
    let server = Arc::new(FakeCas {
        settings,
        counter: AtomicU64::new(0),
        looks: AtomicU64::new(0),
        client: Client::new(None, Duration::from_millis(300)).unwrap(),
    });
    let pages = axum::Router::new().fallback(FakeCas::answer);
    let pages = pages.with_state(server);
    tokio::spawn(async { axum::serve(listener, pages).await });
    address
}

fn page(status: StatusCode, body: impl IntoResponse) -> Response {
    (status, body).into_response()
}

fn session_of(headers: &HeaderMap) -> Option<&str> {
    let cookie = headers.get(header::COOKIE)?.to_str().ok()?;
    cookie.strip_prefix("TGC=")
}

fn is(fields: &Fields, name: &str, value: &str) -> bool {
    fields.get(name).is_some_and(|got| got == value)
}

impl FakeCas {
    fn has(&self, defect: Defect) -> bool {
        self.settings.defects.contains(&defect)
    }

    fn every(&self, nth: u64) -> bool {
        self.counter
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(nth)
    }

    async fn answer(
        State(this): State<Arc<Self>>,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        Form(fields): Form<Fields>,
    ) -> Response {
        let late =
            this.has(Defect::BreaksLater) && this.counter.fetch_add(1, Ordering::Relaxed) > 100;
        if late || this.has(Defect::Broken) {
            return page(StatusCode::INTERNAL_SERVER_ERROR, "");
        }
        match (method, uri.path()) {
            (Method::GET, "/ready") => this.ready().await,
            (Method::GET, "/metrics") => page(StatusCode::OK, this.metrics()),
            (Method::GET, "/cas/login") => this.requestor(&fields, &headers),
            (Method::POST, "/cas/login") => {
                if this.has(Defect::HangsSignIns) {
                    std::future::pending::<()>().await;
                }
                this.acceptor(&fields)
            }
            (Method::POST, "/cas/v1/users") if !this.has(Defect::NoRest) => {
                match is(&fields, "username", USER) && is(&fields, "password", PASSWORD) {
                    true => page(StatusCode::OK, "{}"),
                    false => page(StatusCode::UNAUTHORIZED, ""),
                }
            }
            (Method::GET, "/cas/logout") => this.logout(&headers),
            (Method::GET, "/cas/serviceValidate" | "/cas/p3/serviceValidate") => {
                if this.has(Defect::Hangs) {
                    std::future::pending::<()>().await;
                }
                if this.has(Defect::SlowValidations) {
                    castor_loadtest::clock::pause(SLOW).await;
                }
                this.validate(&fields, &headers)
            }
            _ => page(StatusCode::NOT_FOUND, ""),
        }
    }

    /// Each reading adds four seconds of CPU time, a quarter of them for hashes.
    fn metrics(&self) -> String {
        let looks = self.looks.fetch_add(1, Ordering::Relaxed);
        format!(
            "castor_replication_lag_seconds{{peer=\"other\"}} 0.25\nprocess_cpu_seconds_total {}\n\
             castor_authn_hash_cpu_seconds_total {looks}\n",
            looks * 4
        )
    }

    async fn ready(&self) -> Response {
        for url in &self.settings.ready_needs {
            if self.client.call(HttpRequest::get(url)).await.is_err() {
                return page(StatusCode::SERVICE_UNAVAILABLE, "peer gone");
            }
        }
        page(StatusCode::OK, "ready")
    }

    fn form(&self) -> Response {
        let action = if self.has(Defect::PostsElsewhere) {
            "http://127.0.0.1:9/cas/login"
        } else {
            "login"
        };
        page(
            StatusCode::OK,
            format!(
                "<form method=post id=fm1 action='{action}'><input value='e&#49;s1' type=hidden \
                 name=execution><input name='username'><input type=password name='password'>\
                 <input name='_eventId' value='submit' type='hidden'/></form>"
            ),
        )
    }

    fn requestor(&self, query: &Fields, headers: &HeaderMap) -> Response {
        let session = session_of(headers);
        let known = session.is_some_and(|session| self.knows(session));
        let lost = self.has(Defect::LosesSessions) && known && self.every(7);
        if self.has(Defect::NoForm) {
            return page(
                StatusCode::OK,
                "<h1>Welcome</h1><form><input name=q></form>",
            );
        }
        if self.has(Defect::NoServices)
            && query
                .get("service")
                .is_some_and(|service| !service.ends_with("refused"))
        {
            return page(StatusCode::FORBIDDEN, "no such application");
        }
        let (Some(service), true, false) = (query.get("service"), known, lost) else {
            return self.form();
        };
        if service.ends_with("refused") && !self.has(Defect::RefusesNobody) {
            return page(StatusCode::FORBIDDEN, "not for you");
        }
        let sequence = self.counter.fetch_add(1, Ordering::Relaxed);
        let sequence = if self.has(Defect::IssuesTwice) {
            0
        } else {
            sequence
        };
        let process = std::process::id();
        let tag = &self.settings.tag;
        let ticket = format!(
            "ST-{sequence}-p{process}x{}-{tag}",
            self.settings.address.port()
        );
        let state = &self.settings.state;
        std::fs::write(state.join("tickets").join(&ticket), service).unwrap();
        let _ = std::fs::remove_file(state.join("used").join(&ticket));
        let separator = if service.contains('?') { '&' } else { '?' };
        let location = format!("{service}{separator}ticket={ticket}");
        page(StatusCode::FOUND, [(header::LOCATION, location)])
    }

    fn logout(&self, headers: &HeaderMap) -> Response {
        if let Some(session) = session_of(headers).filter(|_| !self.has(Defect::IgnoresLogout)) {
            std::fs::write(self.settings.state.join("ended").join(session), "").unwrap();
        }
        page(StatusCode::OK, "signed out")
    }

    fn knows(&self, session: &str) -> bool {
        let ended = self.settings.state.join("ended").join(session);
        if ended.exists() {
            if self.has(Defect::Resurrects) {
                let _ = std::fs::remove_file(ended);
            }
            return false;
        }
        let made = |path: PathBuf| {
            std::fs::metadata(path)
                .and_then(|data| data.modified())
                .ok()
        };
        let state = &self.settings.state;
        let Some(signed_in) = made(state.join("sessions").join(session)) else {
            return false;
        };
        if self.has(Defect::SlowToSee) && signed_in.elapsed().unwrap_or_default() < SLOW {
            return false;
        }
        if self.has(Defect::ForgetsSessions) && self.every(3) {
            std::fs::remove_file(state.join("sessions").join(session)).unwrap();
        }
        let started = made(state.join(format!("started-{}", self.settings.tag)));
        !self.has(Defect::ForgetsOnRestart) || started.is_some_and(|started| started < signed_in)
    }

    fn acceptor(&self, fields: &Fields) -> Response {
        let is = |name, value| is(fields, name, value);
        if !is("execution", "e1s1") || !is("_eventId", "submit") {
            return self.form();
        }
        if self.has(Defect::BreaksSignIns) {
            return page(StatusCode::INTERNAL_SERVER_ERROR, "");
        }
        if self.has(Defect::AsksForMore) {
            return page(StatusCode::OK, "<form><input name=code></form>");
        }
        if self.has(Defect::Throttles) && is("username", LOCKED) {
            let later = [(header::RETRY_AFTER, "30")];
            return page(StatusCode::LOCKED, (later, "later"));
        }
        let right = is("username", USER) && is("password", PASSWORD);
        if !right && !self.has(Defect::AcceptsAnything) {
            let mut answer = self.form();
            if !self.has(Defect::RefusesWithForm) {
                *answer.status_mut() = StatusCode::UNAUTHORIZED;
            }
            return answer;
        }
        let session = format!(
            "TGT-{}-{}-{}",
            self.counter.fetch_add(1, Ordering::Relaxed),
            std::process::id(),
            self.settings.address.port()
        );
        std::fs::write(self.settings.state.join("sessions").join(&session), USER).unwrap();
        let status = match self.has(Defect::RedirectsSignIns) {
            true => StatusCode::SEE_OTHER,
            false => StatusCode::OK,
        };
        let cookie = format!("TGC={session}; Path=/cas; Secure; HttpOnly");
        page(status, ([(header::SET_COOKIE, cookie)], "signed in"))
    }

    fn validate(&self, query: &Fields, headers: &HeaderMap) -> Response {
        if self.has(Defect::NeverValidates) || (self.has(Defect::Unavailable) && self.every(5)) {
            return page(StatusCode::SERVICE_UNAVAILABLE, "");
        }
        let empty = String::new();
        let ticket = query.get("ticket").unwrap_or(&empty);
        let service = query.get("service").unwrap_or(&empty);
        let believed = self.settings.trusts_proxy || self.has(Defect::BelievesClients);
        let claim = headers
            .get("castor-request-id")
            .filter(|_| believed)
            .and_then(|value| value.to_str().ok());
        if !self.consume(ticket, service, claim)
            || (self.has(Defect::RefusesLiveTickets) && self.every(5))
        {
            let text = if self.has(Defect::SilentFailure) {
                ""
            } else {
                "not recognized"
            };
            return xml(&format!(
                "<cas:authenticationFailure code=\"INVALID_TICKET\">{text}</cas:authenticationFailure>"
            ));
        }
        let user = if self.has(Defect::WrongUser) && self.every(5) {
            "mallory"
        } else {
            USER
        };
        let mail = if self.has(Defect::WrongAttributes) && self.every(5) {
            "m@example.org"
        } else {
            "c@example.org"
        };
        let success = xml(&format!(
            "<cas:authenticationSuccess><cas:user>{user}</cas:user><cas:attributes>\
             <cas:isFromNewLogin>{}</cas:isFromNewLogin><cas:mail>{mail}</cas:mail>\
             </cas:attributes></cas:authenticationSuccess>",
            self.every(2)
        ));
        if self.has(Defect::NoNamespace) {
            return page(
                StatusCode::OK,
                "<serviceResponse><authenticationSuccess><user>casuser</user>\
                 </authenticationSuccess></serviceResponse>",
            );
        }
        success
    }

    /// True once per ticket, and again for the claim that succeeded.
    fn consume(&self, ticket: &str, service: &str, claim: Option<&str>) -> bool {
        let live = self.settings.state.join("tickets").join(ticket);
        let other = |issued_for| issued_for != service && !self.has(Defect::WrongService);
        if std::fs::read_to_string(&live).is_ok_and(other) {
            return false;
        }
        let made = std::fs::metadata(&live).and_then(|data| data.modified());
        let age = made.map(|made| made.elapsed().unwrap_or_default());
        let is_alive = |age| age < self.settings.ticket_life || self.has(Defect::TicketsNeverDie);
        let alive = age.is_ok_and(is_alive);
        if self.has(Defect::ValidatesTwice) {
            return alive;
        }
        let used = self.settings.state.join("used").join(ticket);
        let mut winner = std::fs::File::options();
        match winner.write(true).create_new(true).open(&used) {
            Ok(mut file) if alive => {
                use std::io::Write as _;
                file.write_all(claim.unwrap_or_default().as_bytes())
                    .unwrap();
                true
            }
            Ok(_) => false,
            Err(_) => claim.is_some_and(|claim| self.was_won_by(&used, claim)),
        }
    }

    /// Waits briefly for the name of the successful claim, which is written after the file is
    /// created.
    fn was_won_by(&self, used: &std::path::Path, claim: &str) -> bool {
        (0..1000).any(|_| {
            std::thread::yield_now();
            std::fs::read_to_string(used).is_ok_and(|winner| winner == claim)
        })
    }
}

fn xml(inner: &str) -> Response {
    page(
        StatusCode::OK,
        format!(
            "<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>\n{inner}\n</cas:serviceResponse>\n"
        ),
    )
}
