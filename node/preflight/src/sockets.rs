//! Checks whether the Unix sockets of a configuration can be created and reached, without creating any.

use std::os::unix::net::SocketAddr;
use std::path::Path;

use rustix::fs::Access;

use super::problem::{Problem, may_pass};
use castor_config::{Config, Listen};
use castor_ops::audit::{self, AuditError};

/// Checks the listeners on Unix sockets and the socket of syslog.
///
/// A missing folder is not a problem, because a service manager may create it.
///
/// # Errors
///
/// The first problem, as one line with the key and the remedy, and whether it may pass by itself: syslog may start later.
pub(super) fn check(config: &Config) -> Result<(), Problem> {
    let ops = &config.ops;
    let help_desk = ops.help_desk_group.as_ref();
    let help_desk = help_desk.map(|_| ops.help_desk_socket.as_path());
    let places = [
        ("ops.admin_socket", Some(config.ops.admin_socket.as_path())),
        ("ops.help_desk_socket", help_desk),
        ("ops.listen", at(&config.ops.listen)),
        ("http.listen", at(&config.http.listen)),
        (
            "http.primary_listen",
            config.http.primary_listen.as_ref().and_then(at),
        ),
    ];
    for (key, path) in places {
        if let Some(path) = path {
            possible(path)
                .map_err(|says| Problem::about(format!("{key}: {}: {says}", path.display()), []))?;
        }
    }
    audit::check(&config.audit).map_err(|error| {
        let may_pass = match &error {
            AuditError::Open { error, .. } => may_pass(error),
            AuditError::Thread(_) | AuditError::Metrics(_) => true,
        };
        Problem::about(error, []).or(may_pass)
    })
}

fn at(listen: &Listen) -> Option<&Path> {
    match listen {
        Listen::Unix(path) => Some(path),
        Listen::Tcp(_) => None,
    }
}

fn possible(path: &Path) -> Result<(), String> {
    if SocketAddr::from_pathname(path).is_err() {
        return Err("a socket's path has at most 107 bytes; name a shorter one".to_owned());
    }
    let folder = path.parent().filter(|f| !f.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let needed = Access::WRITE_OK | Access::EXEC_OK;
    match rustix::fs::access(folder, needed) {
        Ok(()) => Ok(()),
        Err(_) if !folder.exists() => Ok(()),
        Err(error) => Err(format!("{error}; choose a folder the service may write to")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config::types::{AuditOutput, SyslogTarget};

    #[test]
    fn a_socket_that_cannot_be_made_is_a_problem_and_none_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults().unwrap();
        let mut with = |name: &str| {
            config.ops.admin_socket = dir.path().join(name);
            check(&config).map_err(|error| error.says)
        };
        assert_eq!(with("admin.sock"), Ok(()));
        assert_eq!(with("later/admin.sock"), Ok(()));
        let says = with(&"a".repeat(100)).unwrap_err();
        assert!(
            says.starts_with("ops.admin_socket: ") && says.ends_with("a shorter one"),
            "{says}"
        );
        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(with("file/admin.sock").is_err(), "below a file");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_syslog_that_is_not_there_is_a_problem() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults().unwrap();
        config.ops.admin_socket = dir.path().join("admin.sock");
        config.audit.output = AuditOutput::Syslog;
        config.audit.syslog = SyslogTarget::Unix(dir.path().join("log"));
        let Problem { says, may_pass } = check(&config).unwrap_err();
        assert!(says.starts_with("audit.syslog: ") && may_pass, "{says}");
    }
}
