//! The cluster's authority, the nodes' certificates and the key ring, in `DIR/pki` and the nodes'
//! folders.
//!
//! Promises: made where they are missing and kept otherwise; a certificate with less than a week
//! left is issued anew. Does not: rotate keys.

use std::path::Path;

use anyhow::Context as _;
use castor_proto::ids::NodeName;
use castor_replication::driver::pki::Authority;

use super::files::{CLUSTER, NodeFiles};
use super::state::make_folder;
use castor_commands::setup::secrets::{self, AUTHORITY_DAYS, Identity, Term};
use castor_util::clock::{Clock, Rng};

/// Makes what is missing.
///
/// # Errors
/// When a file cannot be read, used or written.
pub(super) fn make(
    dir: &Path,
    nodes: &[NodeFiles],
    clock: &Clock,
    rng: &Rng,
) -> anyhow::Result<()> {
    let folder = make_folder(&dir.join("pki"))?;
    let now_ms = clock.wall_ms();
    let authority = secrets::authority(&Identity::at(&folder, "ca"), CLUSTER, || {
        Authority::create(CLUSTER, now_ms, AUTHORITY_DAYS)
    })?;
    let term = Term {
        now_ms,
        days_left: 7,
    };
    for node in nodes {
        let name = NodeName::parse(&node.state.name)
            .with_context(|| format!("{} is not a valid node name", node.state.name))?;
        secrets::node(&authority, &Identity::at(&node.folder, "node"), &name, term)?;
    }
    secrets::keyring(&folder.join("keyring"), now_ms, rng)?;
    Ok(())
}
