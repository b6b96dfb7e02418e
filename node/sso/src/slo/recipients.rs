//! Chooses how each visited service of a session is notified.

use std::sync::Arc;

use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::time::TicketTime;

use super::{LogoutChannel, LogoutMessage, NoLogoutMessage};
use castor_outbound::NetworkScope;
use castor_services::ServiceRegistry;
use castor_services::definition::{LogoutType, RegisteredService};
use castor_services::url::strip_jsessionid;
use castor_user::User;
use castor_web::headers;

/// The console and the account page need no logout request, because they use the SSO session
/// itself.
const BUILT_IN_SCHEME: &str = "castor://";

/// A logout request to one URL of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogoutRecipient {
    pub(super) key: ServiceKey,
    pub(super) stamp: TicketTime,
    pub(super) ticket: String,
    /// The user's name at the service.
    pub(super) user: Option<String>,
    pub(super) url: String,
    pub(super) scope: NetworkScope,
    /// The name of the service.
    pub(super) name: String,
    /// `None` for a CAS service.
    pub(super) message: Option<LogoutMessage>,
}

/// A service whose logout request could not be built yet.
#[derive(Debug, Clone)]
pub(super) struct DeferredRecipient {
    pub(super) visit: (ServiceKey, ServiceUse),
    /// The name of the service.
    pub(super) name: String,
    pub(super) reason: String,
}

/// The logout requests of a session.
#[derive(Debug, Default)]
pub(super) struct LogoutPlan {
    /// Back-channel requests, sent by this node.
    pub(super) back: Vec<LogoutRecipient>,
    /// Front-channel requests, sent by the browser.
    pub(super) front: Vec<LogoutRecipient>,
    /// Front-channel requests whose URL a browser cannot fetch.
    pub(super) unreachable: Vec<LogoutRecipient>,
    /// Services that get no request, because they are disabled, no longer registered, or do not
    /// want one.
    pub(super) skipped: Vec<(ServiceKey, TicketTime)>,
    pub(super) deferred: Vec<DeferredRecipient>,
    /// Whether a service keeps its session because it cannot be notified.
    pub(super) has_undelivered: bool,
    /// Whether a service keeps its session because it wants no request or has no definition.
    has_opted_out: bool,
}

impl LogoutPlan {
    /// Classifies the visited services by their current definitions. `build` creates the request
    /// for a protocol other than CAS.
    pub(super) fn new(
        registry: &ServiceRegistry,
        principal: Option<&User>,
        visited: &[(ServiceKey, ServiceUse)],
        build: impl Fn(&Arc<RegisteredService>, &ServiceUse) -> Result<LogoutMessage, NoLogoutMessage>,
    ) -> Self {
        let mut plan = Self::default();
        for (key, service_use) in visited {
            let service = registry.find_visited(*key, service_use);
            let service = service.filter(|service| service.access.is_enabled());
            let logout_type = service.as_ref().map(|service| service.logout_type);
            if matches!(logout_type, Some(LogoutType::None) | None) {
                plan.has_opted_out |= !service_use.url.starts_with(BUILT_IN_SCHEME);
                plan.skipped.push((*key, service_use.stamp));
                continue;
            }
            let Some(service) = service else { continue };
            if service.saml.is_some() || service.oidc.is_some() {
                let message = build(&service, service_use);
                plan.add_message(*key, service_use, &service, message);
                continue;
            }
            let user = principal.and_then(|principal| {
                let url = strip_jsessionid(&service_use.url);
                service
                    .release(principal, &url)
                    .map(|released| released.user)
            });
            let recipient = |url: &str, scope| LogoutRecipient {
                key: *key,
                stamp: service_use.stamp,
                ticket: service_use.ticket.clone(),
                user: user.clone(),
                url: url.to_owned(),
                scope,
                name: service.name.clone(),
                message: None,
            };
            let recipients = if service.logout_urls.is_empty() {
                vec![recipient(
                    &service_use.url,
                    network_scope(&service, &service_use.url),
                )]
            } else {
                // The definition names these URLs itself, so they may lead into private networks.
                let urls = service.logout_urls.iter();
                urls.map(|url| recipient(url, NetworkScope::AllowPrivate))
                    .collect()
            };
            for recipient in recipients {
                let list = match logout_type {
                    Some(LogoutType::FrontChannel) if !headers::is_fetchable(&recipient.url) => {
                        plan.has_undelivered = true;
                        &mut plan.unreachable
                    }
                    Some(LogoutType::FrontChannel) => &mut plan.front,
                    _ => &mut plan.back,
                };
                list.push(recipient);
            }
        }
        plan
    }
}

impl LogoutPlan {
    /// Returns whether every service that needs a request will also respond. Images and frames give
    /// no feedback.
    pub(super) fn can_be_confirmed(&self) -> bool {
        let responds = |recipient: &LogoutRecipient| {
            let channel = recipient.message.as_ref().map(|message| &message.channel);
            matches!(channel, Some(LogoutChannel::Redirect(_)))
        };
        !self.has_undelivered && !self.has_opted_out && self.front.iter().all(responds)
    }

