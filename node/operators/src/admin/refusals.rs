//! Searches refused requests by user, service, time or reference.
//!
//! Each node keeps only its own refusals since its start, so the queried node collects them from
//! its peers.
//!
//! *Security*: the help desk can look up the refusals of a user who asks for help, but never those
//! of users with more privileges. It sees no client addresses and no details about directories.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use castor_api::refusals::{RefusalList, RefusalQuery, RefusalRecord};
use castor_proto::ticket::TicketId;
use castor_proto::time::WallMs;
use http::StatusCode;
use jiff::SignedDuration;

use super::access::{Actor, SupportAgent};
use super::api::error_response;
use super::peers::query_peers;
use super::scanner::StoreScanner;
use super::user_access::{UserAccess, UserAccessError, UserAction};
use super::{Admin, AdminError};
use castor_audit::{Audit, AuditAction, RecentRefusal, RefusalReason};
use castor_authn::Throttle;
use castor_authn::throttle::is_mask;
use castor_cluster::peer_query::PeerQueries;
use castor_config::LiveConfig;
use castor_replication::driver::ReplicationHandle;
use castor_services::{ServiceRegistry, connect};
use castor_user::UserKey;
use castor_util::clock;

/// The default number of refusals in a response.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 4_000;

const QUERY_TOPIC: &str = "refusals";
/// The size limit for the response of one node.
const MAX_RESPONSE_BYTES: usize = 512 << 10;
/// The commands in advice texts that the help desk may run.
const HELP_DESK_COMMANDS: [&str; 4] = [
    "factors show",
    "factors reset",
    "factors bypass-code",
    "throttle",
];

fn effective_limit(query: &RefusalQuery) -> usize {
    query.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, MAX_LIMIT)
}

/// Describes the query for the audit log. `user` must already be masked if necessary.
fn describe_query(query: &RefusalQuery, user: Option<String>) -> String {
    let format_age = |seconds: Option<u64>| seconds.map(|seconds| format!("{seconds}s"));
    let fields = [
        ("user", user),
        ("application", query.application.clone()),
        ("reference", query.reference.clone()),
        ("since", format_age(query.since)),
        ("until", format_age(query.until)),
    ];
    let fields = fields.into_iter();
    let criteria: Vec<String> = fields
        .filter_map(|(name, text)| Some(format!("{name}={}", text?)))
        .collect();
    if criteria.is_empty() {
        "refusals".to_owned()
    } else {
        format!("refusals with {}", criteria.join(" "))
    }
}

/// Checks all criteria except the user.
fn matches_query(query: &RefusalQuery, entry: &RecentRefusal, now: jiff::Timestamp) -> bool {
    let age = now.duration_since(entry.when);
    let duration =
        |seconds: u64| SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX));
    let details = &entry.details;
    // An OIDC client may be searched by its client id instead of the URI that it sent.
    let urls = [&details.service, &details.issued_for, &details.detail];
    query.since.is_none_or(|since| age <= duration(since))
        && query.until.is_none_or(|until| age >= duration(until))
        && query.application.as_deref().is_none_or(|part| {
            let part = part.to_lowercase();
            let contains_part = |url: &String| url.to_lowercase().contains(&part);
            urls.into_iter().flatten().any(contains_part)
        })
        && (query.reference.as_deref())
            .is_none_or(|reference| matches_reference(reference.trim(), entry))
}

/// Matches the request id, or the short reference with any spacing and dashes.
fn matches_reference(reference: &str, entry: &RecentRefusal) -> bool {
    let digits = |text: &str| {
        text.chars()
            .filter(char::is_ascii_digit)
            .collect::<String>()
    };
    let is_reference_char = |c: char| c.is_ascii_digit() || c == '-' || c.is_whitespace();
    let matches_short_form = reference.chars().all(is_reference_char)
        && (entry.reference.as_deref()).is_some_and(|stored| digits(stored) == digits(reference));
    matches_short_form || entry.request.as_deref() == Some(reference)
}

/// Returns the matching refusals of all nodes that the operator may see, newest first. Returns
/// `None` if a help desk query has neither a user nor a reference.
pub(crate) async fn visible_refusals(
    access: &mut UserAccess<'_>,
    query: &RefusalQuery,
) -> Result<Option<RefusalList>, AdminError> {
    if !access.is_limited(UserAction::View) {
        return cluster_refusals(access.admin, access.actor(), query)
            .await
            .map(Some);
    }
    let mut selectors = [&query.user, &query.reference].into_iter().flatten();
    if selectors.all(|text| text.trim().is_empty()) {
        return Ok(None);
    }

    let mut results = cluster_refusals(access.admin, access.actor(), query).await?;
    for refusal in std::mem::take(&mut results.refusals) {
        let checked = match refusal.user.as_deref() {
            Some(user) if !user.is_empty() && !is_mask(user) => {
                access.check(UserAction::View, user).await
            }
            // Such a refusal concerns no known user.
            _ => Ok(()),
        };
        match checked {
            Ok(()) => results.refusals.push(redact_for_help_desk(refusal)),
            Err(UserAccessError::RoleUnknown(_)) => results.withheld = true,
            Err(_) => {}
        }
    }
    Ok(Some(results))
}

