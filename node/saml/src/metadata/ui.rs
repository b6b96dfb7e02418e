//! Parses an SP's `mdui:UIInfo`: its description, links and logos.
//!
//! The IdP's pages display these values, so each has a size limit, and no URL can run a script.
//! Invalid values are dropped silently, because login does not depend on them.

use super::endpoint::parse_web_url;
use super::{LocalizedStrings, Logo, METADATA, UI, XML};
use crate::xml::{Element, to_single_line};

const MAX_LANGUAGES: usize = 40;
const MAX_LANGUAGE_TAG_BYTES: usize = 35;
/// Longer descriptions are truncated.
const MAX_DESCRIPTION_CHARS: usize = 1_000;
const MAX_URL_BYTES: usize = 2_000;
const MAX_LOGOS: usize = 4;
const MAX_DATA_URL_BYTES: usize = 16 * 1024;
/// Excludes SVG, which can contain scripts.
const IMAGE_TYPES: [&str; 5] = ["png", "gif", "jpeg", "jpg", "webp"];

pub(super) fn ui_infos(role: &Element) -> impl Iterator<Item = &Element> {
    let extensions = role.children(METADATA, "Extensions");
    extensions.flat_map(|extensions| extensions.children(UI, "UIInfo"))
}

/// Returns the descriptions, each reduced to a single line.
pub(super) fn descriptions(role: &Element) -> LocalizedStrings {
    parse_localized(role, "Description", |text| {
        let line = to_single_line(text, MAX_DESCRIPTION_CHARS);
        (!line.is_empty()).then_some(line)
    })
}

/// Returns the URLs in the elements with this name.
pub(super) fn page_urls(role: &Element, name: &'static str) -> LocalizedStrings {
    parse_localized(role, name, parse_page_url)
}

pub(super) fn logos(role: &Element) -> Vec<Logo> {
    let logos = ui_infos(role).flat_map(|info| info.children(UI, "Logo"));
    logos.filter_map(parse_logo).take(MAX_LOGOS).collect()
}

/// Accepts only logos that an HTTPS page can display.
pub(super) fn parse_logo(element: &Element) -> Option<Logo> {
    let pixels = |name| element.attribute(name)?.trim().parse().ok();
    let text = element.text().ok()?;
    let is_https = |url: &String| url.to_ascii_lowercase().starts_with("https:");
    Some(Logo {
        url: parse_data_url(text).or_else(|| parse_page_url(text).filter(is_https))?,
        width: pixels("width")?,
        height: pixels("height")?,
    })
}

fn parse_localized(
    role: &Element,
    name: &'static str,
    parse: impl Fn(&str) -> Option<String>,
) -> LocalizedStrings {
    let elements = ui_infos(role).flat_map(|info| info.children(UI, name));
    let texts = elements.filter_map(|element| {
        let language = element.attribute_ns(XML, "lang").unwrap_or("");
        let text = parse(element.text().ok()?)?;
        (language.len() <= MAX_LANGUAGE_TAG_BYTES).then(|| (language.to_owned(), text))
    });
    texts.take(MAX_LANGUAGES).collect()
}

fn parse_page_url(text: &str) -> Option<String> {
    (text.len() <= MAX_URL_BYTES).then(|| parse_web_url(text, "URL").ok())?
}

/// Accepts a small image in a `data:` URL.
fn parse_data_url(text: &str) -> Option<String> {
    let (kind, data) = text.strip_prefix("data:image/")?.split_once(";base64,")?;
    if !IMAGE_TYPES.contains(&kind) || text.len() > MAX_DATA_URL_BYTES {
        return None;
    }
    let data: String = data.split_ascii_whitespace().collect();
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    (!data.is_empty() && data.bytes().all(is_base64))
        .then(|| format!("data:image/{kind};base64,{data}"))
}
