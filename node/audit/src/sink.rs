//! The outputs of the audit log: standard output, a file, or syslog.
//!
//! Writes may block, so only the audit thread performs them. A file is reopened on request, and a
//! syslog socket after a failure. A TCP collector has its own [queue](RemoteSink).

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::tz::TimeZone;
use prometheus::IntGauge;
use serde_json::Value;

use super::AuditError;
use super::connection::Collector;
use super::remote::{RemoteSink, UnsentEvents, read_spool};
use castor_config::types::{AuditOutput, SyslogTarget};
use castor_util::panics::PanicRelay;

/// Facility authpriv, severity informational.
const SYSLOG_PRIORITY: u8 = 10 * 8 + 6;
/// The limit of RFC 5424. Longer action names are truncated in the header, but complete in the
/// event.
const MAX_MSGID_LEN: usize = 32;
/// How long a replaced output may continue to send its queue.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its collector.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(700);

/// What outputs need besides their configuration.
#[derive(Clone)]
pub(super) struct SinkContext {
    /// Name of this node.
    pub(super) host: String,
    /// The number of events that wait for a collector.
    pub(super) pending_gauge: IntGauge,
    /// The file that keeps undelivered events across a restart.
    pub(super) spool: Option<PathBuf>,
    /// Whether an output has already loaded the spool file of an earlier process.
    pub(super) spool_loaded: Arc<AtomicBool>,
    /// Receives the panics of the writer and the sender.
    pub(super) panics: PanicRelay,
}

pub(super) enum AuditSink {
    Stdout(BufWriter<io::Stdout>),
    File {
        path: PathBuf,
        file: BufWriter<File>,
    },
    Syslog(Box<DatagramSyslog>),
    Remote(RemoteSink),
}

pub(super) struct DatagramSyslog {
    target: SyslogTarget,
    host: String,
    socket: Option<SyslogSocket>,
}

enum SyslogSocket {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl AuditSink {
    pub(super) fn open(
        config: &castor_config::AuditConfig,
        context: &SinkContext,
    ) -> Result<Self, AuditError> {
        let stdout = || Self::Stdout(BufWriter::new(io::stdout()));
        match config.output {
            AuditOutput::Stdout => Ok(stdout()),
            // The configuration check refuses a file output without a file.
            AuditOutput::File => config.file.as_ref().map_or_else(
                || Ok(stdout()),
                |path| match open_file(path) {
                    Ok(file) => Ok(Self::File {
                        path: path.clone(),
                        file,
                    }),
                    Err(error) => Err(AuditError::Open {
                        key: "audit.file",
                        place: path.display().to_string(),
                        error,
                    }),
                },
            ),
            AuditOutput::Syslog => {
                Self::open_syslog(config, context).map_err(|error| AuditError::Open {
                    key: "audit.syslog",
                    place: config.syslog.to_string(),
                    error,
                })
            }
        }
    }

    fn open_syslog(config: &castor_config::AuditConfig, context: &SinkContext) -> io::Result<Self> {
        if let Some(collector) = tcp_collector(config, &context.host) {
            // The collector need not be reachable yet.
            collector.check_tls_files()?;
            let (gauge, spool) = (context.pending_gauge.clone(), context.spool.clone());
            let spooled = match &spool {
                Some(spool) if !context.spool_loaded.swap(true, Ordering::SeqCst) => {
                    read_spool(spool)
                }
                _ => Vec::new(),
            };
            let panics = context.panics.clone();
            let remote =
                RemoteSink::start(collector, config.queue, gauge, spool, &spooled, panics)?;
            return Ok(Self::Remote(remote));
        }
        let mut syslog = DatagramSyslog {
            target: config.syslog.clone(),
            host: context.host.clone(),
            socket: None,
        };
        syslog.connect()?;
        Ok(Self::Syslog(Box::new(syslog)))
    }

    /// Checks the output without sending anything.
    pub(super) fn check(config: &castor_config::AuditConfig) -> Result<(), AuditError> {
        let result = match (config.output, tcp_collector(config, "")) {
            (AuditOutput::Stdout | AuditOutput::File, _) => return Ok(()),
            (AuditOutput::Syslog, Some(collector)) => collector.check_tls_files(),
            (AuditOutput::Syslog, None) => {
                let mut syslog = DatagramSyslog {
                    target: config.syslog.clone(),
                    host: String::new(),
                    socket: None,
                };
                syslog.connect().map(drop)
            }
        };
        result.map_err(|error| AuditError::Open {
            key: "audit.syslog",
            place: config.syslog.to_string(),
            error,
        })
    }

    pub(super) fn write(
        &mut self,
        action: &str,
        json: &str,
        when: jiff::Timestamp,
    ) -> io::Result<()> {
        match self {
            Self::Stdout(out) => write_line(out, json),
            Self::File { file, .. } => write_line(file, json),
            Self::Syslog(syslog) => syslog.send(action, json, when),
            Self::Remote(remote) => remote.push(json),
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout(out) => out.flush(),
            Self::File { file, .. } => file.flush(),
            Self::Syslog(_) | Self::Remote(_) => Ok(()),
        }
    }

