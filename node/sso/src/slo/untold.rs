//! Describes an application that could not be told, for the log and the audit record: name, URL and reason.

use super::recipients::{Notice, Unwritten};
use castor_services::url::{path_end, without_session};
use castor_url::Url;

/// Most characters of each part.
const PART_MAX: usize = 160;

/// Longest list, in bytes, without the number of applications that are left out. The audit record cuts longer texts.
const LIST_MAX: usize = 1_500;

/// An application that could not be told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Untold {
    /// Name of its service definition.
    pub(super) name: String,
    /// The URL of the request, without query, fragment, session id and user name.
    pub(super) place: String,
    /// The result of the last attempt.
    pub(super) why: String,
}

impl Untold {
    pub(super) fn of(notice: &Notice, why: &str) -> Self {
        Self::new(&notice.name, &notice.url, why)
    }

    /// An application whose request could not be written.
    pub(super) fn unwritten(one: &Unwritten) -> Self {
        Self::new(&one.name, &one.visit.1.url, &one.why)
    }

    fn new(name: &str, url: &str, why: &str) -> Self {
        Self {
            name: cut(name),
            place: cut(&place(url)),
            why: cut(why),
        }
    }

    pub(super) fn by_no_browser(notice: &Notice) -> Self {
        Self::of(notice, "no browser fetches it")
    }
}

/// A list of applications in one line.
pub(super) fn list(untold: &[Untold]) -> String {
    let mut text = String::new();
    for (at, one) in untold.iter().enumerate() {
        let next = format!("{} at {} ({})", one.name, one.place, one.why);
        let joint = if text.is_empty() { "" } else { ", " };
        if text.len() + next.len() > LIST_MAX {
            text.push_str(&format!("{joint}{} more", untold.len() - at));
            break;
        }
        text.push_str(joint);
        text.push_str(&next);
    }
    text
}

fn place(url: &str) -> String {
    let url = without_session(url);
    match Url::parse(&url) {
        Some(url) => url.root() + url.path(),
        None => url.get(..path_end(&url)).unwrap_or_default().to_owned(),
    }
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(PART_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_secret_of_a_url_is_named() {
        for (url, named) in [
            ("https://a.edu/x?ticket=1#y", "https://a.edu/x"),
            ("https://a.edu/x;jsessionid=AB/y#z", "https://a.edu/x/y"),
            ("https://u:p@a.edu:8443/", "https://a.edu:8443/"),
            ("app://phone/@x", "app://phone/@x"),
            ("https://a.edu", "https://a.edu"),
        ] {
            assert_eq!(place(url), named);
        }
    }

    #[test]
    fn a_list_is_bounded_and_says_how_many_are_left_out() {
        let one = Untold {
            name: cut(&"é".repeat(500)),
            place: "https://a.edu/".to_owned(),
            why: "timeout".to_owned(),
        };
        assert_eq!(one.name.chars().count(), PART_MAX + 1);
        let text = list(&vec![one.clone(); 200]);
        assert!(text.len() < LIST_MAX + 20, "{}", text.len());
        assert!(text.ends_with("(timeout), 196 more"), "{text}");
        assert!(list(&[one]).ends_with("at https://a.edu/ (timeout)"));
        assert_eq!(list(&[]), "");
    }
}
