//! `[node]`: the name and the threads of this node.

use std::path::{Path, PathBuf};

use castor_proto::ids::{NodeName, ZoneName};

use super::schema::section;
use super::value::{SettingValue, ValueError, from_string};

section! {
    /// This node.
    pub struct NodeConfig("node") {
        /// Name of this node. It must be unique in the cluster, stay the same across restarts, and
        /// appear in the node's certificate. Defaults to the host name up to the first dot. A host
        /// name of more than 32 characters is shortened, with a digest in its middle.
        name: Option<NodeName> = "", Restart;
        /// Zone (failure domain) of this node: a group of nodes that may fail together, such as
        /// those at one site. The nodes that decide on a service ticket are then chosen so that a
        /// majority of them survives the loss of another zone. Set it on all nodes or on none.
        /// Any Kubernetes label value is allowed, and an empty one means no zone.
        zone: Option<ZoneLabel> = "", Restart;
        /// Number of threads that serve requests. Defaults to one per CPU, but at most one per 64 MiB of the memory limit.
        threads: Option<usize> = "" in "1"..="256", Restart;
        /// Directory for the node's persistent state: rotated cluster keys, banned nodes, and the
        /// service definitions, settings, signing keys and second factors that are stored in the
        /// cluster. Nodes on the same host need separate directories.
        state_folder: PathBuf = "/var/lib/castor", Restart;
        /// Directory of `castor demo`, which sets this on its nodes. Only nodes with this setting
        /// accept synthetic sessions (`--fill`).
        demo_folder: Option<PathBuf> = "", Restart;
    }
}

/// A zone label from an operator or a platform. A label that is not a valid zone name is
/// normalized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneLabel(Option<ZoneName>);

impl SettingValue for ZoneLabel {
    const EXPECTED: &'static str = "a zone of up to 63 letters, digits, -, _ and .";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |label| {
            if label.len() > 63
                || label.contains(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c))
            {
                return Err(ValueError::default());
            }
            if label.is_empty() {
                return Ok(Self(None));
            }
            // The hash distinguishes labels that differ only in case or in the truncated part.
            let normalized = format!(
                "{:.25}-{:.6}",
                label.to_ascii_lowercase().replace(['_', '.'], "-"),
                blake3::hash(label.as_bytes()).to_hex().as_str()
            );
            let name = ZoneName::parse(label).or_else(|_| ZoneName::parse(&normalized));
            name.map(|name| Self(Some(name)))
                .map_err(|_| ValueError::default())
        })
    }
}

/// No node name can be derived from the host name.
#[derive(Debug, thiserror::Error)]
#[error(
    "the host name {label:?} is not a valid node name; set it to 1 to 32 characters from a-z, 0-9 and -"
)]
pub struct HostNameError {
    label: String,
}

impl NodeConfig {
    /// Returns the zone that this node announces.
    pub fn zone_name(&self) -> Option<ZoneName> {
        self.zone.clone()?.0
    }

    /// Returns the configured name, or else derives one from the host name.
    ///
    /// # Errors
    ///
    /// Fails if no name is configured and the host name is not a valid node name.
    pub fn resolved_name(&self) -> Result<NodeName, HostNameError> {
        self.name.clone().map_or_else(host_node_name, Ok)
    }

    /// Returns whether this node belongs to a new demo, so that no earlier process can have voted
    /// on one-time codes (rule 23 in `docs/internals/claims.md`).
    ///
    /// *Security*: outside a demo, an empty state directory proves nothing. A container without a
    /// volume loses its votes on restart.
    #[must_use]
    pub fn is_fresh_demo_node(&self) -> bool {
        self.demo_folder.is_some() && !self.state_folder.join("documents").exists()
    }
}

/// Derives a node name from the host name.
///
/// # Errors
///
/// Fails if the host name is not a valid node name.
pub fn host_node_name() -> Result<NodeName, HostNameError> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let label = host.trim().split('.').next().unwrap_or_default();
    let label = label.to_ascii_lowercase();
    NodeName::parse(&shorten(&label)).map_err(|_| HostNameError { label })
}

/// Replaces the middle of a long name with a hash. Operators recognize pods by their prefix and
/// suffix.
fn shorten(label: &str) -> String {
    let tail = label.len().saturating_sub(8);
    match (label.get(..16), label.get(tail..)) {
        (Some(head), Some(tail)) if label.len() > 32 => {
            format!(
                "{head}-{:.6}-{tail}",
                blake3::hash(label.as_bytes()).to_hex().as_str()
            )
        }
        _ => label.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeName, shorten};
    use crate as config;
    use crate::ConfigSources;

    #[test]
    fn fresh_demo_node_needs_demo_folder_and_no_documents() {
        let folder = tempfile::tempdir().unwrap();
        let mut node = config::load(&ConfigSources::default()).unwrap().config.node;
        node.state_folder = folder.path().into();
        assert!(!node.is_fresh_demo_node());
        node.demo_folder = Some(folder.path().into());
        assert!(node.is_fresh_demo_node());
        std::fs::create_dir(folder.path().join("documents")).unwrap();
        assert!(!node.is_fresh_demo_node());
    }

    #[test]
    fn long_pod_names_become_distinct_node_names() {
        let names = ["production", "staging"]
            .map(|stage| shorten(&format!("university-login-{stage}-castor-server-12")));
        assert_ne!(names[0], names[1]);
        for name in names {
            assert!(
                NodeName::parse(&name).is_ok() && name.ends_with("erver-12"),
                "{name}"
            );
        }
        assert_eq!(shorten(&"a".repeat(32)), "a".repeat(32));
    }
}
