//! What a service shows to people beside its name (`mdui:UIInfo`): what it is for, its pages and its logos.
//!
//! Pages of the identity provider show these parts, so each is bounded, and no address can run a script. One that does not
//! fit is left out without a word: sign-in does not need it.

use super::endpoint::parse_web_url;
use super::{LocalizedStrings, Logo, METADATA, UI, XML};
use crate::xml::{Element, to_single_line};

/// Most languages of one text.
const MAX_LANGUAGES: usize = 40;
/// Longest language tag, in bytes.
const MAX_LANGUAGE_TAG_BYTES: usize = 35;
/// A longer description is cut, in characters.
const MAX_DESCRIPTION_CHARS: usize = 1_000;
/// Longest address, in bytes.
const MAX_URL_BYTES: usize = 2_000;
/// Most logos of a service.
const MAX_LOGOS: usize = 4;
/// Longest `data:` address of a logo, in bytes.
const MAX_DATA_URL_BYTES: usize = 16 * 1024;
/// Without SVG, which can contain scripts.
const IMAGE_TYPES: [&str; 5] = ["png", "gif", "jpeg", "jpg", "webp"];

/// The `UIInfo` elements of a role.
pub(super) fn ui_infos(role: &Element) -> impl Iterator<Item = &Element> {
    let extensions = role.children(METADATA, "Extensions");
    extensions.flat_map(|extensions| extensions.children(UI, "UIInfo"))
}

/// What the service is for, each text in one line.
pub(super) fn descriptions(role: &Element) -> LocalizedStrings {
    parse_localized(role, "Description", |text| {
        let line = to_single_line(text, MAX_DESCRIPTION_CHARS);
        (!line.is_empty()).then_some(line)
    })
}

/// The addresses in the elements of this name.
pub(super) fn page_urls(role: &Element, name: &'static str) -> LocalizedStrings {
    parse_localized(role, name, parse_page_url)
}

pub(super) fn logos(role: &Element) -> Vec<Logo> {
    let logos = ui_infos(role).flat_map(|info| info.children(UI, "Logo"));
    logos.filter_map(parse_logo).take(MAX_LOGOS).collect()
}

/// A logo that a page with TLS can show.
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

/// A small picture that stands in the address itself.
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
