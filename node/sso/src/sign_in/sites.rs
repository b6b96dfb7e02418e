//! Castor's own sites as services: the operator console and the account page.
//!
//! They need no service definition, and no definition can shadow or break them, because their
//! service URLs have a dedicated scheme that is matched first. The browser never visits such a URL.
//! The ticket is sent to a path on the current host, so no request can direct it elsewhere.

use std::sync::Arc;

use super::request::RequestContext;
use castor_config::Config;
use castor_services::RegisteredService;
use castor_services::definition::DefinitionReport;
use castor_services::dot_segments::has_dot_segment;
use castor_services::service_url::ServiceUrl;
use castor_web::paths;

/// The prefix of the service URLs of all built-in sites.
pub const SCHEME: &str = "castor://";

/// A site that Castor itself serves behind the login page.
#[derive(Debug)]
pub struct BuiltInSite {
    /// The service URL. A location within the site may follow after a `?`.
    pub service: &'static str,
    /// The path below the prefix.
    pub path: &'static str,
    /// The service id in tickets. It is negative, unlike the ids of service definitions.
    pub id: i64,
    /// The name on the login page, or its message key.
    name: &'static str,
    is_enabled: fn(&Config) -> bool,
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

/// The account page of each user.
pub const ACCOUNT: BuiltInSite = BuiltInSite {
    service: "castor://account",
    path: paths::ACCOUNT,
    id: -2,
    name: "account",
    is_enabled: |_| true,
    ignores_trusted_browser: true,
};

impl BuiltInSite {
    /// Returns the location within this site, or `None` if the service URL does not belong to it.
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

/// Resolves the service URL of a built-in site to its base URL and definition. The location is
/// used only for the redirect and is not stored in the session, because it may reveal whom an
/// operator searched for.
pub fn find_site(
    context: &RequestContext<'_>,
    url: &ServiceUrl,
) -> Option<(ServiceUrl, Arc<RegisteredService>)> {
    let config = context.sso.config.load();
    let mut sites = [CONSOLE, ACCOUNT].into_iter();
    let (site, location) = sites.find_map(|site| {
        let location = site.location(url.as_str())?;
        (site.is_enabled)(&config).then_some((site, location))
    })?;
    let mut service = site.definition(
        &context.message(site.name),
        &mut DefinitionReport::default(),
    )?;
    service.redirect_url = Some(format!("{}{}{location}", context.sso.prefix(), site.path));
    Some((ServiceUrl::parse(site.service).ok()?, Arc::new(service)))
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
