//! Finds out for the support desk why requests were refused: by person, application, time or reference.
//!
//! Each node knows its own refusals since its start, so the node that is asked asks the others.
//!
//! *Security*: the help desk gets the refusals of somebody who calls, and never those of people who may see or change more. It
//! learns no addresses of clients, and nothing about directories.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use castor_api::factors::Doubt;
use castor_api::refusals::{Refusal, RefusalQuery, Refusals};
use castor_proto::ids::WallMs;
use castor_proto::ticket::TicketId;
use http::StatusCode;
use jiff::SignedDuration;

use super::access::{Actor, Helper};
use super::api::refusal;
use super::{Admin, Hindrance};
use castor_authn::Admission;
use castor_authn::throttle::is_mask;
use castor_cluster::questions::Questions;
use castor_ops::audit::{Action, Reason, RecentRefusal};
use castor_services::connect;
use castor_user::UserKey;
use castor_util::clock;

/// Refusals in one answer: the default, then the maximum.
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 4_000;

/// The subject of the question to other nodes.
const ABOUT: &str = "refusals";
/// Most bytes in the answer of one node.
const BYTES_MAX: usize = 512 << 10;
/// The commands in advice that the socket of the help desk serves.
const OWN_COMMANDS: [&str; 4] = ["factors show", "factors reset", "factors pass", "throttle"];

fn limit_of(query: &RefusalQuery) -> usize {
    query.limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX)
}

/// Describes the search for the audit record, with the name of the person as it may stand there.
fn words(query: &RefusalQuery, user: Option<String>) -> String {
    let ago = |seconds: Option<u64>| seconds.map(|seconds| format!("{seconds}s"));
    let texts = [
        ("user", user),
        ("application", query.application.clone()),
        ("reference", query.reference.clone()),
        ("since", ago(query.since)),
        ("until", ago(query.until)),
    ];
    let texts = texts.into_iter();
    let words: Vec<String> = texts
        .filter_map(|(name, text)| Some(format!("{name}={}", text?)))
        .collect();
    if words.is_empty() {
        "refusals".to_owned()
    } else {
        format!("refusals with {}", words.join(" "))
    }
}

/// Whether everything but the person fits.
fn fits(query: &RefusalQuery, refused: &RecentRefusal, now: jiff::Timestamp) -> bool {
    let age = now.duration_since(refused.when);
    let at = |seconds: u64| SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX));
    let why = &refused.why;
    // An application with OpenID Connect may be known by its client id, and not by the address that it sent.
    let urls = [&why.application, &why.issued_for, &why.detail];
    query.since.is_none_or(|since| age <= at(since))
        && query.until.is_none_or(|until| age >= at(until))
        && query.application.as_deref().is_none_or(|part| {
            let part = part.to_lowercase();
            let has = |url: &String| url.to_lowercase().contains(&part);
            urls.into_iter().flatten().any(has)
        })
        && (query.reference.as_deref()).is_none_or(|wanted| is_reference(wanted.trim(), refused))
}

/// Whether somebody means this refusal, however they write the digits.
fn is_reference(wanted: &str, refused: &RecentRefusal) -> bool {
    let digits = |text: &str| {
        text.chars()
            .filter(char::is_ascii_digit)
            .collect::<String>()
    };
    let is_written = |c: char| c.is_ascii_digit() || c == '-' || c.is_whitespace();
    let is_short = wanted.chars().all(is_written)
        && (refused.reference.as_deref()).is_some_and(|own| digits(own) == digits(wanted));
    is_short || refused.event.request.as_deref() == Some(wanted)
}

impl Admin {
    pub(super) fn answer_refusals(&self, questions: &Questions) {
        let admin = self.clone();
        questions.answer(ABOUT, move |_, query: RefusalQuery| {
            let admin = admin.clone();
            async move { admin.own_refusals(&query).await.ok() }
        });
    }

    /// The refusals of this node, as many as fit into an answer.
    async fn own_refusals(&self, query: &RefusalQuery) -> Result<Refusals, Hindrance> {
        let limit = limit_of(query);
        let one_more = RefusalQuery {
            limit: Some(limit + 1),
            ..query.clone()
        };
        let admin = self.clone();
        let mut refusals = self.look_up(move |_| admin.refusals(&one_more)).await?;
        let found = refusals.len();
        let mut bytes = 0;
        let fits = refusals.iter().take(limit).take_while(|refusal| {
            bytes += serde_json::to_vec(refusal).map_or(BYTES_MAX, |json| json.len());
            bytes <= BYTES_MAX
        });
        refusals.truncate(fits.count());
        Ok(Refusals {
            more: refusals.len() < found,
            refusals,
            ..Refusals::default()
        })
    }