    /// Sends or spools the pending events, because the process may exit soon.
    pub(super) fn persist_pending(&self) {
        if let Self::Remote(remote) = self {
            remote.flush_or_spool(SHUTDOWN_TIMEOUT);
        }
    }

    /// Ends the output. Returns the events that it could not write.
    pub(super) fn finish(self) -> UnsentEvents {
        let unwritten = match self {
            Self::Remote(remote) => return remote.finish(FINISH_TIMEOUT),
            Self::Syslog(_) => return UnsentEvents::default(),
            Self::Stdout(mut out) => out.flush().err().map(|_| out.into_parts().1),
            Self::File { mut file, .. } => file.flush().err().map(|_| file.into_parts().1),
        };
        let unwritten = unwritten.and_then(Result::ok).unwrap_or_default();
        let unwritten = String::from_utf8_lossy(&unwritten);
        // The first line may have been written in part.
        let is_event = |line: &&str| serde_json::from_str::<Value>(line).is_ok();
        UnsentEvents {
            events: unwritten
                .lines()
                .filter(is_event)
                .map(str::to_owned)
                .collect(),
            spool: None,
        }
    }

    pub(super) fn reopen(&mut self) -> io::Result<()> {
        match self {
            Self::File { path, file } => {
                // A full disk must not keep the old file open: the lines in the buffer are lost in any
                // case.
                let flushed = file.flush();
                *file = open_file(path)?;
                flushed
            }
            Self::Stdout(_) | Self::Syslog(_) | Self::Remote(_) => Ok(()),
        }
    }
}

fn write_line(out: &mut impl io::Write, json: &str) -> io::Result<()> {
    out.write_all(json.as_bytes())?;
    out.write_all(b"\n")
}

fn open_file(path: &Path) -> io::Result<BufWriter<File>> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o640)
        .open(path)
        .map(BufWriter::new)
}

/// Returns the TCP or TLS collector, if one is configured.
fn tcp_collector(config: &castor_config::AuditConfig, host: &str) -> Option<Collector> {
    let (address, tls) = match &config.syslog {
        SyslogTarget::Tcp(address) => (address, None),
        SyslogTarget::Tls(address) => (address, Some(Box::new(config.clone()))),
        SyslogTarget::Udp(_) | SyslogTarget::Unix(_) => return None,
    };
    Some(Collector {
        address: address.clone(),
        tls,
        host: host.to_owned(),
    })
}

/// Formats an RFC 5424 message. `data` is its structured data.
pub(super) fn format_rfc5424(
    host: &str,
    data: &str,
    action: &str,
    when: jiff::Timestamp,
    json: &str,
) -> String {
    let pid = std::process::id();
    let id = action.get(..MAX_MSGID_LEN).unwrap_or(action);
    format!("<{SYSLOG_PRIORITY}>1 {when:.6} {host} castor {pid} {id} {data} {json}")
}

impl DatagramSyslog {
    fn connect(&mut self) -> io::Result<&SyslogSocket> {
        let socket = match &self.target {
            SyslogTarget::Udp(address) => {
                let any: SocketAddr = match address {
                    SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                    SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
                };
                let socket = UdpSocket::bind(any)?;
                socket.connect(address)?;
                SyslogSocket::Udp(socket)
            }
            SyslogTarget::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                SyslogSocket::Unix(socket)
            }
            // These targets use `RemoteSink`.
            SyslogTarget::Tcp(_) | SyslogTarget::Tls(_) => {
                return Err(io::ErrorKind::Unsupported.into());
            }
        };
        Ok(self.socket.insert(socket))
    }

    /// Sends one message; after a failure it connects again and tries once more.
    fn send(&mut self, action: &str, json: &str, when: jiff::Timestamp) -> io::Result<()> {
        let message = self.format_message(action, json, when);
        let sent = self.socket.as_ref().map(|s| s.send(message.as_bytes()));
        if matches!(sent, Some(Ok(()))) {
            return Ok(());
        }
        self.connect()?.send(message.as_bytes())?;
        match (&self.target, sent) {
            // UDP errors are reported on the next send, so this one means that the previous message
            // was lost.
            (SyslogTarget::Udp(_), Some(Err(error))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Network receivers read RFC 5424. The local ones, rsyslogd and journald, read the format of the C
    /// library's `syslog`: without a host and in local time.
    fn format_message(&self, action: &str, json: &str, when: jiff::Timestamp) -> String {
        match &self.target {
            SyslogTarget::Udp(_) | SyslogTarget::Tcp(_) | SyslogTarget::Tls(_) => {
                format_rfc5424(&self.host, "-", action, when, json)
            }
            SyslogTarget::Unix(_) => {
                let pid = std::process::id();
                let local = when.to_zoned(TimeZone::system());
                let local = local.strftime("%b %e %H:%M:%S");
                format!("<{SYSLOG_PRIORITY}>{local} castor[{pid}]: {json}")
            }
        }
    }
}

impl SyslogSocket {
    fn send(&self, message: &[u8]) -> io::Result<()> {
        match self {
            Self::Udp(socket) => socket.send(message),
            Self::Unix(socket) => socket.send(message),
        }
        .map(|_| ())
    }
}