async fn cluster_refusals(
    admin: &Admin,
    actor: &Actor,
    query: &RefusalQuery,
) -> Result<RefusalList, AdminError> {
    let user = admin
        .accounts
        .optional_audit_name(query.user.as_ref())
        .await;
    admin.audit_action(actor, AuditAction::AuditListed, describe_query(query, user));
    let (responses, unresponsive) =
        query_peers::<RefusalList>(&admin.replication, &admin.peer_queries, QUERY_TOPIC, query)
            .await?;
    let mut merged = LocalRefusals::new(admin).page(query).await?;
    for other in responses {
        merged.more |= other.more;
        merged.refusals.extend(other.refusals);
    }
    // All timestamps have the same format, so they sort as text.
    merged
        .refusals
        .sort_by(|refusal, other| other.when.cmp(&refusal.when));
    merged.more |= merged.refusals.len() > effective_limit(query);
    merged.refusals.truncate(effective_limit(query));
    for refusal in &mut merged.refusals {
        explain_client_error(&admin.services, refusal);
        refusal.explanation = render_advice(refusal);
    }
    merged.silent_nodes = unresponsive.iter().map(ToString::to_string).collect();
    Ok(merged)
}

/// Adds advice for an OIDC client that sent an unknown client id or redirect URI.
fn explain_client_error(services: &ServiceRegistry, refusal: &mut RefusalRecord) {
    let requested = refusal.application.as_deref().unwrap_or_default();
    if refusal.reason != RefusalReason::NotRegistered.name() || requested.is_empty() {
        return;
    }
    let snapshot = services.snapshot();
    let mut clients = snapshot.iter().filter(|service| service.oidc.is_some());
    let sender = clients.find(|service| {
        let id = service.client_id().unwrap_or_default();
        let marker = format!("Details: {id} sent the redirect URI {requested}");
        refusal.explanation.contains(&marker)
    });
    if let Some(client) = sender {
        let registered = connect::describe_client(client).map(|client| client.redirect_uris);
        let registered = registered.filter(|uris| !uris.is_empty());
        refusal.registered = registered.unwrap_or_else(|| vec![client.service_id.clone()]);
        refusal.explanation = format!(
            "{} sends a redirect URI that is not in its definition. Correct the client's \
             settings or the definition.",
            client.name
        );
    } else if !requested.contains(':') {
        // URLs and entity ids contain a colon.
        refusal.explanation =
            "No definition has this client id. Correct it in the client's settings, or \
             register the client with `castor oidc add`."
                .to_owned();
    }
}

/// Searches the refusals that this node has recorded.
#[derive(Clone)]
pub(super) struct LocalRefusals {
    handle: ReplicationHandle,
    config: LiveConfig,
    audit: Audit,
    throttle: Throttle,
    scanner: StoreScanner,
}

impl LocalRefusals {
    pub(super) fn new(admin: &Admin) -> Self {
        Self {
            handle: admin.replication.clone(),
            config: admin.config.clone(),
            audit: admin.audit.clone(),
            throttle: admin.throttle.clone(),
            scanner: admin.scanner.clone(),
        }
    }

    pub(super) fn serve_queries(self, queries: &PeerQueries) {
        queries.register(QUERY_TOPIC, move |_, query: RefusalQuery| {
            let local = self.clone();
            async move { local.page(&query).await.ok() }
        });
    }

    /// Returns as many of this node's refusals as fit into a response.
    async fn page(&self, query: &RefusalQuery) -> Result<RefusalList, AdminError> {
        let limit = effective_limit(query);
        let extended = RefusalQuery {
            limit: Some(limit + 1),
            ..query.clone()
        };
        let local = self.clone();
        let mut refusals = self
            .scanner
            .run_lookup(move |_| local.search(&extended))
            .await?;
        let total = refusals.len();
        let mut bytes = 0;
        let fitting = refusals.iter().take(limit).take_while(|refusal| {
            bytes += serde_json::to_vec(refusal).map_or(MAX_RESPONSE_BYTES, |json| json.len());
            bytes <= MAX_RESPONSE_BYTES
        });
        refusals.truncate(fitting.count());
        Ok(RefusalList {
            more: refusals.len() < total,
            refusals,
            ..RefusalList::default()
        })
    }

