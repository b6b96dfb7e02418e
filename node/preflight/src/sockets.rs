//! Checks whether the Unix sockets of a configuration can be created and reached, without creating any.

use std::os::unix::net::SocketAddr;
use std::path::Path;

use rustix::fs::Access;

use super::problem::{StartupProblem, is_transient};
use castor_audit::AuditError;
use castor_config::{Config, ListenAddress};

/// Checks the Unix socket listeners and the syslog socket.
///
/// A missing folder is not a problem, because a service manager may create it.
///
/// # Errors
///
/// Returns the first problem. An unreachable syslog is transient, because it may start later.
pub(super) fn check(config: &Config) -> Result<(), StartupProblem> {
    let ops = &config.ops;
    let help_desk = ops.help_desk_group.as_ref();
    let help_desk = help_desk.map(|_| ops.help_desk_socket.as_path());
    let sockets = [
        ("ops.admin_socket", Some(config.ops.admin_socket.as_path())),
        ("ops.help_desk_socket", help_desk),
        ("ops.listen", unix_path(&config.ops.listen)),
        ("http.listen", unix_path(&config.http.listen)),
        (
            "http.primary_listen",
            config.http.primary_listen.as_ref().and_then(unix_path),
        ),
    ];
    for (key, path) in sockets {
        if let Some(path) = path {
            check_creatable(path).map_err(|error| {
                StartupProblem::new(format!("{key}: {}: {error}", path.display()), [])
            })?;
        }
    }
    castor_audit::check(&config.audit).map_err(|error| {
        let transient = match &error {
            AuditError::Open { error, .. } => is_transient(error),
            AuditError::Thread(_) | AuditError::Metrics(_) => true,
        };
        StartupProblem::new(error, []).transient_if(transient)
    })
}

fn unix_path(listen: &ListenAddress) -> Option<&Path> {
    match listen {
        ListenAddress::Unix(path) => Some(path),
        ListenAddress::Tcp(_) => None,
    }
}

/// Why a socket cannot be created.
#[derive(Debug, thiserror::Error)]
enum SocketPathError {
    #[error("a socket's path has at most 107 bytes; name a shorter one")]
    TooLong,
    #[error("{0}; choose a folder the service may write to")]
    NotWritable(rustix::io::Errno),
}

fn check_creatable(path: &Path) -> Result<(), SocketPathError> {
    if SocketAddr::from_pathname(path).is_err() {
        return Err(SocketPathError::TooLong);
    }
    let folder = path.parent().filter(|f| !f.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let needed = Access::WRITE_OK | Access::EXEC_OK;
    match rustix::fs::access(folder, needed) {
        Ok(()) => Ok(()),
        Err(_) if !folder.exists() => Ok(()),
        Err(error) => Err(SocketPathError::NotWritable(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config::types::{AuditOutput, SyslogTarget};

    #[test]
    fn reports_uncreatable_socket_without_creating_any() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults().unwrap();
        let mut check_path = |name: &str| {
            config.ops.admin_socket = dir.path().join(name);
            check(&config).map_err(|error| error.message)
        };
        assert_eq!(check_path("admin.sock"), Ok(()));
        assert_eq!(check_path("later/admin.sock"), Ok(()));
        let message = check_path(&"a".repeat(100)).unwrap_err();
        assert!(
            message.starts_with("ops.admin_socket: ") && message.ends_with("a shorter one"),
            "{message}"
        );
        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(
            check_path("file/admin.sock").is_err(),
            "the parent must be a directory"
        );
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn missing_syslog_is_transient_problem() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults().unwrap();
        config.ops.admin_socket = dir.path().join("admin.sock");
        config.audit.output = AuditOutput::Syslog;
        config.audit.syslog = SyslogTarget::Unix(dir.path().join("log"));
        let StartupProblem { message, transient } = check(&config).unwrap_err();
        assert!(
            message.starts_with("audit.syslog: ") && transient,
            "{message}"
        );
    }
}