    /// The refusals of all nodes that fit and that `helper` may see, newest first; `None` if the help desk names neither a
    /// person nor a reference.
    pub(crate) async fn refusals_for(
        &self,
        helper: &Helper,
        query: &RefusalQuery,
    ) -> Result<Option<Refusals>, Hindrance> {
        if !helper.is_help_desk {
            return self.all_refusals(&helper.actor, query).await.map(Some);
        }
        let mut named = [&query.user, &query.reference].into_iter().flatten();
        if named.all(|text| text.trim().is_empty()) {
            return Ok(None);
        }
        let mut found = self.all_refusals(&helper.actor, query).await?;
        let mut judged = HashMap::new();
        for refusal in std::mem::take(&mut found.refusals) {
            let person = refusal.person.clone().unwrap_or_default();
            let may_see = match judged.get(&person) {
                Some(known) => *known,
                None => self.is_for_help_desk(&person).await,
            };
            judged.insert(person, may_see);
            found.withheld |= may_see.is_none();
            if may_see == Some(true) {
                found.refusals.push(for_help_desk(refusal));
            }
        }
        Ok(Some(found))
    }

    /// Whether the help desk may see refusals of somebody, by the name that they have typed; `None` if Castor cannot tell.
    async fn is_for_help_desk(&self, typed: &str) -> Option<bool> {
        // Such refusals concern nobody who is known.
        if typed.is_empty() || is_mask(typed) {
            return Some(true);
        }
        let config = self.config.load_full();
        let typed = config.authn.parse_typed_name(typed);
        let typed = typed.as_str();
        let mut person = typed.to_owned();
        // People may type another name than the one that counts, or in other letters.
        for name in [typed, UserKey::of(typed).as_str()] {
            if let Some(chain) = &self.chain
                && let Admission::Yes(found) = chain.admit(name).await
            {
                person = found.principal.name.into();
                break;
            }
        }
        self.is_unprivileged(&person).await
    }

    /// Whether the help desk may see the sessions that have this user name, and the refusals; `None` if Castor cannot tell.
    pub(crate) async fn help_desk_may_see(&self, user: &str) -> Option<bool> {
        // *Security*: at the login, the name in a session may stand for another account. Neither may be an operator's.
        match self.is_unprivileged(user).await? {
            true => self.is_for_help_desk(user).await,
            false => Some(false),
        }
    }

    async fn is_unprivileged(&self, person: &str) -> Option<bool> {
        match self.is_operator(person).await {
            Some(is_operator) => Some(!is_operator),
            None => (self.doubt_without_record(person).await == Doubt::Nobody).then_some(true),
        }
    }

    async fn all_refusals(
        &self,
        actor: &Actor,
        query: &RefusalQuery,
    ) -> Result<Refusals, Hindrance> {
        let user = self.named_if_any(query.user.as_ref()).await;
        self.record(actor, Action::AuditListed, words(query, user));
        let (others, silent) = self.ask_others::<Refusals>(ABOUT, query).await?;
        let mut all = self.own_refusals(query).await?;
        for other in others {
            all.more |= other.more;
            all.refusals.extend(other.refusals);
        }
        // All dates have the same form.
        all.refusals.sort_by(|one, other| other.when.cmp(&one.when));
        all.more |= all.refusals.len() > limit_of(query);
        all.refusals.truncate(limit_of(query));
        for refusal in &mut all.refusals {
            self.explain_client(refusal);
            refusal.says = advice(refusal);
        }
        all.silent_nodes = silent.iter().map(ToString::to_string).collect();
        Ok(all)
    }

    /// Says what an application with OpenID Connect should have sent in place of its client id or redirect URI.
    fn explain_client(&self, refusal: &mut Refusal) {
        let asked = refusal.application.as_deref().unwrap_or_default();
        if refusal.reason != Reason::NotRegistered.name() || asked.is_empty() {
            return;
        }
        let snapshot = self.services.snapshot();
        let mut clients = snapshot.iter().filter(|one| one.oidc.is_some());
        let sent = clients.find(|one| {
            let id = one.client_id().unwrap_or_default();
            let begins = format!("Details: {id} sent the redirect URI {asked}");
            refusal.says.contains(&begins)
        });
        if let Some(client) = sent {
            let exact = connect::client(client).map(|client| client.redirect_uris);
            let exact = exact.filter(|uris| !uris.is_empty());
            refusal.registered = exact.unwrap_or_else(|| vec![client.service_id.clone()]);
            refusal.says = format!(
                "{} sends a redirect URI that is not in its definition. Correct the client's \
                 settings or the definition.",
                client.name
            );
        } else if !asked.contains(':') {
            // Addresses and entity ids have a colon.
            refusal.says =
                "No definition has this client id. Correct it in the client's settings, or \
                 register the client with `castor oidc add`."
                    .to_owned();
        }
    }