    /// Adds a service that uses a protocol other than CAS.
    fn add_message(
        &mut self,
        key: ServiceKey,
        service_use: &ServiceUse,
        service: &RegisteredService,
        message: Result<LogoutMessage, NoLogoutMessage>,
    ) {
        self.has_undelivered |= matches!(
            message,
            Err(NoLogoutMessage::NoEndpoint | NoLogoutMessage::Unavailable(_))
        );
        self.has_opted_out |= message == Err(NoLogoutMessage::NotNeeded);
        let message = match message {
            Ok(message) => message,
            Err(
                NoLogoutMessage::Requester
                | NoLogoutMessage::NotNeeded
                | NoLogoutMessage::NoEndpoint,
            ) => {
                self.skipped.push((key, service_use.stamp));
                return;
            }
            Err(NoLogoutMessage::Unavailable(reason)) => {
                self.deferred.push(DeferredRecipient {
                    visit: (key, service_use.clone()),
                    name: service.name.clone(),
                    reason,
                });
                return;
            }
        };
        let (list, scope) = match message.channel {
            LogoutChannel::Back { scope, .. } => (&mut self.back, scope),
            LogoutChannel::Redirect(_) | LogoutChannel::Frame => {
                (&mut self.front, NetworkScope::Public)
            }
        };
        list.push(LogoutRecipient {
            key,
            stamp: service_use.stamp,
            ticket: service_use.ticket.clone(),
            user: None,
            url: message.url.clone(),
            scope,
            name: service.name.clone(),
            message: Some(message),
        });
    }
}

/// Returns the networks that a request to the service URL may reach.
fn network_scope(service: &RegisteredService, url: &str) -> NetworkScope {
    if service.pins_host(&strip_jsessionid(url)) {
        NetworkScope::AllowPrivate
    } else {
        NetworkScope::Public
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::definition::DefinitionReport;
    use castor_services::registry::RegistrySnapshot;
    use castor_user::UserName;

    fn service(id: i64, pattern: &str, extra: &str) -> RegisteredService {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id},
                "name": "app {id}", "serviceId": {pattern:?}, "evaluationOrder": {id} {extra}}}"#
        );
        let mut report = DefinitionReport::default();
        RegisteredService::parse(&text, &mut report).unwrap_or_else(|| panic!("{report:?}"))
    }

    fn visit(id: i64, url: &str) -> (ServiceKey, ServiceUse) {
        let service_use = ServiceUse {
            stamp: TicketTime::from_millis(7),
            ticket: format!("ST-{id}-abc"),
            url: url.to_owned(),
        };
        (ServiceKey::new(id, url), service_use)
    }

    fn targets(recipients: &[LogoutRecipient]) -> Vec<(&str, NetworkScope)> {
        recipients
            .iter()
            .map(|r| (r.url.as_str(), r.scope))
            .collect()
    }

    #[test]
    fn channel_follows_the_service_definition() {
        let upper = r#", "usernameAttributeProvider": {"@class":
            "org.apereo.cas.services.DefaultRegisteredServiceUsernameProvider",
            "canonicalizationMode": "UPPER"}"#;
        let disabled = r#", "accessStrategy": {"@class":
            "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "enabled": false}"#;
        let urls = r#", "logoutUrl": "https://10.0.0.1/out,https://b.edu/out""#;
        let registry = ServiceRegistry::new(RegistrySnapshot::new(vec![
            service(1, "https://a\\.edu/.*", upper),
            service(2, "https://b\\.edu/.*", urls),
            service(
                3,
                "https://c\\.edu/.*",
                r#", "logoutType": "FRONT_CHANNEL""#,
            ),
            service(4, "https://d\\.edu/.*", r#", "logoutType": "NONE""#),
            service(5, "https://e\\.edu/.*", disabled),
            service(6, "app://.*", r#", "logoutType": "FRONT_CHANNEL""#),
            service(9, "https://.*", ""),
        ]));
        let principal = User {
            name: UserName::from_stored("jane"),
            ..User::default()
        };
        let visited = [
            visit(1, "https://a.edu/x;jsessionid=1?y=2#z"),
            visit(2, "https://b.edu/"),
            visit(3, "https://c.edu/"),
            visit(4, "https://d.edu/"),
            visit(5, "https://e.edu/"),
            visit(6, "app://phone/"),
            visit(8, "https://gone.edu/"),
            visit(9, "https://10.0.0.1/"),
            // This URL now matches another definition.
            visit(9, "https://a.edu/old"),
        ];
        let plan = LogoutPlan::new(&registry, Some(&principal), &visited, |_, _| {
            Err(NoLogoutMessage::NotNeeded)
        });
        assert_eq!(
            targets(&plan.back),
            [
                (
                    "https://a.edu/x;jsessionid=1?y=2#z",
                    NetworkScope::AllowPrivate
                ),
                ("https://10.0.0.1/out", NetworkScope::AllowPrivate),
                ("https://b.edu/out", NetworkScope::AllowPrivate),
                ("https://10.0.0.1/", NetworkScope::Public),
                ("https://a.edu/old", NetworkScope::Public),
            ]
        );
        assert_eq!(plan.back[0].user.as_deref(), Some("JANE"));
        assert_eq!(
            targets(&plan.front),
            [("https://c.edu/", NetworkScope::AllowPrivate)]
        );
        assert_eq!(
            targets(&plan.unreachable),
            [("app://phone/", NetworkScope::Public)]
        );
        let skipped: Vec<_> = plan.skipped.iter().map(|(key, _)| *key).collect();
        assert_eq!(skipped, [visited[3].0, visited[4].0, visited[6].0]);
    }
}
