//! What a service shows to people beside its name (`mdui:UIInfo`): what it is for, its pages and its logos.
//!
//! Pages of the identity provider show these parts, so each is bounded, and no address can run a script. One that does not
//! fit is left out without a word: sign-in does not need it.

use super::endpoint::url;
use super::{Logo, METADATA, Texts, UI, XML};
use crate::xml::{Element, one_line};

/// Most languages of one text.
const LANGUAGES_MAX: usize = 40;
/// Longest language tag, in bytes.
const LANGUAGE_MAX: usize = 35;
/// A longer description is cut, in characters.
const DESCRIPTION_MAX: usize = 1_000;
/// Longest address, in bytes.
const URL_MAX: usize = 2_000;
/// Most logos of a service.
const LOGOS_MAX: usize = 4;
/// Longest `data:` address of a logo, in bytes.
const IMAGE_MAX: usize = 16 * 1024;
/// Without SVG, which can contain scripts.
const IMAGE_TYPES: [&str; 5] = ["png", "gif", "jpeg", "jpg", "webp"];

/// The `UIInfo` elements of a role.
pub(super) fn infos(role: &Element) -> impl Iterator<Item = &Element> {
    let extensions = role.children(METADATA, "Extensions");
    extensions.flat_map(|extensions| extensions.children(UI, "UIInfo"))
}

/// What the service is for, each text in one line.
pub(super) fn descriptions(role: &Element) -> Texts {
    texts(role, "Description", |text| {
        let line = one_line(text, DESCRIPTION_MAX);
        (!line.is_empty()).then_some(line)
    })
}

/// The addresses in the elements of this name.
pub(super) fn pages(role: &Element, name: &'static str) -> Texts {
    texts(role, name, page)
}

pub(super) fn logos(role: &Element) -> Vec<Logo> {
    let logos = infos(role).flat_map(|info| info.children(UI, "Logo"));
    logos.filter_map(logo).take(LOGOS_MAX).collect()
}

/// A logo that a page with TLS can show.
pub(super) fn logo(element: &Element) -> Option<Logo> {
    let pixels = |name| element.attribute(name)?.trim().parse().ok();
    let text = element.text().ok()?;
    let is_tls = |url: &String| url.to_ascii_lowercase().starts_with("https:");
    Some(Logo {
        url: image(text).or_else(|| page(text).filter(is_tls))?,
        width: pixels("width")?,
        height: pixels("height")?,
    })
}

fn texts(role: &Element, name: &'static str, read: impl Fn(&str) -> Option<String>) -> Texts {
    let elements = infos(role).flat_map(|info| info.children(UI, name));
    let texts = elements.filter_map(|element| {
        let language = element.attribute_in(XML, "lang").unwrap_or("");
        let text = read(element.text().ok()?)?;
        (language.len() <= LANGUAGE_MAX).then(|| (language.to_owned(), text))
    });
    texts.take(LANGUAGES_MAX).collect()
}

fn page(text: &str) -> Option<String> {
    (text.len() <= URL_MAX).then(|| url(text, "URL").ok())?
}

/// A small picture that stands in the address itself.
fn image(text: &str) -> Option<String> {
    let (kind, data) = text.strip_prefix("data:image/")?.split_once(";base64,")?;
    if !IMAGE_TYPES.contains(&kind) || text.len() > IMAGE_MAX {
        return None;
    }
    let data: String = data.split_ascii_whitespace().collect();
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    (!data.is_empty() && data.bytes().all(is_base64))
        .then(|| format!("data:image/{kind};base64,{data}"))
}
