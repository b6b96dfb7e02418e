//! `/console/user`: one user's account, refusals, failed attempts, second factors and sessions, for
//! a call to the help desk.
//!
//! The rows and buttons are shared with the other pages. If a section cannot be loaded, it shows an
//! error and the others still appear.
//!
//! *Security*: the help desk sees nothing here about an administrator or viewer, or a user who may
//! be one.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{
    Console, ConsolePage, SignedInRequest, USER_PATH, factors, refusals, sessions, throttled,
};
use crate::admin::factors::user_factors;
use crate::admin::lookup::audit_session_search;
use crate::admin::refusals::{help_desk_may_see, visible_refusals};
use crate::admin::throttles::{ThrottleQuery, audit_throttle_search, find_throttles};
use crate::admin::{SessionFilter, SessionSelection, SupportAgent};
use castor_api::factors::MfaUserError;
use castor_api::refusals::{RefusalList, RefusalQuery};
use castor_authn::{AccountCheck, AuthnRejection};
use castor_user::UserKey;
use castor_web::routing::get;

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "user",
    path: USER_PATH,
    templates: &[(
        "user.html",
        include_str!("../../templates/console/user.html"),
    )],
    messages: [
        include_str!("../../templates/console/user.en.toml"),
        include_str!("../../templates/console/user.de.toml"),
    ],
    routes,
};

/// The limit for each list. The newest rows come first.
const MAX_ROWS: usize = 10;

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.full_path(USER_PATH), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let typed = request.query_param("user").unwrap_or_default();
    if typed.is_empty() {
        return request.render("user.html", context! { typed });
    }
    let admin = &request.site.admin;
    let filter = SessionFilter {
        user: Some(typed.to_owned()),
        limit: Some(MAX_ROWS),
        ..SessionFilter::default()
    };
    let filter = match admin.accounts.resolve_filter(filter).await {
        Ok(filter) => filter,
        Err(error) => return request.admin_error_page(&error),
    };
    let user = filter.user.as_deref().unwrap_or(typed);
    let may_see = if request.role.can_view_all {
        Some(true)
    } else {
        help_desk_may_see(admin, user).await
    };
    if may_see != Some(true) {
        let hidden = may_see.map_or("user_unclear", |_| "user_operator");
        return request.render("user.html", context! { typed, hidden });
    }
    // Failed logins are recorded under the typed name, which may be an alias of the account.
    let mut names = vec![user];
    if request
        .site
        .sso
        .config
        .load()
        .authn
        .parse_typed_name(typed)
        .key()
        != UserKey::new(user)
    {
        names.push(typed);
    }
    let actor = request.actor();
    // Each part may wait for a directory or a node.
    let (account, refusals, throttled, factors, sessions) = tokio::join!(
        account_status_key(&request, user),
        list_refusals(&request, &names),
        list_throttled(&request, &names),
        user_factors(admin, &actor, user),
        list_sessions(&request, &filter),
    );
    let factors = factors.ok().map(|record| {
        context! { rows => vec![factors::row(&request, &record)] }
    });
    request.render(
        "user.html",
        context! { typed, user, account, refusals, throttled, factors, sessions },
    )
}

/// Returns the key of the message that describes the state of the account.
async fn account_status_key(request: &SignedInRequest, user: &str) -> &'static str {
    match request.site.sso.authn.check_by_name(user).await {
        AccountCheck::Allowed(account) => match account.details.password_problem {
            Some(problem) => rejection_key(problem),
            None if account.incomplete_sources.is_empty() => "user_active",
            None => "user_incomplete",
        },
        AccountCheck::Unavailable => "user_silent",
        AccountCheck::Denied(AuthnRejection::UnknownUser) => {
            match request
                .site
                .admin
                .accounts
                .classify_unenrolled_user(user)
                .await
            {
                MfaUserError::NoSuchUser => "factors_nobody",
                MfaUserError::Unverifiable | MfaUserError::NoFactor => "user_elsewhere",
            }
        }
        AccountCheck::Denied(rejection) => rejection_key(rejection),
    }
}

fn rejection_key(rejection: AuthnRejection) -> &'static str {
    match rejection {
        AuthnRejection::Disabled => "user_disabled",
        AuthnRejection::AccountExpired => "user_expired",
        AuthnRejection::Locked => "user_locked",
        AuthnRejection::PasswordExpired | AuthnRejection::MustChange => "user_password",
        AuthnRejection::NoPassword => "user_no_password",
        AuthnRejection::UnreadableHash => "user_unreadable_hash",
        AuthnRejection::Ambiguous => "user_ambiguous",
        _ => "user_barred",
    }
}

/// Like the other `list_` functions, returns `None` if the data is unavailable.
async fn list_refusals(request: &SignedInRequest, names: &[&str]) -> Option<Value> {
    let agent = SupportAgent {
        actor: request.actor(),
        is_help_desk: !request.role.can_view_all,
    };
    let mut merged = RefusalList::default();
    for name in names {
        let query = RefusalQuery {
            user: Some((*name).to_owned()),
            limit: Some(MAX_ROWS),
            ..RefusalQuery::default()
        };
        let results = visible_refusals(&request.site.admin, &agent, &query).await;
        let results = results.ok()??;
        merged.refusals.extend(results.refusals);
        merged.silent_nodes.extend(results.silent_nodes);
        merged.more |= results.more;
        merged.withheld |= results.withheld;
    }
    merged.refusals.sort_by(|a, b| b.when.cmp(&a.when));
    merged.silent_nodes.sort();
    merged.silent_nodes.dedup();
    Some(context! {
        rows => merged.refusals.iter().take(MAX_ROWS).map(refusals::row).collect::<Vec<_>>(),
        more => merged.more || merged.refusals.len() > MAX_ROWS,
        silent => merged.silent_nodes.join(", "),
        withheld => merged.withheld,
    })
}

async fn list_throttled(request: &SignedInRequest, names: &[&str]) -> Option<Value> {
    let (admin, mut counters) = (&request.site.admin, Vec::new());
    for name in names {
        let query = ThrottleQuery {
            user: Some((*name).to_owned()),
            all: true,
            ..ThrottleQuery::default()
        };
        audit_throttle_search(&admin.accounts, &admin.audit, &request.actor(), &query).await;
        counters.extend(find_throttles(admin, &query).await.ok()?);
    }
    // Active throttles come first, so that they are not truncated.
    counters.sort_by_key(|counter| counter.blocked_until.is_none());
    Some(context! {
        rows => counters.iter().take(MAX_ROWS).map(throttled::row).collect::<Vec<_>>(),
        more => counters.len().saturating_sub(MAX_ROWS),
    })
}

async fn list_sessions(request: &SignedInRequest, filter: &SessionFilter) -> Option<Value> {
    let admin = &request.site.admin;
    audit_session_search(&admin.accounts, &admin.audit, &request.actor(), filter).await;
    let found = admin
        .sessions
        .find(filter, SessionSelection::LastUsed)
        .await
        .ok()?;
    let rows = found.sessions.iter();
    Some(context! {
        rows => rows.map(|session| sessions::row(request, session)).collect::<Vec<_>>(),
        more => found.total.saturating_sub(MAX_ROWS),
    })
}
