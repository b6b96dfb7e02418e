//! Castor's own sites, as applications that people sign in to: the console for operators, and everybody's account.
//!
//! They need no service definition, and no definition can hide or break them: their service URLs have a scheme of their own,
//! which is looked at first. The browser never goes to such a URL. The ticket is sent to a path on the host that the browser has
//! already, so no request can direct it elsewhere.

use std::sync::Arc;

use crate::sign_in::request::RequestContext;
use castor_config::Config;
use castor_services::RegisteredService;
use castor_services::definition::Report;
use castor_services::dots::has_dots;
use castor_services::service_url::ServiceUrl;
use castor_web::paths;

/// How the service URLs of all sites begin.
pub const SCHEME: &str = "castor://";

/// How a site is known at the login page.
#[derive(Debug)]
pub struct Entry {
    /// Its service URL. After a `?` it can have a place within the site.
    pub service: &'static str,
    /// Its path below the prefix.
    pub path: &'static str,
    /// Its id in tickets. Definitions have ids from 0 upwards.
    pub id: i64,
    /// Its name on the login page, or the key of the text with it.
    name: &'static str,
    /// Whether it exists.
    is_on: fn(&Config) -> bool,
    /// Whether an earlier second factor in the same browser does not count.
    asks_again: bool,
}

/// The console for operators.
pub const CONSOLE: Entry = Entry {
    service: "castor://console",
    path: paths::CONSOLE,
    id: -1,
    name: "Castor Console",
    is_on: |config| config.console.is_on(),
    asks_again: false,
};

/// Everybody's own account.
pub const ACCOUNT: Entry = Entry {
    service: "castor://account",
    path: paths::ACCOUNT,
    id: -2,
    name: "account",
    is_on: |_| true,
    asks_again: true,
};

impl Entry {
    /// The place within this site that a service URL names; `None` for the URL of something else.
    fn place<'u>(&self, url: &'u str) -> Option<&'u str> {
        let place = match url.strip_prefix(self.service)? {
            "" => "",
            more => more.strip_prefix('?')?,
        };
        let begins = place.is_empty() || place.starts_with(['/', '?']);
        let path = place.split('?').next().unwrap_or_default();
        (begins && !has_dots(path)).then_some(place)
    }

    pub(super) fn definition(&self, name: &str, report: &mut Report) -> Option<RegisteredService> {
        let text = serde_json::json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "id": 0,
            "name": name,
            "serviceId": self.service,
            "logoutType": "NONE",
        });
        let mut entry = RegisteredService::read(&text.to_string(), report)?;
        entry.id = self.id;
        entry.factors.of_owners = true;
        entry.factors.no_remembered = self.asks_again;
        Some(entry)
    }
}

impl RequestContext<'_> {
    /// The definition of a site if the URL is that of one, and the URL without the place. The place is for the redirect only: it
    /// may say whom somebody searched for, so the session does not keep it.
    pub fn find_site(&self, url: &ServiceUrl) -> Option<(ServiceUrl, Arc<RegisteredService>)> {
        let config = self.sso.config.load();
        let mut sites = [CONSOLE, ACCOUNT].into_iter();
        let (site, place) = sites.find_map(|site| {
            let place = site.place(url.as_str())?;
            (site.is_on)(&config).then_some((site, place))
        })?;
        let mut entry = site.definition(&self.text(site.name), &mut Report::default())?;
        entry.redirect_url = Some(format!("{}{}{place}", self.sso.prefix(), site.path));
        Some((ServiceUrl::parse(site.service).ok()?, Arc::new(entry)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_are_good_definitions() {
        for site in [CONSOLE, ACCOUNT] {
            let mut report = Report::default();
            assert!(site.definition(site.name, &mut report).is_some());
            assert_eq!(format!("{report:?}"), format!("{:?}", Report::default()));
            assert!(site.service.starts_with(SCHEME));
        }
    }
}
