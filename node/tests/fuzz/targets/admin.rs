//! Fuzzes operator requests (paths, queries, forms, JSON and bearer tokens) against a whole node.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use castor_cluster::documents::Documents;
use castor_cluster::snapshot::SessionSnapshots;
use castor_ops::lifecycle::Signals;
use castor_proto::ticket::{Payload, Principal, Tgt, TicketId};
use castor_proto::time::TicketTime;
use castor_replication::driver::memory::MemoryNet;
use castor_replication::driver::{Readiness, ReplicationHandle};
use castor_replication::engine::NewReusableTicket;
use castor_server::{Peer, PeerAddress};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tower::{Service, ServiceExt as _};

use super::common::{self, ClusterFiles, TOKEN};

const SESSIONS: usize = 4;
/// The node is replaced after this many sessions, because it keeps tombstones for hours.
const MAX_SESSIONS_PER_NODE: usize = 400;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

type ResponseFuture = Pin<Box<dyn Future<Output = (StatusCode, Bytes)>>>;
type RequestHandler = Box<dyn Fn(Request<Full<Bytes>>) -> ResponseFuture>;

/// A node with its admin socket and operations listener.
struct AdminFixture {
    runtime: Runtime,
    handle: ReplicationHandle,
    documents: Documents,
    /// The digest of the documents when the node became ready.
    initial_digest: u128,
    snapshots: SessionSnapshots,
    socket: RequestHandler,
    ops: RequestHandler,
    sessions: Vec<TicketId>,
    sessions_created: usize,
    _files: ClusterFiles,
}

thread_local! {
    static FIXTURE: RefCell<Option<AdminFixture>> = const { RefCell::new(None) };
}

/// The first byte selects the listener, a valid or invalid token, and a JSON or form body. It is
/// followed by a line with method and path, a line with an alternative `Authorization` value, and
/// the body.
pub fn admin(bytes: &[u8]) {
    let Some((&flags, rest)) = bytes.split_first() else {
        return;
    };
    let mut lines = rest.splitn(3, |byte| *byte == b'\n');
    let mut line = || lines.next().unwrap_or_default();
    let (head, bearer, body) = (line(), line(), line());
    let Some((method, target)) = std::str::from_utf8(head)
        .ok()
        .and_then(|h| h.split_once(' '))
    else {
        return;
    };
    let (via_socket, has_valid_token, is_json) = (flags & 1 == 0, flags & 2 == 0, flags & 4 != 0);
    let token = format!("Bearer {TOKEN}");
    let bearer = if has_valid_token {
        token.as_bytes()
    } else {
        bearer
    };
    let is_authorized = via_socket || bearer == token.as_bytes();
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(header::AUTHORIZATION, bearer)
        .header(header::CONTENT_TYPE, if is_json { JSON } else { FORM })
        .extension(peer(via_socket))
        .body(Full::new(Bytes::copy_from_slice(body)));
    let Ok(request) = request else {
        return;
    };
    FIXTURE.with_borrow_mut(|slot| {
        let fixture = slot.get_or_insert_with(AdminFixture::start);
        let kind = RequestKind::classify(&request);
        let handler = if via_socket {
            &fixture.socket
        } else {
            &fixture.ops
        };
        // An audit response may contain all recent events, each with text from earlier requests.
        let is_audit = request.uri().path().starts_with("/cas/actuator/audit");
        let max_bytes = 64 * bytes.len() + if is_audit { 32 << 20 } else { 1 << 20 };
        let (status, response) = super::with_memory_limit(max_bytes, || {
            fixture.runtime.block_on(async { handler(request).await })
        });
        fixture.check_response(kind, is_authorized, status, &response);

        if fixture.is_reusable() {
            fixture.reset();
        } else {
            *slot = None;
        }
    });
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    /// The administration API.
    Admin,
    /// An actuator endpoint that requires the token or the socket.
    Protected { ends_sessions: bool },
    /// Any other path.
    Public,
}

impl RequestKind {
    fn classify<B>(request: &Request<B>) -> Self {
        let path = request.uri().path();
        if path.starts_with("/admin/") {
            return Self::Admin;
        }
        let endpoint = path
            .strip_prefix("/cas/actuator/")
            .and_then(|rest| rest.split('/').next());
        match endpoint {
            None | Some("" | "health" | "info" | "prometheus" | "statistics") => Self::Public,
            Some(name) => Self::Protected {
                ends_sessions: name == "ssoSessions" && request.method() == "DELETE",
            },
        }
    }
}

fn peer(via_socket: bool) -> Peer {
    let address = if via_socket {
        PeerAddress::Unix {
            uid: 0,
            gid: 0,
            pid: None,
        }
    } else {
        PeerAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 9)))
    };
    Peer {
        address,
        tls: false,
    }
}

/// Wraps a listener's routes in a closure.
fn box_handler<S, B>(routes: S) -> RequestHandler
where
    S: Service<Request<Full<Bytes>>, Response = http::Response<B>, Error = Infallible>,
    S: Clone + 'static,
    S::Future: 'static,
    B: BodyExt<Data = Bytes> + 'static,
    B::Error: std::fmt::Debug,
{
    Box::new(move |request| {
        let response = routes.clone().oneshot(request);
        Box::pin(async move {
            let (head, body) = response.await.expect("infallible").into_parts();
            let body = body
                .collect()
                .await
                .expect("read the response body")
                .to_bytes();
            (head.status, body)
        })
    })
}

impl AdminFixture {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(1)
            .build()
            .expect("build the runtime");

