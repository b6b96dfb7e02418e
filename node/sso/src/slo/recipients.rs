//! Decides how each application of a session is told.

use std::sync::Arc;

use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::ids::WallMs;

use super::{Carrier, Letter, NoLetter};
use castor_ops::outbound::Reach;
use castor_services::Registry;
use castor_services::definition::{LogoutType, RegisteredService};
use castor_services::url::without_session;
use castor_user::User;
use castor_web::headers;

/// How the addresses of the console and of the account page begin. They end with the session.
const OWN_SITES: &str = "castor://";

/// A logout request to one URL of an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) key: ServiceKey,
    pub(super) stamp: WallMs,
    pub(super) ticket: String,
    /// The user name under which the application knows the person.
    pub(super) user: Option<String>,
    pub(super) url: String,
    pub(super) reach: Reach,
    /// Name of the application.
    pub(super) name: String,
    /// The request, if it is not one of CAS.
    pub(super) letter: Option<Letter>,
}

/// An application whose request could not be written.
#[derive(Debug, Clone)]
pub(super) struct Unwritten {
    pub(super) visit: (ServiceKey, ServiceUse),
    /// Name of the application.
    pub(super) name: String,
    pub(super) why: String,
}

/// The logout requests of a session.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Back-channel requests, sent by this node.
    pub(super) back: Vec<Notice>,
    /// Front-channel requests, sent by the browser.
    pub(super) front: Vec<Notice>,
    /// Front-channel requests that no browser would send to their URL.
    pub(super) unreachable: Vec<Notice>,
    /// Applications without a request: they are disabled, no longer registered, or do not want one.
    pub(super) nobody: Vec<(ServiceKey, WallMs)>,
    /// Applications whose requests may be written later.
    pub(super) later: Vec<Unwritten>,
    /// Whether an application keeps its session because it cannot be told.
    pub(super) untold: bool,
    /// Whether an application keeps its session because it wants no request, or has no definition.
    left_out: bool,
}

impl Plan {
    /// Sorts the applications of a session by their current definitions. `write` writes the request for an application
    /// that does not speak CAS.
    pub(super) fn new(
        registry: &Registry,
        principal: Option<&User>,
        visited: &[(ServiceKey, ServiceUse)],
        write: impl Fn(&Arc<RegisteredService>, &ServiceUse) -> Result<Letter, NoLetter>,
    ) -> Self {
        let mut plan = Self::default();
        for (key, used) in visited {
            let service = registry.of_visit(*key, used);
            let service = service.filter(|service| service.access.is_enabled());
            let logout_type = service.as_ref().map(|service| service.logout_type);
            if matches!(logout_type, Some(LogoutType::None) | None) {
                plan.left_out |= !used.url.starts_with(OWN_SITES);
                plan.nobody.push((*key, used.stamp));
                continue;
            }
            let Some(service) = service else { continue };
            if service.saml.is_some() || service.oidc.is_some() {
                let letter = write(&service, used);
                plan.add((*key, used), &service, letter);
                continue;
            }
            let user = principal.and_then(|principal| {
                let url = without_session(&used.url);
                service
                    .release(principal, &url)
                    .map(|released| released.user)
            });
            let notice = |url: &str, reach| Notice {
                key: *key,
                stamp: used.stamp,
                ticket: used.ticket.clone(),
                user: user.clone(),
                url: url.to_owned(),
                reach,
                name: service.name.clone(),
                letter: None,
            };
            let notices = if service.logout_urls.is_empty() {
                vec![notice(&used.url, reach(&service, &used.url))]
            } else {
                // The definition names these URLs itself, so they may lead into private networks.
                let urls = service.logout_urls.iter();
                urls.map(|url| notice(url, Reach::Named)).collect()
            };
            for notice in notices {
                let to = match logout_type {
                    Some(LogoutType::FrontChannel) if !headers::is_fetchable(&notice.url) => {
                        plan.untold = true;
                        &mut plan.unreachable
                    }
                    Some(LogoutType::FrontChannel) => &mut plan.front,
                    _ => &mut plan.back,
                };
                to.push(notice);
            }
        }
        plan
    }
}

