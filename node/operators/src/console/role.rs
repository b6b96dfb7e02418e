//! Who may use the console, and for what.

use std::net::IpAddr;
use std::sync::Arc;

use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, PAGES, SignedInRequest, USER, factors, refusals, throttled};
use crate::site::look::Look;
use crate::site::signed_in_request::UncheckedRequest;
use crate::site::{Again, ProvenChange, Site, pending_form};
use castor_cluster::tickets::Session;
use castor_config::Config;
use castor_ops::server::Peer;
use castor_services::roles::Roles;
use castor_sso::sign_in::Sso;
use castor_sso::sign_in::sites::{CONSOLE, Entry};
use castor_user::User;
use castor_web::pages::ErrorKind;

/// For a change, the password must have been typed within this time, in milliseconds.
const PASSWORD_MS: u64 = 15 * 60_000;
/// Where an untrusted proxy names the browser.
const FORWARDED: &str = "x-forwarded-for";

/// What somebody may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Role {
    /// Whether they see everything, or only what they may change.
    pub(crate) sees_all: bool,
    /// What they may change.
    pub(crate) changes: Changes,
}

/// What somebody may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    /// Nothing.
    Nothing,
    /// What the help desk does: resets, passes and waits.
    HelpDesk,
    /// Everything.
    Everything,
}

impl Role {
    /// The role of a person, if they have one. It is looked up for every request, so that a change counts at once.
    pub(super) fn of(person: &User, config: &Config) -> Option<Self> {
        let roles = Roles::of(person, config);
        if roles.admin.is_certain() {
            return Some(Self {
                sees_all: true,
                changes: Changes::Everything,
            });
        }
        let (sees_all, helps) = (roles.viewer.is_certain(), roles.help_desk.is_certain());
        let changes = match helps {
            true => Changes::HelpDesk,
            false => Changes::Nothing,
        };
        (sees_all || helps).then_some(Self { sees_all, changes })
    }

    /// Whether this role may do everything.
    pub(crate) fn is_admin(self) -> bool {
        self.changes == Changes::Everything
    }

    /// Whether a page is for this role.
    fn sees(self, page: &str) -> bool {
        self.sees_all || [USER, factors::PATH, throttled::PATH, refusals::PATH].contains(&page)
    }

    /// Whether this role may send a form to this place.
    fn may_change(self, place: &str) -> bool {
        match self.changes {
            Changes::Nothing => false,
            Changes::HelpDesk => [factors::RESET, factors::PASS, throttled::FREE].contains(&place),
            Changes::Everything => true,
        }
    }
}

/// The page to which a place belongs.
fn page_of(place: &str) -> &str {
    let mut letters = place.char_indices().skip(1);
    let end = letters.find(|(_, letter)| *letter == '/');
    place.split_at(end.map_or(place.len(), |(at, _)| at)).0
}

impl Site for Console {
    type Role = Role;

    const ENTRY: Entry = CONSOLE;
    const COOKIE: &'static str = "__Host-CASCONSOLE";
    const ENDS_IDLE: bool = true;

    fn sso(&self) -> &Arc<Sso> {
        &self.sso
    }

    fn look(&self) -> &Look {
        &self.look
    }

    fn is_open(
        request: &UncheckedRequest<'_, Self>,
        peer: Option<&Peer>,
    ) -> Result<(), Box<Response>> {
        let config = request.context.sso.config.load();
        if !config.console.is_on() {
            return Err(Box::new(request.context.error(ErrorKind::Missing)));
        }
        let client = request.context.client.client.address;
        let peer = peer.and_then(Peer::ip);
        let is_trusted = |ip: IpAddr| {
            let trusted = &config.http.trusted_proxies;
            trusted.iter().any(|range| range.contains(ip))
        };
        // The address is that of a proxy which is not configured, so it says nothing about the browser.
        let is_hidden = request.context.headers.contains_key(FORWARDED)
            && peer.is_some_and(|peer| !is_trusted(peer));
        let allowed = &config.console.allow;
        match client.filter(|_| !is_hidden) {
            Some(address) if allowed.iter().any(|range| range.contains(address)) => Ok(()),
            Some(address) => Err(Box::new(request.refuse("address", &address.to_string()))),
            None => Err(Box::new(request.refuse("proxy", ""))),
        }
    }

