//! Remembers the definitions of a folder, so that a change of one does not cost parsing and compiling thousands.
//!
//! Every file is still read and compared by its content: modification times can stay the same.

use std::collections::HashMap;
use std::path::PathBuf;

use super::{Examined, examine_bytes, read_bounded};
use crate::json;

/// The files of the last reading, each with the hash of its content.
#[derive(Debug, Default)]
pub(crate) struct Cache(HashMap<PathBuf, (blake3::Hash, Examined)>);

impl Cache {
    /// Examines these files, and forgets all others. Blocking.
    pub(super) fn examine(&mut self, paths: Vec<PathBuf>) -> Vec<Examined> {
        let mut known = std::mem::take(&mut self.0);
        let examine = |path: PathBuf| {
            let bytes = read_bounded(&path, json::TEXT_MAX);
            let Ok(hash) = bytes.as_deref().map(blake3::hash) else {
                return examine_bytes(path, &bytes);
            };
            let examined = match known.remove(&path) {
                Some((before, examined)) if before == hash => examined,
                _ => examine_bytes(path.clone(), &bytes),
            };
            if is_self_contained(&examined) {
                self.0.insert(path, (hash, examined.clone()));
            }
            examined
        };
        paths.into_iter().map(examine).collect()
    }
}

/// Whether the result depends on this file alone. A key file can change while the definition stays the same.
fn is_self_contained(examined: &Examined) -> bool {
    let service = examined.service.as_ref();
    examined.report.errors.is_empty()
        && service.is_some_and(|service| {
            service.wants_key().is_none() && service.wants_client_keys().is_none()
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_a_changed_file_is_parsed_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("app-1.json");
        let mut cache = Cache::default();
        let mut examine = |name: &str| {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "{name}",
                "serviceId": "^https://app\\.example\\.org/.*"}}"#
            );
            std::fs::write(&path, text).unwrap();
            cache.examine(vec![path.clone()]).remove(0).service.unwrap()
        };
        let first = examine("a");
        assert!(Arc::ptr_eq(&first, &examine("a")));
        assert_eq!(examine("b").name, "b");
    }
}
