//! Why a directory could not be asked, in one line for the operator, without names and passwords.

use crate::connection::is_server_unavailable;
use castor_ldap_syntax::Server;

/// A problem between Castor and a server. None of these is an answer about a person.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LdapError {
    /// No connection.
    #[error(
        "{server}: cannot connect: {cause}; check that the server runs and that its port is open"
    )]
    Connect {
        /// Host and port.
        server: String,
        /// The system's error.
        cause: String,
    },
    /// No encryption, or the certificate is not the expected one.
    #[error(
        "{server}: TLS: {cause}; check that this port uses TLS, that the certificate is valid for \
         this host, and that ca_file contains the CA that issued it"
    )]
    Tls {
        /// Host and port.
        server: String,
        /// The library's error.
        cause: String,
    },
    /// It took too long.
    #[error("{server}: no answer to {operation} in time")]
    OperationTimeout {
        /// Host and port.
        server: String,
        /// The request.
        operation: &'static str,
    },
    /// The connection ended.
    #[error(
        "{server}: the server closed the connection{diagnostic}; if it does so every time, check that \
         the port matches ldap:// or ldaps://"
    )]
    Closed {
        /// Host and port.
        server: String,
        /// The server's last message, after a colon; or empty.
        diagnostic: String,
    },
    /// The answer is not LDAP, or is too large.
    #[error("{server}: {reason}")]
    InvalidResponse {
        /// Host and port.
        server: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The server refuses an operation of Castor's own.
    #[error("{server}: refuses {operation} with code {code}{diagnostic}{remedy}")]
    Refused {
        /// Host and port.
        server: String,
        /// The request.
        operation: &'static str,
        /// RFC 4511, appendix A.
        code: u32,
        /// The server's message, after a colon; or empty.
        diagnostic: String,
        /// What to do, after a semicolon; or empty.
        remedy: &'static str,
    },
    /// All steps of one request together took too long.
    #[error("the directory takes too long to answer; find out why, or raise answer_time")]
    RequestTimeout,
    /// Every connection is in use.
    #[error("all {0} connections are in use")]
    PoolExhausted(&'static str),
}

impl LdapError {
    pub(crate) fn operation_timeout(server: &Server, operation: &'static str) -> Self {
        Self::OperationTimeout {
            server: server.to_string(),
            operation,
        }
    }

    /// The same error, with a reference to the configuration of groups.
    pub(crate) fn in_group_search(self) -> Self {
        match self {
            Self::Refused {
                server,
                code,
                diagnostic,
                remedy,
                ..
            } => Self::Refused {
                server,
                operation: "a search for groups",
                code,
                diagnostic,
                remedy,
            },
            other => other,
        }
    }

    /// Whether a search may succeed at once on another connection. A bind is never repeated, whatever the error: the
    /// server may have counted it.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Closed { .. } | Self::OperationTimeout { .. } => true,
            Self::Refused { code, .. } => is_server_unavailable(*code),
            Self::Connect { .. }
            | Self::Tls { .. }
            | Self::InvalidResponse { .. }
            | Self::RequestTimeout
            | Self::PoolExhausted(_) => false,
        }
    }
}

/// The server's message, for the end of a line.
pub(crate) fn format_diagnostic(text: &str) -> String {
    let text: String = text
        .chars()
        .filter(|letter| !letter.is_control())
        .take(200)
        .collect();
    if text.is_empty() {
        text
    } else {
        format!(": {text}")
    }
}

/// What to do when the directory itself refuses.
pub(crate) fn remedy(code: u32) -> &'static str {
    match code {
        1 | 50 => "; grant bind_dn permission to search",
        3 | 4 | 11 => "; raise the server's limits for searches, or narrow base and filter",
        8 | 13 => "; use ldaps:// or start_tls = true",
        32 | 34 => "; check that base is an entry of this directory",
        49 => "; check bind_dn and bind_password_file",
        53 => "; the server does not allow this: its log may say why",
        _ => "",
    }
}
