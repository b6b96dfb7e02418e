//! Who may administer the node, and the name of each administrator in the audit record.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use subtle::ConstantTimeEq as _;

use castor_config::value::Secret;
use castor_ops::server::{Peer, PeerAddress};

/// How a client proves that it may administer.
#[derive(Clone, Debug)]
pub enum AdminAccess {
    /// It has opened the administration socket, whose mode and group decide who can.
    Socket,
    /// The same for the socket of the help desk.
    HelpDesk,
    /// It sends the bearer token.
    Token(Secret),
    /// It cannot: no token is configured.
    Closed,
}

impl AdminAccess {
    /// The access rule of the operations listener.
    pub fn over_tcp(token: Option<&Secret>) -> Self {
        token.map_or(Self::Closed, |token| Self::Token(token.clone()))
    }
}

/// The administrator who sent a request; a request extension.
#[derive(Clone, Debug)]
pub struct Actor {
    /// Name in the audit record.
    pub name: String,
    /// The person behind it, where two different ones are needed.
    pub identity: String,
    /// Their address; `None` for a process on this machine.
    pub client: Option<IpAddr>,
}

/// Somebody who helps people with their second factors; a request extension.
#[derive(Clone, Debug)]
pub struct SupportAgent {
    pub(crate) actor: Actor,
    /// Whether that is all they may do. Then they cannot help those who may do more.
    pub(crate) is_help_desk: bool,
}

/// Lets a request through with its [`Actor`], or refuses it.
pub async fn authorize(
    State(access): State<Arc<AdminAccess>>,
    mut request: Request,
    next: Next,
) -> Response {
    match authenticate(&access, &request) {
        Ok(actor) => {
            let is_help_desk = matches!(*access, AdminAccess::HelpDesk);
            let agent = SupportAgent {
                actor: actor.clone(),
                is_help_desk,
            };
            request.extensions_mut().insert(agent);
            request.extensions_mut().insert(actor);
            next.run(request).await
        }
        Err(error) => error.into_error_response(),
    }
}

/// Why a client may not administer here.
enum AdminAccessError {
    /// No token, or a wrong one.
    InvalidToken,
    /// The request did not come over the socket.
    NotLocal,
    /// No token is configured.
    Closed,
}

impl AdminAccessError {
    fn into_error_response(self) -> Response {
        match self {
            Self::InvalidToken => (
                StatusCode::UNAUTHORIZED,
                [(header::WWW_AUTHENTICATE, "Bearer")],
                "This needs the bearer token of ops.token_file.\n",
            )
                .into_response(),
            Self::NotLocal => {
                (StatusCode::FORBIDDEN, "Only the Unix socket ops.admin_socket serves this path.\n").into_response()
            }
            Self::Closed => (
                StatusCode::FORBIDDEN,
                "Use the Unix socket ops.admin_socket, or configure a bearer token with ops.token_file.\n",
            )
                .into_response(),
        }
    }
}

fn authenticate(access: &AdminAccess, request: &Request) -> Result<Actor, AdminAccessError> {
    let peer = request.extensions().get::<Peer>();
    match (access, peer.map(|peer| peer.address)) {
        (AdminAccess::Socket | AdminAccess::HelpDesk, Some(PeerAddress::Unix { uid, pid, .. })) => {
            Ok(Actor {
                name: describe_unix_peer(uid, pid),
                identity: local_user_name(uid).unwrap_or_else(|| format!("uid {uid}")),
                client: None,
            })
        }
        (AdminAccess::Token(token), Some(_)) if has_valid_token(request, token) => Ok(Actor {
            name: "token".to_owned(),
            identity: "token".to_owned(),
            client: peer.and_then(Peer::ip),
        }),
        (AdminAccess::Token(_), _) => Err(AdminAccessError::InvalidToken),
        (AdminAccess::Closed, _) => Err(AdminAccessError::Closed),
        (AdminAccess::Socket | AdminAccess::HelpDesk, _) => Err(AdminAccessError::NotLocal),
    }
}

fn has_valid_token(request: &Request, token: &Secret) -> bool {
    let presented = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    // Digests have the same length, so the time of the comparison does not even show the length of the token.
    presented.is_some_and(|presented| {
        let presented = blake3::hash(presented);
        let expected = blake3::hash(token.reveal().as_bytes());
        presented.as_bytes().ct_eq(expected.as_bytes()).into()
    })
}

/// A name such as `uid 1000 (jane), pid 4711`.
fn describe_unix_peer(uid: u32, pid: Option<i32>) -> String {
    let name = local_user_name(uid).map(|name| format!(" ({name})"));
    let pid = pid.map(|pid| format!(", pid {pid}")).unwrap_or_default();
    format!("uid {uid}{}{pid}", name.unwrap_or_default())
}

/// Only local names: asking a directory service could block, and the number already identifies the user.
fn local_user_name(uid: u32) -> Option<String> {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    })
}
