//! Caches parsed definitions, so that changing one does not recompile thousands.
//!
//! Every file is still read and hashed, because a change need not alter the modification time.

use std::collections::HashMap;
use std::path::PathBuf;

use super::{DefinitionFile, parse_bytes, read_bounded};
use crate::json;

/// The files of the last load, each with the hash of its content.
#[derive(Debug, Default)]
pub(crate) struct ParseCache(HashMap<PathBuf, (blake3::Hash, DefinitionFile)>);

impl ParseCache {
    /// Parses the files that have changed, and evicts those that are not in `paths`. Blocking.
    pub(super) fn parse_files(&mut self, paths: Vec<PathBuf>) -> Vec<DefinitionFile> {
        let mut previous = std::mem::take(&mut self.0);
        let parse = |path: PathBuf| {
            let bytes = read_bounded(&path, json::MAX_DEFINITION_BYTES);
            let Ok(hash) = bytes.as_deref().map(blake3::hash) else {
                return parse_bytes(path, &bytes);
            };
            let file = match previous.remove(&path) {
                Some((old_hash, file)) if old_hash == hash => file,
                _ => parse_bytes(path.clone(), &bytes),
            };
            if is_self_contained(&file) {
                self.0.insert(path, (hash, file.clone()));
            }
            file
        };
        paths.into_iter().map(parse).collect()
    }
}

/// Whether the result depends on this file alone. A key file can change while the definition stays the same.
fn is_self_contained(file: &DefinitionFile) -> bool {
    let service = file.service.as_ref();
    file.report.errors.is_empty()
        && service.is_some_and(|service| {
            service.required_key().is_none() && service.jwks_location().is_none()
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
        let mut cache = ParseCache::default();
        let mut parse = |name: &str| {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "{name}",
                "serviceId": "^https://app\\.example\\.org/.*"}}"#
            );
            std::fs::write(&path, text).unwrap();
            cache
                .parse_files(vec![path.clone()])
                .remove(0)
                .service
                .unwrap()
        };
        let first = parse("a");
        assert!(Arc::ptr_eq(&first, &parse("a")));
        assert_eq!(parse("b").name, "b");
    }
}