    /// The refusals of this node that fit, newest first.
    pub fn refusals(&self, query: &RefusalQuery) -> Vec<Refusal> {
        let now = clock::timestamp(self.handle.date_now());
        let person = query.user.as_ref();
        let config = self.config.load();
        let person = person.map(|user| {
            let meant = config.authn.parse_typed_name(user);
            let meant = meant.as_str();
            let names = (UserKey::of(meant), self.throttle.masks(user));
            (user, names, self.tickets_of(meant))
        });
        let refused = self.kept_for(query).into_iter();
        let found = refused.filter_map(|refused| {
            let mut refusal = fits(query, &refused, now).then(|| self.described(&refused))?;
            let Some((user, (name, masks), tickets)) = &person else {
                return Some(refusal);
            };
            if refusal.person.as_deref().map(UserKey::of).as_ref() == Some(name) {
                return Some(refusal);
            }
            if refusal
                .mask
                .as_ref()
                .is_some_and(|mask| masks.contains(mask))
            {
                refusal.person = Some((*user).clone());
                return Some(refusal);
            }
            // The cluster forgets a ticket some seconds after its end, but a session remembers the last of each
            // application.
            let issued = tickets.get(refusal.ticket.as_ref()?)?;
            let when = u64::try_from(refused.when.as_millisecond()).unwrap_or_default();
            refusal.person = Some((*user).clone());
            refusal.age_ms = (refusal.age_ms).or_else(|| when.checked_sub(*issued));
            Some(refusal)
        });
        found.take(limit_of(query)).collect()
    }

    /// What a search looks through, newest first. Attributes are held back all day, so such responses are shown only to those
    /// who ask about something certain.
    fn kept_for(&self, query: &RefusalQuery) -> Vec<Arc<RecentRefusal>> {
        if query.attributes {
            return self.audit.releases();
        }
        let mut kept = self.audit.refusals();
        if query.user.is_some() || query.application.is_some() || query.reference.is_some() {
            let releases = self.audit.releases().into_iter();
            kept.extend(releases.filter(|one| one.why.reason == Reason::AttributesHeldBack));
            kept.sort_by_key(|one| std::cmp::Reverse(one.when));
        }
        // A refusal of the same request says more than its page.
        if let Some(wanted) = &query.reference
            && !kept.iter().any(|one| is_reference(wanted.trim(), one))
        {
            return self.audit.error_pages();
        }
        kept
    }

    /// The masked tickets that the sessions of a person remember, with the name and the date of issue.
    fn tickets_of(&self, user: &str) -> HashMap<String, WallMs> {
        let store = self.handle.store();
        let sessions = store.sessions_of(user).into_iter();
        let visits = sessions.flat_map(|session| store.services(&session));
        let tickets = visits.filter_map(|(_, visited)| {
            let ticket = TicketId::parse(&visited.ticket).ok()?;
            Some((ticket.masked(), self.handle.date(visited.stamp)))
        });
        tickets.collect()
    }

    fn described(&self, refused: &RecentRefusal) -> Refusal {
        let (event, why) = (&refused.event, &refused.why);
        Refusal {
            when: format!("{:.3}", refused.when),
            node: self.handle.node().to_string(),
            mask: event.who.clone().filter(|who| is_mask(who)),
            person: event.who.clone(),
            application: why.application.clone(),
            issued_for: why.issued_for.clone(),
            registered: Vec::new(),
            action: event.action.name().to_owned(),
            reason: why.reason.name().to_owned(),
            says: why.says(),
            rule: why.rule.clone(),
            reference: refused.reference.clone(),
            request_id: event.request.clone(),
            ticket: why.ticket.clone(),
            age_ms: why.age_ms,
            decisions: why.decisions.clone(),
            address: event.client.map(|address| address.to_string()),
        }
    }
}

/// A refusal without the address of the client, and without the details for those who run Castor.
fn for_help_desk(refusal: Refusal) -> Refusal {
    let mut reasons = Reason::ALL.iter();
    let reason = reasons.find(|reason| reason.name() == refusal.reason);
    // The text about a wrong redirect URI has no details of the request.
    let says = match refusal.registered.is_empty() {
        true => reason.map_or("", |reason| reason.says()),
        false => &refusal.says,
    };
    let plain = Refusal {
        says: without_foreign_commands(says),
        address: None,
        ..refusal
    };
    Refusal {
        says: advice(&plain),
        ..plain
    }
}

