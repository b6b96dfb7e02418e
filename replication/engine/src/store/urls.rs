//! Interns the service URLs that many sessions share.
//!
//! Many users visit the same few services. The part of a URL before its query is stored here with
//! its [`ServiceKey`], and sessions store only a small id. The table holds at most [`MAX_URLS`]
//! URLs of up to [`MAX_URL_BYTES`] bytes, each reference-counted. Sessions store any other URL
//! inline.

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::delta::ServiceKey;

use crate::store::sync::Lock;

const MAX_URLS: usize = 16_384;

const MAX_URL_BYTES: usize = 512;

/// The estimated cost of a URL beyond its text: its slots in two maps, and the allocation.
const URL_OVERHEAD_BYTES: usize = 112;

struct InternedUrl {
    key: ServiceKey,
    text: Box<str>,
    /// How many visits use it.
    ref_count: u32,
}

/// The URLs behind one lock. It is taken after all other locks, and only for a short time.
#[derive(Default)]
pub(crate) struct SharedUrls(Lock<UrlTable>);

#[derive(Default)]
pub(crate) struct UrlTable {
    ids: BTreeMap<ServiceKey, u32>,
    urls: BTreeMap<u32, InternedUrl>,
    /// Ids available for reuse.
    free: BTreeSet<u32>,
    /// Estimated bytes of all URLs.
    bytes: i64,
}

impl InternedUrl {
    fn bytes(&self) -> i64 {
        (URL_OVERHEAD_BYTES + self.text.len()) as i64
    }
}

impl SharedUrls {
    pub(crate) fn read<R>(&self, f: impl FnOnce(&UrlTable) -> R) -> R {
        self.0.read(f)
    }

    pub(crate) fn write<R>(&self, change: impl FnOnce(&mut UrlTable) -> R) -> R {
        self.0.write(change)
    }
}

/// Splits a URL into the part that is worth sharing and the rest.
pub(crate) fn split(url: &str) -> (&str, &str) {
    let at = url.find(['?', '#']).unwrap_or(url.len());
    url.split_at_checked(at).unwrap_or((url, ""))
}

impl UrlTable {
    pub(crate) fn get(&self, id: u32) -> Option<(ServiceKey, &str)> {
        self.urls.get(&id).map(|url| (url.key, &*url.text))
    }

    /// Adds a reference to a URL and returns its id, or `None` if it cannot be interned.
    pub(crate) fn intern(&mut self, key: ServiceKey, text: &str) -> Option<u32> {
        if let Some(id) = self.ids.get(&key) {
            let url = self.urls.get_mut(id)?;
            if *url.text != *text {
                return None;
            }
            url.ref_count = url.ref_count.checked_add(1)?;
            return Some(*id);
        }
        if self.urls.len() >= MAX_URLS || text.len() > MAX_URL_BYTES {
            return None;
        }
        let free = self.free.pop_first();
        let id = free.unwrap_or_else(|| u32::try_from(self.urls.len()).unwrap_or(u32::MAX));
        self.ids.insert(key, id);
        let text = text.into();
        let url = InternedUrl {
            key,
            text,
            ref_count: 1,
        };
        self.bytes += url.bytes();
        self.urls.insert(id, url);
        Some(id)
    }

    /// Drops a reference, and deletes the URL with the last one.
    pub(crate) fn release(&mut self, id: u32) {
        let Some(url) = self.urls.get_mut(&id) else {
            return;
        };
        url.ref_count = url.ref_count.saturating_sub(1);
        if url.ref_count > 0 {
            return;
        }
        if let Some(url) = self.urls.remove(&id) {
            self.ids.remove(&url.key);
            self.bytes -= url.bytes();
        }
        self.free.insert(id);
        if self.urls.is_empty() {
            self.free.clear();
        }
    }

    /// Returns the estimated size of a URL if it has exactly one reference, and otherwise 0. The
    /// first reference allocates this much and the last frees it.
    pub(crate) fn exclusive_bytes(&self, id: u32) -> i64 {
        let url = self.urls.get(&id).filter(|url| url.ref_count == 1);
        url.map_or(0, InternedUrl::bytes)
    }

    /// The number of URLs and their estimated bytes.
    pub(crate) fn usage(&self) -> (usize, i64) {
        (self.urls.len(), self.bytes)
    }

    /// Recomputes the estimated size of all URLs.
    pub(crate) fn recount_bytes(&self) -> i64 {
        self.urls.values().map(InternedUrl::bytes).sum()
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    #[test]
    fn url_is_kept_while_referenced() {
        let mut table = UrlTable::default();
        let (a, b) = (ServiceKey(1), ServiceKey(2));
        assert_eq!(table.intern(a, "https://a/"), Some(0));
        assert_eq!(table.intern(b, "https://b/"), Some(1));
        assert_eq!(table.intern(a, "https://a/"), Some(0));
        assert_eq!(
            table.intern(a, "https://other/"),
            None,
            "a key maps to only one URL"
        );
        assert_eq!(table.usage(), (2, 2 * (URL_OVERHEAD_BYTES as i64 + 10)));
        assert_eq!(table.usage().1, table.recount_bytes());
        table.release(0);
        assert_eq!(table.get(0), Some((a, "https://a/")));
        table.release(0);
        assert_eq!(table.get(0), None);
        assert_eq!(table.intern(a, "https://a/"), Some(0), "ids are reused");
        table.release(0);
        table.release(1);
        assert_eq!((table.usage(), table.recount_bytes()), ((0, 0), 0));
    }

    #[test]
    fn table_size_is_limited() {
        let mut table = UrlTable::default();
        assert_eq!(
            table.intern(ServiceKey(0), &"x".repeat(MAX_URL_BYTES + 1)),
            None
        );
        for key in 0..MAX_URLS as u64 {
            assert!(table.intern(ServiceKey(key), "https://a/").is_some());
        }
        let extra = ServiceKey(MAX_URLS as u64);
        assert_eq!(table.intern(extra, "https://a/"), None);
        table.release(77);
        assert_eq!(table.intern(extra, "https://a/"), Some(77));
    }

    #[test]
    fn query_and_fragment_are_not_interned() {
        assert_eq!(split("https://a/b?c#d"), ("https://a/b", "?c#d"));
        assert_eq!(split("https://a/b#d?c"), ("https://a/b", "#d?c"));
        assert_eq!(split("https://a/"), ("https://a/", ""));
    }
}