        let proxy = runtime.block_on(start_closing_proxy());
        let set = vec![
            "audit.file=/dev/null".to_owned(),
            "authn.password.threads=1".to_owned(),
            format!("outbound.proxy=http://{proxy}"),
        ];
        let files = ClusterFiles::write("", &[]);
        let inputs = files.load_node_config("cas1", &format!("token = \"{TOKEN}\""), set);

        let net = MemoryNet::default();
        let join = move |_, _, parts| common::join_in_memory(&net, parts);
        let app = runtime.block_on(common::start_node(inputs, join));
        let components = app.components();
        let mut fixture = Self {
            runtime,
            handle: components.handle.clone(),
            documents: components.documents.clone(),
            initial_digest: 0,
            snapshots: components.snapshots.clone(),
            socket: box_handler(app.routers().admin.clone()),
            ops: box_handler(app.routers().ops.clone()),
            sessions: Vec::new(),
            sessions_created: 0,
            _files: files,
        };

        let no_signals = Signals::from_channel(mpsc::channel(1).1);
        fixture.runtime.spawn(app.run(no_signals));
        fixture.reset();
        fixture.initial_digest = fixture.documents.versions().read().digest();
        fixture
    }

    /// Returns whether [`Self::reset`] can undo the requests so far. Otherwise the effect of an
    /// input would depend on earlier ones.
    fn is_reusable(&self) -> bool {
        let is_stopping = self.snapshots.is_shutdown_requested();

        self.sessions_created <= MAX_SESSIONS_PER_NODE
            && self.documents.versions().read().digest() == self.initial_digest
            && !self.runtime.block_on(is_stopping)
    }

    fn is_live(&self, id: &TicketId) -> bool {
        let found = self.handle.find(id);
        found.is_some_and(|ticket| ticket.destroyed.is_none())
    }

    /// Makes the node ready again, with its initial sessions.
    fn reset(&mut self) {
        let live: Vec<bool> = self.sessions.iter().map(|id| self.is_live(id)).collect();
        let mut live = live.into_iter();
        self.sessions.retain(|_| live.next() == Some(true));
        let handle = self.handle.clone();
        let ready = async {
            while handle.readiness() != Readiness::Ready {
                if handle.readiness() == Readiness::Draining {
                    handle.resume().await.expect("resume the node");
                }
                tokio::task::yield_now().await;
            }
        };
        let ready = async { tokio::time::timeout(Duration::from_mins(1), ready).await };
        self.runtime
            .block_on(ready)
            .expect("the node becomes ready");
        while self.sessions.len() < SESSIONS {
            let new = new_session(self.handle.now(), self.sessions_created % SESSIONS);
            let created = self.runtime.block_on(self.handle.create(new));
            self.sessions
                .push(created.expect("create a session").body.id.clone());
            self.sessions_created += 1;
        }
    }

    fn check_response(
        &self,
        kind: RequestKind,
        is_authorized: bool,
        status: StatusCode,
        response: &[u8],
    ) {
        let allowed_statuses = [
            200, 204, 400, 401, 403, 404, 405, 409, 413, 414, 415, 422, 423, 503,
        ];
        assert!(allowed_statuses.contains(&status.as_u16()), "{status}");
        let text = String::from_utf8_lossy(response);
        for id in &self.sessions {
            let secret = id
                .as_str()
                .rsplit('-')
                .nth(1)
                .expect("a ticket id has a random part");
            assert!(!text.contains(secret), "the response leaks a ticket id");
        }
        let remaining = self.sessions.iter().filter(|id| self.is_live(id)).count();
        if !is_authorized {
            assert!(
                kind == RequestKind::Public || status != StatusCode::OK,
                "authorized without a token"
            );
            assert_eq!(remaining, SESSIONS, "a session was ended without a token");
            assert_eq!(
                self.handle.readiness(),
                Readiness::Ready,
                "drained without a token"
            );
        }
        if kind
            != (RequestKind::Protected {
                ends_sessions: true,
            })
            && kind != RequestKind::Admin
        {
            assert_eq!(remaining, SESSIONS, "an unrelated request ended a session");
        }
        if kind != RequestKind::Admin || status != StatusCode::OK {
            return;
        }
        let response: serde_json::Value = serde_json::from_slice(response).expect("JSON");
        if let Some(ended) = response.get("ended") {
            assert_eq!(
                ended.as_u64(),
                Some((SESSIONS - remaining) as u64),
                "{response}"
            );
        } else {
            assert_eq!(remaining, SESSIONS, "sessions were ended but not reported");
        }
        if let Some(listed) = response.get("sessions").and_then(|list| list.as_array()) {
            assert!(listed.len() <= SESSIONS, "{response}");
        }
    }
}

/// Starts a proxy that closes every connection, so that no URL in an input is ever contacted.
async fn start_closing_proxy() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("a bound address");

    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    address
}

/// Builds the session of user `number`. Each user has a different IP address.
fn new_session(now: TicketTime, number: usize) -> NewReusableTicket {
    NewReusableTicket {
        id: None,
        lifetime_ms: 8 * 3_600_000,
        idle_ms: 2 * 3_600_000,
        ancestors: Vec::new(),
        payload: Payload::Tgt(Tgt {
            principal: Principal {
                id: format!("user{number}"),
                attributes: vec![("mail".to_owned(), vec!["m@example.org".to_owned()])],
            },
            authenticated_at: now.saturating_sub(60_000),
            handler: "file".to_owned(),
            remember_me: false,
            client_address: format!("192.0.2.{number}"),
        }),
        key_id: None,
        fields: Default::default(),
    }
}
