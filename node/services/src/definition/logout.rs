//! Parses `logoutType` and `logoutUrl`.

use super::reader::{self, FieldReader};

/// How a service is notified of a logout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogoutType {
    /// A node posts the logout request to the service.
    BackChannel,
    /// The browser carries the logout request.
    FrontChannel,
    /// The service is not notified.
    None,
}

pub(super) fn read_type(fields: &mut FieldReader<'_, '_>) -> LogoutType {
    match fields.text("logoutType").as_deref() {
        None | Some("BACK_CHANNEL") => LogoutType::BackChannel,
        Some("FRONT_CHANNEL") => LogoutType::FrontChannel,
        Some("NONE") => LogoutType::None,
        Some(_) => {
            fields.error_at("logoutType", "must be BACK_CHANNEL, FRONT_CHANNEL or NONE");
            LogoutType::None
        }
    }
}

pub(super) fn read_urls(fields: &mut FieldReader<'_, '_>) -> Vec<String> {
    let urls: Vec<String> = fields
        .text("logoutUrl")
        .iter()
        .flat_map(|list| list.split(','))
        .map(|url| url.trim().to_owned())
        .filter(|url| !url.is_empty())
        .collect();
    if !urls.iter().all(|url| reader::is_web_url(url)) {
        fields.error_at(
            "logoutUrl",
            "must be http or https URLs, separated by commas",
        );
    }
    urls
}