    /// Returns the matching refusals of this node, newest first.
    fn search(&self, query: &RefusalQuery) -> Vec<RefusalRecord> {
        let now = clock::timestamp(self.handle.wall_now());
        let user = query.user.as_ref();
        let config = self.config.load();
        let user = user.map(|user| {
            let normalized = config.authn.parse_typed_name(user);
            let normalized = normalized.as_str();
            let names = (UserKey::new(normalized), self.throttle.all_masks(user));
            (user, names, self.recent_tickets(normalized))
        });
        let entry = self.search_candidates(query).into_iter();
        let results = entry.filter_map(|entry| {
            let mut refusal =
                matches_query(query, &entry, now).then(|| self.to_refusal_record(&entry))?;
            let Some((user, (name, masks), tickets)) = &user else {
                return Some(refusal);
            };
            if refusal.user.as_deref().map(UserKey::new).as_ref() == Some(name) {
                return Some(refusal);
            }
            if refusal
                .mask
                .as_ref()
                .is_some_and(|mask| masks.contains(mask))
            {
                refusal.user = Some((*user).clone());
                return Some(refusal);
            }
            // The cluster forgets a ticket a few seconds after it expires, but a session remembers
            // the last ticket of each service.
            let issued_at = tickets.get(refusal.ticket.as_ref()?)?;
            let refused_at = clock::from_timestamp(entry.when);
            refusal.user = Some((*user).clone());
            refusal.age_ms =
                (refusal.age_ms).or_else(|| refused_at.checked_millis_since(*issued_at));
            Some(refusal)
        });
        results.take(effective_limit(query)).collect()
    }

    /// Returns the entries to search, newest first. Withheld attributes are routine, so they are
    /// included only if the query names a user, a service or a reference.
    fn search_candidates(&self, query: &RefusalQuery) -> Vec<Arc<RecentRefusal>> {
        if query.attributes {
            return self.audit.releases();
        }
        let mut entries = self.audit.refusals();
        if query.user.is_some() || query.application.is_some() || query.reference.is_some() {
            let releases = self.audit.releases().into_iter();
            entries.extend(
                releases.filter(|entry| entry.details.reason == RefusalReason::AttributesWithheld),
            );
            entries.sort_by_key(|entry| std::cmp::Reverse(entry.when));
        }
        // Error pages are a fallback, because a refusal of the same request has more detail.
        if let Some(reference) = &query.reference
            && !entries
                .iter()
                .any(|entry| matches_reference(reference.trim(), entry))
        {
            return self.audit.error_pages();
        }
        entries
    }

    /// Returns the masked ids and issue times of the tickets that a user's sessions remember.
    fn recent_tickets(&self, user: &str) -> HashMap<String, WallMs> {
        let store = self.handle.store();
        let sessions = store.sessions_of(user).into_iter();
        let visits = sessions.flat_map(|session| store.services(&session));
        let tickets = visits.filter_map(|(_, visited)| {
            let ticket = TicketId::parse(&visited.ticket).ok()?;
            Some((ticket.masked(), self.handle.to_wall_time(visited.stamp)))
        });
        tickets.collect()
    }

    fn to_refusal_record(&self, entry: &RecentRefusal) -> RefusalRecord {
        let details = &entry.details;
        RefusalRecord {
            when: format!("{:.3}", entry.when),
            node: self.handle.node().to_string(),
            mask: entry.who.clone().filter(|subject| is_mask(subject)),
            user: entry.who.clone(),
            application: details.service.clone(),
            issued_for: details.issued_for.clone(),
            registered: Vec::new(),
            action: entry.action.name().to_owned(),
            reason: details.reason.name().to_owned(),
            explanation: details.explanation(),
            rule: details.rule.clone(),
            reference: entry.reference.clone(),
            request_id: entry.request.clone(),
            ticket: details.ticket.clone(),
            age_ms: details.age_ms,
            decisions: details.decisions.clone(),
            address: entry.client.map(|address| address.to_string()),
        }
    }
}

/// Removes the client address and the details that are meant for administrators.
fn redact_for_help_desk(refusal: RefusalRecord) -> RefusalRecord {
    let mut reasons = RefusalReason::ALL.iter();
    let reason = reasons.find(|reason| reason.name() == refusal.reason);
    // The text about a wrong redirect URI has no details of the request.
    let text = if refusal.registered.is_empty() {
        reason.map_or("", |reason| reason.explanation())
    } else {
        &refusal.explanation
    };
    let redacted = RefusalRecord {
        explanation: strip_admin_commands(text),
        address: None,
        ..refusal
    };
    RefusalRecord {
        explanation: render_advice(&redacted),
        ..redacted
    }
}

/// Removes the sentences that mention a command which the help desk may not run.
fn strip_admin_commands(text: &str) -> String {
    let sentences = text.split_inclusive(". ");
    let allowed: String = sentences
        .filter(|sentence| !has_admin_command(sentence))
        .collect();
    if allowed.len() == text.len() {
        allowed
    } else {
        format!("{} An administrator can find out more.", allowed.trim_end())
    }
}

