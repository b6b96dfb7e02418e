//! The help desk's socket, for a Unix group that has no other access to the node.

use super::AppError;
use super::host::HostNetwork;
use castor_config::{ListenAddress, OpsConfig};
use castor_preflight as preflight;
use castor_server::Listener;

/// Binds the socket if `ops.help_desk_group` is set.
///
/// # Errors
///
/// Fails if the group does not exist or the socket cannot be created.
pub(super) fn bind(
    ops: &OpsConfig,
    network: &dyn HostNetwork,
) -> Result<Option<Listener>, AppError> {
    let group = preflight::resolve_group("ops.help_desk_group", ops.help_desk_group.as_deref());
    let Some(group) = group.map_err(|error| AppError::Configuration(vec![error.to_string()]))?
    else {
        return Ok(None);
    };
    let socket = ListenAddress::Unix(ops.help_desk_socket.clone());
    let bound = network.listen(&socket, Some(group));
    bound.map(Some).map_err(AppError::from_bind_error)
}
