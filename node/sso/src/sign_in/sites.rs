//! Castor's own sites, as applications that people sign in to: the console for operators, and everybody's account.
//!
//! They need no service definition, and no definition can hide or break them: their service URLs have a scheme of their own,
//! which is looked at first. The browser never goes to such a URL. The ticket is sent to a path on the host that the browser has
//! already, so no request can direct it elsewhere.

use std::sync::Arc;

use crate::sign_in::request::RequestContext;
use castor_config::Config;
use castor_services::RegisteredService;
use castor_services::definition::DefinitionReport;
use castor_services::dot_segments::has_dot_segment;
use castor_services::service_url::ServiceUrl;
use castor_web::paths;

/// How the service URLs of all sites begin.
pub const SCHEME: &str = "castor://";

/// How a site is known at the login page.
#[derive(Debug)]
pub struct BuiltInSite {
    /// Its service URL. After a `?` it can have a place within the site.
    pub service: &'static str,
    /// Its path below the prefix.
    pub path: &'static str,
    /// Its id in tickets. Definitions have ids from 0 upwards.
    pub id: i64,
    /// Its name on the login page, or the key of the text with it.
    name: &'static str,
    /// Whether it exists.
    is_enabled: fn(&Config) -> bool,
    /// Whether an earlier second factor in the same browser does not count.
    ignores_trusted_browser: bool,
}

/// The console for operators.
pub const CONSOLE: BuiltInSite = BuiltInSite {
    service: "castor://console",
    path: paths::CONSOLE,
    id: -1,
    name: "Castor Console",
    is_enabled: |config| config.console.is_enabled(),
    ignores_trusted_browser: false,
};

/// Everybody's own account.
pub const ACCOUNT: BuiltInSite = BuiltInSite {
    service: "castor://account",
    path: paths::ACCOUNT,
    id: -2,
    name: "account",
    is_enabled: |_| true,
    ignores_trusted_browser: true,
};

impl BuiltInSite {
    /// The place within this site that a service URL names; `None` for the URL of something else.
    fn location<'u>(&self, url: &'u str) -> Option<&'u str> {
        let location = match url.strip_prefix(self.service)? {
            "" => "",
            rest => rest.strip_prefix('?')?,
        };
        let has_valid_start = location.is_empty() || location.starts_with(['/', '?']);
        let path = location.split('?').next().unwrap_or_default();
        (has_valid_start && !has_dot_segment(path)).then_some(location)
    }

    pub(super) fn definition(
        &self,
        name: &str,
        report: &mut DefinitionReport,
    ) -> Option<RegisteredService> {
        let json = serde_json::json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "id": 0,
            "name": name,
            "serviceId": self.service,
            "logoutType": "NONE",
        });
        let mut service = RegisteredService::parse(&json.to_string(), report)?;
        service.id = self.id;
        service.factors.require_if_enrolled = true;
        service.factors.ignore_trusted_browser = self.ignores_trusted_browser;
        Some(service)
    }
}

impl RequestContext<'_> {
    /// The definition of a site if the URL is that of one, and the URL without the place. The place is for the redirect only: it
    /// may say whom somebody searched for, so the session does not keep it.
    pub fn find_site(&self, url: &ServiceUrl) -> Option<(ServiceUrl, Arc<RegisteredService>)> {
        let config = self.sso.config.load();
        let mut sites = [CONSOLE, ACCOUNT].into_iter();
        let (site, location) = sites.find_map(|site| {
            let location = site.location(url.as_str())?;
            (site.is_enabled)(&config).then_some((site, location))
        })?;
        let mut service =
            site.definition(&self.message(site.name), &mut DefinitionReport::default())?;
        service.redirect_url = Some(format!("{}{}{location}", self.sso.prefix(), site.path));
        Some((ServiceUrl::parse(site.service).ok()?, Arc::new(service)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_definitions_are_valid() {
        for site in [CONSOLE, ACCOUNT] {
            let mut report = DefinitionReport::default();
            assert!(site.definition(site.name, &mut report).is_some());
            assert_eq!(
                format!("{report:?}"),
                format!("{:?}", DefinitionReport::default())
            );
            assert!(site.service.starts_with(SCHEME));
        }
    }
}
