//! Binds a listener and accepts its connections.
//!
//! A Unix socket that a dead process left behind is replaced. One that still accepts connections is not.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::peer::PeerAddress;
use castor_config::Listen;

/// Most connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Why a listener could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {listen}: {error}{}", remedy(.error))]
pub struct BindError {
    listen: Listen,
    error: io::Error,
}

impl BindError {
    /// Whether the error will occur again at the next start, until the configuration changes.
    pub fn is_lasting(&self) -> bool {
        use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
        let kind = self.error.kind();
        matches!(kind, InvalidInput | PermissionDenied | ReadOnlyFilesystem)
    }
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; stop the process that listens there, or configure another address"
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "; choose a port above 1023 or a folder the service may write to"
        }
        io::ErrorKind::AddrNotAvailable => "; this machine does not have that address",
        io::ErrorKind::NotFound => "; create the folder of the socket",
        _ => "",
    }
}

/// A bound listener.
#[derive(Debug)]
pub struct Listener {
    socket: Bound,
    listen: Listen,
    pub(super) is_primary: bool,
    _path: Option<UnixPath>,
}

#[derive(Debug)]
enum Bound {
    Tcp(TcpListener),
    Unix(UnixListener),
    Foreign(Box<dyn Foreign>),
}

/// A source of connections other than the system: a simulated network.
pub trait Foreign: fmt::Debug + Send + Sync {
    /// Accepts the next connection.
    fn accept(&self) -> Arriving<'_>;
}

/// A connection of a [`Foreign`] network.
pub trait Wire: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin> Wire for T {}

/// The next connection of a [`Foreign`] network, and its client.
pub type Arriving<'a> =
    Pin<Box<dyn Future<Output = io::Result<(Box<dyn Wire>, SocketAddr)>> + Send + 'a>>;

/// Removes the file of the socket when the listener is dropped.
#[derive(Debug)]
struct UnixPath(PathBuf);

impl Drop for UnixPath {
    fn drop(&mut self) {
        // A failure does no harm: the next start replaces the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// An accepted connection, before TLS.
#[derive(Debug)]
pub(super) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Foreign(Box<dyn Wire>),
}

/// Binds `listen`. A Unix socket gets mode 0660 and, if given, `group`.
///
/// # Errors
///
/// The address is in use, is not one of this machine, or is not allowed.
pub fn bind(listen: &Listen, group: Option<u32>) -> Result<Listener, BindError> {
    let bound = match listen {
        Listen::Tcp(address) => bind_tcp(*address),
        Listen::Unix(path) => bind_unix(path, group),
    };
    bound.map_err(|error| BindError {
        listen: listen.clone(),
        error,
    })
}

fn bind_tcp(address: SocketAddr) -> io::Result<Listener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // Without this, a restart would have to wait until the system forgets old connections.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        // `[::]` accepts IPv4 as well, whatever the default of the machine is.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let socket = TcpListener::from_std(socket.into())?;
    // The real port, if port 0 was requested.
    let listen = Listen::Tcp(socket.local_addr()?);
    Ok(Listener::new(Bound::Tcp(socket), listen))
}

fn bind_unix(path: &Path, group: Option<u32>) -> io::Result<Listener> {
    if let Err(error) = std::fs::symlink_metadata(path) {
        if error.kind() != io::ErrorKind::NotFound {
            return Err(error);
        }
    } else if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::ErrorKind::AddrInUse.into());
    } else {
        use std::os::unix::fs::FileTypeExt as _;
        if !std::fs::symlink_metadata(path)?.file_type().is_socket() {
            return Err(io::Error::other("a file that is not a socket is there"));
        }
        std::fs::remove_file(path)?;
    }
    // Binds under another name first, so that no client can connect before the mode is right. The name is short,
    // because a path of the greatest length must still fit.
    let hidden = path.with_file_name(format!(".{}", std::process::id()));
    let _ = std::fs::remove_file(&hidden);
    let socket = UnixListener::bind(&hidden)?;
    let ready = std::fs::set_permissions(&hidden, std::fs::Permissions::from_mode(0o660))
        .and_then(|()| match group {
            Some(gid) => super::group::admit(&hidden, gid),
            None => Ok(()),
        })
        .and_then(|()| std::fs::rename(&hidden, path));
    if let Err(error) = ready {
        let _ = std::fs::remove_file(&hidden);
        return Err(error);
    }
    Ok(Listener {
        _path: Some(UnixPath(path.to_owned())),
        ..Listener::new(Bound::Unix(socket), Listen::Unix(path.to_owned()))
    })
}

impl Listener {
    /// Accepts connections from a simulated network.
    pub fn foreign(network: Box<dyn Foreign>, address: SocketAddr) -> Self {
        Self::new(Bound::Foreign(network), Listen::Tcp(address))
    }

    fn new(socket: Bound, listen: Listen) -> Self {
        Self {
            socket,
            listen,
            is_primary: false,
            _path: None,
        }
    }

    /// Marks its requests with [`OnPrimaryPort`](super::OnPrimaryPort).
    #[must_use]
    pub fn into_primary(self) -> Self {
        Self {
            is_primary: true,
            ..self
        }
    }

    /// The address of the listener; the real port if port 0 was requested.
    pub fn listen(&self) -> &Listen {
        &self.listen
    }

    pub(super) async fn accept(&self) -> io::Result<(Stream, PeerAddress)> {
        match &self.socket {
            Bound::Tcp(socket) => {
                let (stream, address) = socket.accept().await?;
                // Answers are small and complete, so waiting for more data would only delay them.
                stream.set_nodelay(true)?;
                Ok((Stream::Tcp(stream), PeerAddress::Tcp(address)))
            }
            Bound::Unix(socket) => {
                let (stream, _) = socket.accept().await?;
                let who = stream.peer_cred()?;
                let address = PeerAddress::Unix {
                    uid: who.uid(),
                    gid: who.gid(),
                    pid: who.pid(),
                };
                Ok((Stream::Unix(stream), address))
            }
            Bound::Foreign(network) => {
                let (stream, address) = network.accept().await?;
                Ok((Stream::Foreign(stream), PeerAddress::Tcp(address)))
            }
        }
    }
}
