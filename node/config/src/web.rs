//! `[web]`: the pages that users see.

use std::path::PathBuf;

use super::mail::ConfigLanguage;
use super::notice::NoticeConfig;
use super::schema::section;
use super::themes::ThemeConfigs;
use super::types::{Color, ConfigDuration, LinkUrl, SameSite};

section! {
    /// The login page and other pages that users see.
    pub struct WebConfig("web") {
        /// Name of your organization, shown in the page title and on every page.
        title: String = "Castor", Shared;
        /// File name of an image in `web.asset_folder`, shown above the form.
        logo: Option<String> = "", Shared;
        /// Whether the title appears beside the logo. Turn it off if the logo contains the name.
        show_title: bool = "true", Shared;
        /// Color of buttons and links.
        primary_color: Color = "#1f4e79", Shared;
        /// File name of an image in `web.asset_folder` that fills the background of the login pages.
        background: Option<String> = "", Shared;
        /// Whether pages are dark for users whose system is in dark mode.
        dark_mode: bool = "true", Shared;
        /// File name of the logo in dark mode. Defaults to `web.logo`.
        dark_logo: Option<String> = "", Shared;
        /// Color of buttons and links in dark mode. Defaults to a lighter shade of `web.primary_color`.
        dark_color: Option<Color> = "", Shared;
        /// [Themes](../operating/pages.md#per-service-themes) by name. The field `theme` of a service
        /// definition selects one.
        themes: Option<ThemeConfigs> = "", Shared;
        /// [Language](../operating/pages.md#languages) of pages and emails for users who request
        /// no available language.
        default_language: ConfigLanguage = "en", Shared;
        /// Directory with [templates and message files](http.md#pages) that override the built-in
        /// files of the same name. Changes to the files take effect without a restart.
        template_folder: Option<PathBuf> = "", Restart;
        /// Directory with images and style sheets that override the built-in files of the same
        /// name. Changes to the files take effect without a restart.
        asset_folder: Option<PathBuf> = "", Restart;
        /// How long a login page can stay open before its form expires.
        login_flow_lifetime: ConfigDuration = "1h" in "1m"..="24h", Shared;
        /// Whether the login form shows the checkbox "Ask before I am signed in to other applications" (`warn`).
        offer_warn: bool = "true", Shared;
    }
    sections {
        /// Cookies.
        cookie: CookieConfig,
        /// Help links.
        help: HelpLinksConfig,
        /// A notice above the login form.
        notice: NoticeConfig,
    }
}

section! {
    /// Cookies.
    pub struct CookieConfig("web.cookie") {
        /// `SameSite` attribute of the cookies. `none` is required if services send `gateway`
        /// requests from a frame.
        same_site: SameSite = "none", Shared;
        /// How long after login a browser keeps the session cookie, even if it is restarted. If
        /// unset, it keeps the cookie until it closes. Remember-me sessions are not affected.
        max_age: Option<ConfigDuration> = "" in "1s"..="90d", Shared;
        /// Whether the session cookie is valid only from the IP address that it was issued to (for
        /// IPv6, the same /64). Users whose address changes must log in again. Logout always works.
        pin_to_address: bool = "false", Shared;
        /// Whether the session cookie is valid only with the `User-Agent` that it was issued to.
        /// Users must log in again after a browser update. Logout always works.
        pin_to_user_agent: bool = "false", Shared;
    }
}

section! {
    /// Help links on the pages that report a problem with an [account](../operating/directory.md#expired-locked-and-disabled-accounts).
    pub struct HelpLinksConfig("web.help") {
        /// Link for users whose password is forgotten, has expired, expires soon or must be
        /// changed. It also appears on the login page.
        password: Option<LinkUrl> = "", Shared;
        /// Link for users whose account is locked after wrong passwords.
        locked: Option<LinkUrl> = "", Shared;
        /// Link for users whose account is disabled or has expired.
        disabled: Option<LinkUrl> = "", Shared;
        /// Link for users whose account may not be used at this time or from this location.
        restricted: Option<LinkUrl> = "", Shared;
        /// Link for users who need a [second factor](../operating/factors.md), or will need one
        /// soon.
        factor: Option<LinkUrl> = "", Shared;
    }
}