impl Plan {
    /// Whether every application that needs a request gets one to which it answers. Nothing says what became of pictures and frames.
    pub(super) fn all_answer(&self) -> bool {
        let answers = |notice: &Notice| {
            let carrier = notice.letter.as_ref().map(|letter| &letter.carrier);
            matches!(carrier, Some(Carrier::Browser(_)))
        };
        !self.untold && !self.left_out && self.front.iter().all(answers)
    }

    /// An application that does not speak CAS.
    fn add(
        &mut self,
        (key, used): (ServiceKey, &ServiceUse),
        service: &RegisteredService,
        letter: Result<Letter, NoLetter>,
    ) {
        self.untold |= matches!(letter, Err(NoLetter::NoAddress | NoLetter::NotNow(_)));
        self.left_out |= letter == Err(NoLetter::NotNeeded);
        let letter = match letter {
            Ok(letter) => letter,
            Err(NoLetter::Knows | NoLetter::NotNeeded | NoLetter::NoAddress) => {
                self.nobody.push((key, used.stamp));
                return;
            }
            Err(NoLetter::NotNow(why)) => {
                self.later.push(Unwritten {
                    visit: (key, used.clone()),
                    name: service.name.clone(),
                    why,
                });
                return;
            }
        };
        let (to, reach) = match letter.carrier {
            Carrier::Node { reach, .. } => (&mut self.back, reach),
            Carrier::Browser(_) | Carrier::Frame => (&mut self.front, Reach::Public),
        };
        to.push(Notice {
            key,
            stamp: used.stamp,
            ticket: used.ticket.clone(),
            user: None,
            url: letter.url.clone(),
            reach,
            name: service.name.clone(),
            letter: Some(letter),
        });
    }
}

/// The networks into which a call to the service URL may go.
fn reach(service: &RegisteredService, url: &str) -> Reach {
    if service.names_host(&without_session(url)) {
        Reach::Named
    } else {
        Reach::Public
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::definition::Report;
    use castor_services::registry::Snapshot;
    use castor_user::UserName;

    fn service(id: i64, pattern: &str, extra: &str) -> RegisteredService {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id},
                "name": "app {id}", "serviceId": {pattern:?}, "evaluationOrder": {id} {extra}}}"#
        );
        let mut report = Report::default();
        RegisteredService::read(&text, &mut report).unwrap_or_else(|| panic!("{report:?}"))
    }

    fn visit(id: i64, url: &str) -> (ServiceKey, ServiceUse) {
        let used = ServiceUse {
            stamp: 7,
            ticket: format!("ST-{id}-abc"),
            url: url.to_owned(),
        };
        (ServiceKey::new(id, url), used)
    }

    fn reached(notices: &[Notice]) -> Vec<(&str, Reach)> {
        notices.iter().map(|n| (n.url.as_str(), n.reach)).collect()
    }

    #[test]
    fn each_application_is_told_as_its_definition_says() {
        let upper = r#", "usernameAttributeProvider": {"@class":
            "org.apereo.cas.services.DefaultRegisteredServiceUsernameProvider",
            "canonicalizationMode": "UPPER"}"#;
        let disabled = r#", "accessStrategy": {"@class":
            "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "enabled": false}"#;
        let urls = r#", "logoutUrl": "https://10.0.0.1/out,https://b.edu/out""#;
        let registry = Registry::new(Snapshot::new(vec![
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
            // Another definition covers the URL by now.
            visit(9, "https://a.edu/old"),
        ];
        let plan = Plan::new(&registry, Some(&principal), &visited, |_, _| {
            Err(NoLetter::NotNeeded)
        });
        assert_eq!(
            reached(&plan.back),
            [
                ("https://a.edu/x;jsessionid=1?y=2#z", Reach::Named),
                ("https://10.0.0.1/out", Reach::Named),
                ("https://b.edu/out", Reach::Named),
                ("https://10.0.0.1/", Reach::Public),
                ("https://a.edu/old", Reach::Public),
            ]
        );
        assert_eq!(plan.back[0].user.as_deref(), Some("JANE"));
        assert_eq!(reached(&plan.front), [("https://c.edu/", Reach::Named)]);
        assert_eq!(
            reached(&plan.unreachable),
            [("app://phone/", Reach::Public)]
        );
        let skipped: Vec<_> = plan.nobody.iter().map(|(key, _)| *key).collect();
        assert_eq!(skipped, [visited[3].0, visited[4].0, visited[6].0]);
    }
}