fn has_admin_command(text: &str) -> bool {
    let mut commands = text.split("castor ").skip(1);
    commands.any(|command| {
        !HELP_DESK_COMMANDS
            .iter()
            .any(|allowed| command.starts_with(allowed))
    })
}

/// Substitutes the user name and the service URL into the commands of the explanation.
fn render_advice(refusal: &RefusalRecord) -> String {
    let user = refusal.user.as_deref();
    // Only the throttle commands accept a mask instead of a name.
    let is_throttled = refusal.reason == RefusalReason::Throttled.name();
    let user = user.filter(|user| is_throttled || !is_mask(user));
    let substitute = |word: &str| {
        let value = match word {
            "NAME" => user,
            "URL" | "ENTITY-ID" | "CLIENT" => refusal.application.as_deref(),
            _ => None,
        };
        value
            .and_then(shell_quote)
            .unwrap_or_else(|| word.to_owned())
    };
    let parts = refusal
        .explanation
        .split('`')
        .enumerate()
        .map(|(index, part)| {
            // Every second part is a command.
            if index % 2 == 0 {
                return part.to_owned();
            }
            part.split(' ')
                .map(substitute)
                .collect::<Vec<_>>()
                .join(" ")
        });
    parts.collect::<Vec<_>>().join("`")
}

/// Quotes untrusted text as one shell argument. Returns `None` if that cannot be done safely.
fn shell_quote(text: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./_-".contains(c);
    if text.is_empty()
        || text.starts_with('-')
        || text.contains(|c: char| c.is_control() || c == '`')
    {
        return None;
    }
    Some(if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    })
}

/// `GET /admin/v1/refusals`: searches the refusals of all nodes.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(agent): Extension<SupportAgent>,
    Query(query): Query<RefusalQuery>,
) -> Response {
    match visible_refusals(&mut UserAccess::new(&admin, agent), &query).await {
        Ok(Some(results)) => Json(results).into_response(),
        Ok(None) => error_response(
            StatusCode::BAD_REQUEST,
            "specify the user with --user, or give the --reference from the error page",
        ),
        Err(error) => error.to_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice_for(reason: RefusalReason, user: &str, service: &str) -> String {
        render_advice(&RefusalRecord {
            decisions: Vec::new(),
            when: String::new(),
            node: String::new(),
            user: Some(user.to_owned()),
            application: Some(service.to_owned()),
            issued_for: None,
            registered: Vec::new(),
            action: String::new(),
            reason: reason.name().to_owned(),
            explanation: reason.explanation().to_owned(),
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
    fn commands_contain_user_and_url() {
        let url = "https://app.example.edu/?a=1&b=2";
        let text = advice_for(RefusalReason::AccessRefused, "jane", url);
        let command = format!("`castor accounts test jane --service '{url}'`");
        assert!(text.contains(&command), "{text}");
        let mask = "masked:abababababababababab";
        let text = advice_for(RefusalReason::Throttled, mask, url);
        assert!(text.contains(&format!("--user {mask}`")), "{text}");
        let text = advice_for(RefusalReason::UnknownUser, mask, url);
        assert!(text.contains("`castor accounts test NAME`"), "{text}");
    }

    #[test]
    fn help_desk_advice_has_only_allowed_commands() {
        let german = include_str!("../../templates/console/refusals.de.toml");
        let german: toml::Table = german.parse().unwrap();
        for reason in RefusalReason::ALL {
            let english = strip_admin_commands(reason.explanation());
            let cause = reason.explanation().split(". ").next().unwrap();
            assert!(english.starts_with(cause), "{english}");
            let key = format!("reason_{}", reason.name());
            let variant = german.get(&format!("help_desk_{key}"));
            let german = variant.unwrap_or_else(|| &german[&key]).as_str().unwrap();
            for text in [english.as_str(), german] {
                assert!(!has_admin_command(text), "{text}");
            }
        }
        assert!(has_admin_command(
            RefusalReason::AccessRefused.explanation()
        ));
        let throttled = RefusalReason::Throttled.explanation();
        assert_eq!(strip_admin_commands(throttled), throttled);
    }

    #[test]
    fn user_name_cannot_escape_its_shell_argument() {
        for (name, expected) in [
            ("x'; id; '", r"test 'x'\''; id; '\'''`"),
            ("$(id)", "test '$(id)'`"),
            ("a URL NAME", "test 'a URL NAME'`"),
            ("a`id`", "test NAME`"),
            ("a\nb", "test NAME`"),
            ("--help", "test NAME`"),
        ] {
            let text = advice_for(RefusalReason::UnknownUser, name, "");
            assert!(text.contains(expected), "{text}");
        }
    }
}
