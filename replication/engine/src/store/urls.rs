//! URLs of services that many sessions share, each stored once.
//!
//! Many users visit few services. The part of a URL before its query is stored here with its
//! [`ServiceKey`], and sessions store only a small number for it. Guarantees: there are at most [`URLS_MAX`]
//! URLs of at most [`URL_MAX`] bytes, and each is deleted with the last session that uses it. A session
//! stores any other URL itself.

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::delta::ServiceKey;

use crate::store::sync::Lock;

/// Most URLs in this table.
const URLS_MAX: usize = 16_384;

/// Longest URL in this table, in bytes.
const URL_MAX: usize = 512;

/// What a URL takes in addition to its text, in bytes, as estimated: its places in two maps, and the
/// allocation.
const URL_BYTES: usize = 112;

struct Url {
    key: ServiceKey,
    text: Box<str>,
    /// How many visits use it.
    uses: u32,
}

/// The URLs behind one lock. It is taken after all other locks, and only for a short time.
#[derive(Default)]
pub(crate) struct Urls(Lock<UrlTable>);

#[derive(Default)]
pub(crate) struct UrlTable {
    numbers: BTreeMap<ServiceKey, u32>,
    urls: BTreeMap<u32, Url>,
    /// Numbers that were in use and are free again.
    free: BTreeSet<u32>,
    /// Estimated bytes of all URLs.
    bytes: i64,
}

impl Url {
    fn bytes(&self) -> i64 {
        (URL_BYTES + self.text.len()) as i64
    }
}

impl Urls {
    pub(crate) fn read<R>(&self, look: impl FnOnce(&UrlTable) -> R) -> R {
        self.0.read(look)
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
    /// The key and the text for a number.
    pub(crate) fn get(&self, number: u32) -> Option<(ServiceKey, &str)> {
        self.urls.get(&number).map(|url| (url.key, &*url.text))
    }

    /// Adds a use of a URL and returns its number; `None` if the URL is not stored here.
    pub(crate) fn add_use(&mut self, key: ServiceKey, text: &str) -> Option<u32> {
        if let Some(number) = self.numbers.get(&key) {
            let url = self.urls.get_mut(number)?;
            if *url.text != *text {
                return None;
            }
            url.uses = url.uses.checked_add(1)?;
            return Some(*number);
        }
        if self.urls.len() >= URLS_MAX || text.len() > URL_MAX {
            return None;
        }
        let free = self.free.pop_first();
        let number = free.unwrap_or_else(|| u32::try_from(self.urls.len()).unwrap_or(u32::MAX));
        self.numbers.insert(key, number);
        let text = text.into();
        let url = Url { key, text, uses: 1 };
        self.bytes += url.bytes();
        self.urls.insert(number, url);
        Some(number)
    }

    /// Removes a use.
    pub(crate) fn give_back(&mut self, number: u32) {
        let Some(url) = self.urls.get_mut(&number) else {
            return;
        };
        url.uses = url.uses.saturating_sub(1);
        if url.uses > 0 {
            return;
        }
        if let Some(url) = self.urls.remove(&number) {
            self.numbers.remove(&url.key);
            self.bytes -= url.bytes();
        }
        self.free.insert(number);
        if self.urls.is_empty() {
            self.free.clear();
        }
    }

    /// Estimated bytes of a URL if it has only one use; 0 if it has more. This is what its first use adds and
    /// its last one frees.
    pub(crate) fn alone(&self, number: u32) -> i64 {
        let url = self.urls.get(&number).filter(|url| url.uses == 1);
        url.map_or(0, Url::bytes)
    }

    /// The number of URLs and their estimated bytes.
    pub(crate) fn held(&self) -> (usize, i64) {
        (self.urls.len(), self.bytes)
    }

    /// The estimated bytes of all URLs, computed anew.
    pub(crate) fn recount_bytes(&self) -> i64 {
        self.urls.values().map(Url::bytes).sum()
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_kept_while_it_is_used() {
        let mut known = UrlTable::default();
        let (a, b) = (ServiceKey(1), ServiceKey(2));
        assert_eq!(known.add_use(a, "https://a/"), Some(0));
        assert_eq!(known.add_use(b, "https://b/"), Some(1));
        assert_eq!(known.add_use(a, "https://a/"), Some(0));
        assert_eq!(
            known.add_use(a, "https://other/"),
            None,
            "one key, one text"
        );
        assert_eq!(known.held(), (2, 2 * (URL_BYTES as i64 + 10)));
        assert_eq!(known.held().1, known.recount_bytes());
        known.give_back(0);
        assert_eq!(known.get(0), Some((a, "https://a/")));
        known.give_back(0);
        assert_eq!(known.get(0), None);
        assert_eq!(known.add_use(a, "https://a/"), Some(0), "numbers come back");
        known.give_back(0);
        known.give_back(1);
        assert_eq!((known.held(), known.recount_bytes()), ((0, 0), 0));
    }

    #[test]
    fn there_are_no_more_than_so_many() {
        let mut known = UrlTable::default();
        assert_eq!(known.add_use(ServiceKey(0), &"x".repeat(URL_MAX + 1)), None);
        for key in 0..URLS_MAX as u64 {
            assert!(known.add_use(ServiceKey(key), "https://a/").is_some());
        }
        let one_more = ServiceKey(URLS_MAX as u64);
        assert_eq!(known.add_use(one_more, "https://a/"), None);
        known.give_back(77);
        assert_eq!(known.add_use(one_more, "https://a/"), Some(77));
    }

    #[test]
    fn queries_and_fragments_are_not_kept_once() {
        assert_eq!(split("https://a/b?c#d"), ("https://a/b", "?c#d"));
        assert_eq!(split("https://a/b#d?c"), ("https://a/b", "#d?c"));
        assert_eq!(split("https://a/"), ("https://a/", ""));
    }
}
