//! Sends requests to a node's operations listener and admin sockets.

use std::net::SocketAddr;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use castor_server::{Peer, PeerAddress};
use serde_json::Value;
use tower::ServiceExt as _;

use crate::common::TOKEN;

pub(crate) struct AdminRouters {
    /// The operations listener.
    pub(super) ops: Router,
    /// The administration socket.
    pub(super) socket: Router,
    /// The help desk socket.
    pub(crate) help_desk: Router,
}

/// The listener and credentials that a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdminCaller {
    /// The operations listener, from loopback, with the token.
    Token,
    /// The operations listener, from loopback, with a wrong token.
    WrongToken,
    /// The operations listener, from loopback, without a token.
    NoToken,
    /// The operations listener, from another machine, with the token.
    Remote,
    /// The administration socket.
    Socket,
    /// The help desk socket.
    HelpDesk,
}

impl AdminRouters {
    /// Requests a path under `/cas/actuator`.
    pub(crate) async fn actuator(
        &self,
        caller: AdminCaller,
        method: &str,
        path: &str,
        body: &str,
    ) -> (u16, String) {
        let path = format!("/cas/actuator{path}");
        self.request(caller, method, &path, body).await
    }

    /// Sends a request and returns status and body. A body that looks like JSON is sent as JSON.
    pub(crate) async fn request(
        &self,
        caller: AdminCaller,
        method: &str,
        path: &str,
        body: &str,
    ) -> (u16, String) {
        let tcp = |address: &str| PeerAddress::Tcp(address.parse::<SocketAddr>().unwrap());
        let (router, address) = match caller {
            AdminCaller::Token | AdminCaller::WrongToken | AdminCaller::NoToken => {
                (&self.ops, tcp("127.0.0.1:9"))
            }
            AdminCaller::Remote => (&self.ops, tcp("192.0.2.9:9")),
            AdminCaller::Socket | AdminCaller::HelpDesk => {
                let (uid, gid, pid) = (0, 0, Some(4711));
                let router = match caller {
                    AdminCaller::HelpDesk => &self.help_desk,
                    _ => &self.socket,
                };
                (router, PeerAddress::Unix { uid, gid, pid })
            }
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "127.0.0.1:8444");
        request = match caller {
            AdminCaller::Token | AdminCaller::Remote => {
                request.header(header::AUTHORIZATION, format!("Bearer {TOKEN}"))
            }
            AdminCaller::WrongToken => {
                request.header(header::AUTHORIZATION, "Bearer wrong-token-0123456")
            }
            AdminCaller::NoToken | AdminCaller::Socket | AdminCaller::HelpDesk => request,
        };
        if !body.is_empty() {
            let content_type = if body.starts_with(['{', '[']) {
                "application/json"
            } else {
                "application/x-www-form-urlencoded"
            };
            request = request.header(header::CONTENT_TYPE, content_type);
        }
        let mut request = request.body(Body::from(body.to_owned())).unwrap();
        let tls = false;
        request.extensions_mut().insert(Peer { address, tls });
        let response = router.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 16 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    /// Requests an actuator path with the token, and parses the body as JSON.
    pub(crate) async fn actuator_json(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (status, text) = self.actuator(AdminCaller::Token, method, path, body).await;
        (status, serde_json::from_str(&text).unwrap_or_default())
    }
}
