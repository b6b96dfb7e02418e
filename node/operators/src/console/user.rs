//! `/console/user`: one user's account, refusals, failed attempts, second factors and sessions, for a call to the help desk.
//!
//! The rows and buttons are those of the other pages. A part that cannot be read says so, and the others are still shown.
//!
//! *Security*: the help desk sees nothing here of an administrator or viewer, or of a user who may be one.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest, USER, factors, refusals, sessions, throttled};
use crate::admin::{Filter, Helper, Pick, Throttled};
use castor_api::factors::Doubt;
use castor_api::refusals::{RefusalQuery, Refusals};
use castor_authn::{Admission, Rejection};
use castor_user::UserKey;
use castor_web::routing::get;

pub(super) const PAGE: Page = Page {
    name: "user",
    path: USER,
    templates: &[(
        "user.html",
        include_str!("../../templates/console/user.html"),
    )],
    texts: [
        include_str!("../../templates/console/user.en.toml"),
        include_str!("../../templates/console/user.de.toml"),
    ],
    routes,
};

/// Most rows of each list; the newest come first.
const ROWS: usize = 10;

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.at(USER), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let typed = request.asked("user").unwrap_or_default();
    if typed.is_empty() {
        return request.page("user.html", context! { typed });
    }
    let admin = &request.site.admin;
    let filter = Filter {
        user: Some(typed.to_owned()),
        limit: Some(ROWS),
        ..Filter::default()
    };
    let filter = match admin.meaning(filter).await {
        Ok(filter) => filter,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let user = filter.user.as_deref().unwrap_or(typed);
    let may_see = match request.role.sees_all {
        true => Some(true),
        false => admin.help_desk_may_see(user).await,
    };
    if may_see != Some(true) {
        let hidden = may_see.map_or("user_unclear", |_| "user_operator");
        return request.page("user.html", context! { typed, hidden });
    }
    // Failed logins are recorded under the name that was typed, which may be another one of the same account.
    let mut names = vec![user];
    if request
        .site
        .sso
        .config
        .load()
        .authn
        .parse_typed_name(typed)
        .key()
        != UserKey::of(user)
    {
        names.push(typed);
    }
    let actor = request.actor();
    // Each part may wait for a directory or a node.
    let (account, refusals, throttled, factors, sessions) = tokio::join!(
        describe_account(&request, user),
        list_refusals(&request, &names),
        list_throttled(&request, &names),
        admin.factors_of(&actor, user),
        list_sessions(&request, &filter),
    );
    let factors = factors.ok().map(|record| {
        context! { rows => vec![factors::row(&request, &record)] }
    });
    request.page(
        "user.html",
        context! { typed, user, account, refusals, throttled, factors, sessions },
    )
}

/// The key of the text about the state of the account.
async fn describe_account(request: &SignedInRequest, user: &str) -> &'static str {
    match request.site.sso.authn.admit(user).await {
        Admission::Yes(found) => match found.details.password_problem {
            Some(problem) => describe_rejection(problem),
            None if found.without.is_empty() => "user_active",
            None => "user_incomplete",
        },
        Admission::NotNow => "user_silent",
        Admission::No(Rejection::UnknownUser) => {
            match request.site.admin.doubt_without_record(user).await {
                Doubt::Nobody => "factors_nobody",
                Doubt::Unknown | Doubt::NoFactor => "user_elsewhere",
            }
        }
        Admission::No(rejection) => describe_rejection(rejection),
    }
}

fn describe_rejection(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::Disabled => "user_disabled",
        Rejection::AccountEnded => "user_expired",
        Rejection::Locked => "user_locked",
        Rejection::PasswordExpired | Rejection::MustChange => "user_password",
        Rejection::NoPassword => "user_no_password",
        Rejection::UnreadableHash => "user_unreadable_hash",
        Rejection::Ambiguous => "user_ambiguous",
        _ => "user_barred",
    }
}

/// `None`, here and below, if this node cannot find out now.
async fn list_refusals(request: &SignedInRequest, names: &[&str]) -> Option<Value> {
    let helper = Helper {
        actor: request.actor(),
        is_help_desk: !request.role.sees_all,
    };
    let mut all = Refusals::default();
    for name in names {
        let query = RefusalQuery {
            user: Some((*name).to_owned()),
            limit: Some(ROWS),
            ..RefusalQuery::default()
        };
        let found = request.site.admin.refusals_for(&helper, &query).await;
        let found = found.ok()??;
        all.refusals.extend(found.refusals);
        all.silent_nodes.extend(found.silent_nodes);
        all.more |= found.more;
        all.withheld |= found.withheld;
    }
    all.refusals.sort_by(|one, other| other.when.cmp(&one.when));
    all.silent_nodes.sort();
    all.silent_nodes.dedup();
    Some(context! {
        rows => all.refusals.iter().take(ROWS).map(refusals::row).collect::<Vec<_>>(),
        more => all.more || all.refusals.len() > ROWS,
        silent => all.silent_nodes.join(", "),
        withheld => all.withheld,
    })
}

async fn list_throttled(request: &SignedInRequest, names: &[&str]) -> Option<Value> {
    let (admin, mut all) = (&request.site.admin, Vec::new());
    for name in names {
        let wanted = Throttled {
            user: Some((*name).to_owned()),
            all: true,
            ..Throttled::default()
        };
        admin.record_throttled(&request.actor(), &wanted).await;
        all.extend(admin.find_throttled(&wanted).await.ok()?);
    }
    // What keeps the user out now must not be cut off.
    all.sort_by_key(|counted| counted.until.is_none());
    Some(context! {
        rows => all.iter().take(ROWS).map(throttled::row).collect::<Vec<_>>(),
        more => all.len().saturating_sub(ROWS),
    })
}

async fn list_sessions(request: &SignedInRequest, filter: &Filter) -> Option<Value> {
    let admin = &request.site.admin;
    admin.record_search(&request.actor(), filter).await;
    let found = admin.find_sessions(filter, Pick::LastUsed).await.ok()?;
    let rows = found.sessions.iter();
    Some(context! {
        rows => rows.map(|one| sessions::row(request, one)).collect::<Vec<_>>(),
        more => found.total.saturating_sub(ROWS),
    })
}