/// The same advice without the sentences that name a command which the help desk may not run.
fn without_foreign_commands(says: &str) -> String {
    let sentences = says.split_inclusive(". ");
    let kept: String = sentences.filter(|one| !has_foreign_command(one)).collect();
    match kept.len() == says.len() {
        true => kept,
        false => format!("{} An administrator can find out more.", kept.trim_end()),
    }
}

fn has_foreign_command(text: &str) -> bool {
    let mut commands = text.split("castor ").skip(1);
    commands.any(|command| !OWN_COMMANDS.iter().any(|own| command.starts_with(own)))
}

/// What happened and what to do, with the name and the address in the commands.
fn advice(refusal: &Refusal) -> String {
    let person = refusal.person.as_deref();
    // Only the throttle takes a mask in place of a name.
    let is_throttled = refusal.reason == Reason::Throttled.name();
    let person = person.filter(|person| is_throttled || !is_mask(person));
    let filled = |word: &str| {
        let value = match word {
            "NAME" => person,
            "URL" | "ENTITY-ID" | "CLIENT" => refusal.application.as_deref(),
            _ => None,
        };
        value.and_then(quoted).unwrap_or_else(|| word.to_owned())
    };
    let parts = refusal.says.split('`').enumerate().map(|(at, part)| {
        // Every second part is a command.
        if at % 2 == 0 {
            return part.to_owned();
        }
        part.split(' ').map(filled).collect::<Vec<_>>().join(" ")
    });
    parts.collect::<Vec<_>>().join("`")
}

/// A text as one argument for a shell; `None` if no shell takes it as one. A stranger may have typed it.
fn quoted(text: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./_-".contains(c);
    if text.is_empty()
        || text.starts_with('-')
        || text.contains(|c: char| c.is_control() || c == '`')
    {
        return None;
    }
    Some(match text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    })
}

/// `GET /admin/v1/refusals`: those of all nodes.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(helper): Extension<Helper>,
    Query(query): Query<RefusalQuery>,
) -> Response {
    match admin.refusals_for(&helper, &query).await {
        Ok(Some(found)) => Json(found).into_response(),
        Ok(None) => refusal(
            StatusCode::BAD_REQUEST,
            "specify the user with --user, or give the --reference from the error page",
        ),
        Err(hindrance) => hindrance.answer(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(reason: Reason, person: &str, application: &str) -> String {
        advice(&Refusal {
            decisions: Vec::new(),
            when: String::new(),
            node: String::new(),
            person: Some(person.to_owned()),
            application: Some(application.to_owned()),
            issued_for: None,
            registered: Vec::new(),
            action: String::new(),
            reason: reason.name().to_owned(),
            says: reason.says().to_owned(),
            rule: None,
            reference: None,
            request_id: None,
            ticket: None,
            age_ms: None,
            address: None,
            mask: None,
        })
    }

    #[test]
    fn commands_have_the_real_name_and_address() {
        let url = "https://app.example.edu/?a=1&b=2";
        let text = says(Reason::AccessRefused, "jane", url);
        let command = format!("`castor accounts test jane --service '{url}'`");
        assert!(text.contains(&command), "{text}");
        let mask = "masked:abababababababababab";
        let text = says(Reason::Throttled, mask, url);
        assert!(text.contains(&format!("--user {mask}`")), "{text}");
        let text = says(Reason::UnknownUser, mask, url);
        assert!(text.contains("`castor accounts test NAME`"), "{text}");
    }

    #[test]
    fn the_help_desk_is_told_only_commands_that_it_may_run() {
        let german = include_str!("../../templates/console/refusals.de.toml");
        let german: toml::Table = german.parse().unwrap();
        for reason in Reason::ALL {
            let english = without_foreign_commands(reason.says());
            let cause = reason.says().split(". ").next().unwrap();
            assert!(english.starts_with(cause), "{english}");
            let key = format!("reason_{}", reason.name());
            let own = german.get(&format!("help_desk_{key}"));
            let german = own.unwrap_or_else(|| &german[&key]).as_str().unwrap();
            for text in [english.as_str(), german] {
                assert!(!has_foreign_command(text), "{text}");
            }
        }
        assert!(has_foreign_command(Reason::AccessRefused.says()));
        let throttled = Reason::Throttled.says();
        assert_eq!(without_foreign_commands(throttled), throttled);
    }

    #[test]
    fn no_name_leaves_its_place_in_a_command() {
        for (name, expected) in [
            ("x'; id; '", r"test 'x'\''; id; '\'''`"),
            ("$(id)", "test '$(id)'`"),
            ("a URL NAME", "test 'a URL NAME'`"),
            ("a`id`", "test NAME`"),
            ("a\nb", "test NAME`"),
            ("--help", "test NAME`"),
        ] {
            let text = says(Reason::UnknownUser, name, "");
            assert!(text.contains(expected), "{text}");
        }
    }
}
