//! Why a node stopped or did not start, which determines its exit code.

use castor_cluster::voters::VoterFileError;

/// Why a node stopped or did not start.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The configuration or a file that it names is invalid, with one line per problem. Exit code
    /// 2.
    #[error("{}", .0.join("\n"))]
    Configuration(Vec<String>),
    /// Any other failure. Exit code 1.
    #[error("{0}")]
    Failed(String),
}

impl AppError {
    pub(super) fn failed(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }

    pub(super) fn from_bind_error(error: castor_server::BindError) -> Self {
        if error.is_permanent() {
            Self::Configuration(vec![error.to_string()])
        } else {
            Self::Failed(error.to_string())
        }
    }
}

impl From<prometheus::Error> for AppError {
    fn from(error: prometheus::Error) -> Self {
        Self::Failed(format!("metrics: {error}"))
    }
}

impl From<VoterFileError> for AppError {
    fn from(error: VoterFileError) -> Self {
        Self::Configuration(vec![format!("node.state_folder: {error}")])
    }
}
