//! Creates the cluster CA, the node certificates and the key ring, in `DIR/pki` and the nodes'
//! folders.
//!
//! Existing files are kept, but a certificate with less than a week left is reissued. Keys are
//! never rotated.

use std::path::Path;

use anyhow::Context as _;
use castor_proto::ids::NodeName;
use castor_replication::driver::pki::CertificateAuthority;

use super::files::{CLUSTER, NodeFiles};
use super::state::create_private_dir;
use castor_commands::setup::secrets::{self, CA_VALIDITY_DAYS, CertificateFiles, RenewalPolicy};
use castor_util::clock::{Clock, Rng};

/// Creates the files that do not exist yet.
///
/// # Errors
/// Fails if a file cannot be read, parsed or written.
pub(super) fn create_missing(
    dir: &Path,
    nodes: &[NodeFiles],
    clock: &Clock,
    rng: &Rng,
) -> anyhow::Result<()> {
    let folder = create_private_dir(&dir.join("pki"))?;
    let now_ms = clock.wall_ms();
    let ca = secrets::load_or_create_ca(&CertificateFiles::new(&folder, "ca"), CLUSTER, || {
        CertificateAuthority::create(CLUSTER, now_ms, CA_VALIDITY_DAYS)
    })?;
    let validity = RenewalPolicy {
        now_ms,
        min_days_left: 7,
    };
    for node in nodes {
        let name = NodeName::parse(&node.state.name)
            .with_context(|| format!("{} is not a valid node name", node.state.name))?;
        secrets::ensure_node_certificate(
            &ca,
            &CertificateFiles::new(&node.folder, "node"),
            &name,
            validity,
        )?;
    }
    secrets::ensure_keyring(&folder.join("keyring"), now_ms, rng)?;
    Ok(())
}