    fn role(
        request: &UncheckedRequest<'_, Self>,
        session: &Session,
        place: &str,
    ) -> Result<Role, Box<Response>> {
        let config = request.context.sso.config.load();
        let person = &session.tgt.principal;
        let role = Role::of(person, &config);
        let role = role.ok_or_else(|| Box::new(request.refuse("person", person.name.as_str())))?;
        match page_of(place) {
            // What waits there goes on to its own place.
            pending_form::PAGE => Ok(role),
            page if role.sees(page) => Ok(role),
            "" | "/" => Err(Box::new(request.send_to(USER))),
            _ => Err(Box::new(request.refuse("help_desk", person.name.as_str()))),
        }
    }

    fn may_change(
        request: &UncheckedRequest<'_, Self>,
        change: &ProvenChange<'_>,
        role: Role,
    ) -> Result<Option<Again>, Box<Response>> {
        let tgt = &change.session.tgt;
        if !role.may_change(change.place) {
            return Err(Box::new(
                request.refuse("viewer", tgt.principal.name.as_str()),
            ));
        }
        match request.age_of_proof(tgt) > PASSWORD_MS {
            true => request.prove_again(tgt),
            false => Ok(None),
        }
    }

    fn frame(request: &SignedInRequest) -> Value {
        let here = request.head.uri.path();
        let here = here.strip_prefix(&request.site.at("")).unwrap_or_default();
        let here = here.split('/').nth(1).unwrap_or_default();
        let places = PAGES.iter().filter(|page| request.role.sees(page.path));
        let places = places.map(|page| {
            let is_here = page.path.trim_start_matches('/') == here;
            context! { name => page.name, path => page.path, is_here }
        });
        context! {
            places => places.collect::<Vec<_>>(),
            may_change => request.role.is_admin(),
            may_help => request.role.changes != Changes::Nothing,
            sees_all => request.role.sees_all,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_config as config;
    use castor_user::{Account, UserName};

    #[test]
    fn names_and_attributes_decide_and_more_wins() {
        let config = config::load(&config::Sources {
            set: vec![
                "console.admins=jane,memberOf=cn=admins".to_owned(),
                "console.viewers=jane,memberOf=desk".to_owned(),
                "console.help_desk=jane,memberOf=help,memberOf=desk".to_owned(),
            ],
            ..config::Sources::default()
        });
        let config = config.unwrap().config;
        let role = |sees_all, changes| Some(Role { sees_all, changes });
        let admin = role(true, Changes::Everything);
        for (name, group, role) in [
            ("jane", "", admin),
            ("Jane", "", None),
            ("joe", "cn=admins", admin),
            ("joe", "desk", role(true, Changes::HelpDesk)),
            ("joe", "help", role(false, Changes::HelpDesk)),
            ("joe", "des", None),
            ("memberOf=desk", "", None),
        ] {
            let person = User::from(Account {
                name: UserName::from_stored(name),
                attributes: vec![("memberOf".to_owned(), vec![group.to_owned()])].into(),
            });
            assert_eq!(Role::of(&person, &config), role, "{name} {group}");
        }
    }

    #[test]
    fn the_help_desk_sees_four_pages_and_changes_three_things() {
        let help_desk = Role {
            sees_all: false,
            changes: Changes::HelpDesk,
        };
        let seen = PAGES.iter().filter(|page| help_desk.sees(page.path));
        let seen: Vec<_> = seen.map(|page| page.path).collect();
        assert_eq!(seen, ["/user", "/throttled", "/factors", "/refusals"]);
        for (place, page) in [
            ("", ""),
            ("/", "/"),
            ("/factors", "/factors"),
            ("/factors/reset", "/factors"),
        ] {
            assert_eq!(page_of(place), page);
        }
        assert!(help_desk.may_change("/factors/pass") && help_desk.may_change("/throttled/free"));
        for place in [
            "/factors/token",
            "/factors",
            "/settings/save",
            "/sessions/end",
        ] {
            assert!(!help_desk.may_change(place), "{place}");
        }
    }
}
