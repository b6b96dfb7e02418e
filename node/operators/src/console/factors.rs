//! `/console/factors`: who has which second factor, and a way back for people who have lost theirs.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use crate::admin::{Helper, NotHelped, ResetDone, TokenWish};
use castor_api::factors::Doubt;
use castor_cluster::documents::ChangeRefusal;
use castor_services::factors::Factor;
use castor_sso::factors::day_pass::Lent;
use castor_sso::factors::tokens::NotGiven;
use castor_sso::factors::{Record, kinds};
use castor_user::{TypedName, UserKey};
use castor_web::paths::ACCOUNT;
use castor_web::routing::{get, post};
use castor_web::{client_ip, form};

pub(super) const PAGE: Page = Page {
    name: "factors",
    path: PATH,
    templates: &[
        (
            "factors_rows.html",
            include_str!("../../templates/console/factors_rows.html"),
        ),
        (
            "factors.html",
            include_str!("../../templates/console/factors.html"),
        ),
        (
            "factors_reset.html",
            include_str!("../../templates/console/factors_reset.html"),
        ),
        (
            "factors_pass.html",
            include_str!("../../templates/console/factors_pass.html"),
        ),
        (
            "factors_sure.html",
            include_str!("../../templates/console/factors_sure.html"),
        ),
    ],
    texts: [
        include_str!("../../templates/console/factors.en.toml"),
        include_str!("../../templates/console/factors.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/factors";
pub(super) const RESET: &str = "/factors/reset";
pub(super) const PASS: &str = "/factors/pass";
const TOKEN: &str = "/factors/token";
/// Most people in the list; a search finds the others.
const ROWS: usize = 200;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(PATH), get(list))
        .route(&console.at(RESET), post(reset))
        .route(&console.at(PASS), post(lend))
        .route(&console.at(TOKEN), post(give_token))
}

async fn list(request: SignedInRequest) -> Response {
    let user = request.asked("user").unwrap_or_default().to_owned();
    let (admin, actor) = (&request.site.admin, request.actor());
    let found = match user.as_str() {
        "" => admin.all_factors(&actor).await,
        user => admin
            .factors_of(&actor, user)
            .await
            .map(|one| (vec![one], 0)),
    };
    let (records, closed) = match found {
        Ok(found) => found,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let doubt = match records.as_slice() {
        [record] if !user.is_empty() => admin.doubt_anew(record).await,
        _ => None,
    };
    let is_nobody = doubt == Some(Doubt::Nobody);
    let doubt = doubt.and_then(|doubt| match doubt {
        Doubt::Nobody => Some("factors_nobody"),
        Doubt::Unknown => Some("factors_unknown"),
        // The button says that it only gives a pass.
        Doubt::NoFactor => None,
    });
    if let ([record], true) = (records.as_slice(), request.query.has("reset") && !is_nobody) {
        let row = row(&request, record);
        return request.page("factors_sure.html", context! { row, doubt });
    }
    // A name that is nobody's is only worth a line if somebody has given it a pass.
    let shown = records
        .iter()
        .filter(|record| !is_nobody || record.is_guarded());
    let rows = shown.take(ROWS).map(|record| row(&request, record));
    let guarded = records.iter().filter(|one| !one.factors().is_empty());
    let guarded = guarded.count();
    request.page(
        "factors.html",
        context! {
            rows => rows.collect::<Vec<_>>(),
            total => records.len(),
            guarded,
            without => records.len() - guarded,
            closed,
            user,
            doubt,
            is_nobody,
        },
    )
}

pub(super) fn row(request: &SignedInRequest, record: &Record) -> Value {
    let now = request.site.sso.replica.date_now();
    // What most people have comes first.
    let factors = Factor::OWN.into_iter().rev().flat_map(|factor| {
        let things = kinds::of(factor).things(record).into_iter();
        things.map(move |one| {
            let mut apps = record.apps.iter();
            let is_token = apps.any(|app| app.id == one.id && app.token().is_some());
            let kind = if is_token {
                "token"
            } else if record.is_passkey(one.id) {
                "passkey"
            } else {
                factor.names().shown
            };
            context! { name => one.name, since => one.since, kind }
        })
    });
    let own = request.session.tgt.principal.name.as_str();
    let known = request.site.sso.factors.as_ref();
    let day_pass = known.and_then(|known| known.day_pass(record));
    let day_pass = day_pass.map(|pass| context! { until => pass.until, uses => pass.uses });
    let wish = record.open_wish(now);
    context! {
        user => record.person.as_str(),
        mark => record.mark(),
        factors => factors.collect::<Vec<_>>(),
        codes => record.recovery.len(),
        browsers => record.browsers.iter().filter(|one| now < one.until).count(),
        is_off => record.is_off(),
        day_pass,
        pass_until => record.pass.as_ref().map(|pass| pass.until),
        lacks_pass => record.lacks_pass(now),
        is_own => record.person.key() == UserKey::of(own),
        wanted_by => wish.map(|wish| wish.by.as_str()),
        is_wanted_by_me => wish.is_some_and(|wish| UserKey::of(&wish.by) == UserKey::of(own)),
    }
}

impl SignedInRequest {
    /// The operator, and whether they can help everybody.
    fn helper(&self) -> Helper {
        Helper {
            actor: self.actor(),
            is_help_desk: !self.role.is_admin(),
        }
    }

    /// The person in a form. The refusal is the answer if that is nobody, or the operator: whoever sits at their browser could
    /// otherwise take over the account.
    fn whom(&self) -> Result<(TypedName, String), Box<Response>> {
        let user = self.form.one("user").ok().flatten().unwrap_or_default();
        let user = TypedName::new(user);
        let back = format!("{PATH}?user={}", form::encode(user.as_str()));
        match user.is_empty() || user.key() == self.session.tgt.principal.name.key() {
            true => Err(Box::new(self.refused(&back, "factors_own", &[]))),
            false => Ok((user, back)),
        }
    }

    /// Says why somebody got no help.
    fn not_helped(&self, back: &str, error: &NotHelped) -> Response {
        let (key, name) = match error {
            NotHelped::Yourself => ("factors_own", None),
            NotHelped::Operator(name) => ("factors_operator", Some(name)),
            NotHelped::Unclear(name) => ("factors_unclear", Some(name)),
            NotHelped::Namesake(name) => ("factors_namesake", Some(name)),
            NotHelped::Refused(error) => return self.not_changed(back, error),
        };
        let name = name.map(|name| ("name", name.clone()));
        self.refused(back, key, name.as_slice())
    }

    fn not_changed(&self, back: &str, error: &ChangeRefusal) -> Response {
        match error {
            ChangeRefusal::NotReady => self.refused(back, "factors_not_now", &[]),
            // A fault of the installation, for an operator.
            error => self.refused(back, "factors_refused", &[("why", error.to_string())]),
        }
    }

    /// The address of everybody's own page, as a help desk reads it out.
    fn account_address(&self) -> String {
        let public = self.site.admin.account_address();
        public.unwrap_or_else(|| {
            let host = client_ip::host(&self.head.headers).unwrap_or_default();
            let scheme = if self.client.https { "https" } else { "http" };
            format!("{scheme}://{host}{}{ACCOUNT}", self.site.sso.prefix())
        })
    }
}

/// `POST /console/factors/reset`: removes the factors of `user`. The answer shows the pass, and nothing else ever does.
async fn reset(request: SignedInRequest) -> Response {
    let (ref user, back) = match request.whom() {
        Ok(whom) => whom,
        Err(refusal) => return *refusal,
    };
    let name = |name: &str| [("name", name.to_owned())];
    // A page that is loaded again must not take away what the person has set up since.
    let seen = request.form.one("seen").ok().flatten();
    let admin = &request.site.admin;
    if matches!(admin.doubt(user.as_str()).await, Some(Doubt::Nobody)) {
        return request.refused(&back, "factors_nobody", &[]);
    }
    match admin.reset_factors(&request.helper(), user, seen).await {
        Ok(ResetDone::Changed) => request.refused(&back, "factors_changed", &name(user.as_str())),
        Ok(ResetDone::Waits(_)) => request.done(&back, "factors_waits", &name(user.as_str())),
        Ok(ResetDone::Done {
            person,
            pass,
            until,
            partly,
            ..
        }) => request.page(
            "factors_reset.html",
            context! { user => person.as_str(), pass => &*pass, until, partly, account => request.account_address() },
        ),
        Err(error) => request.not_helped(&back, &error),
    }
}

/// `POST /console/factors/pass`: gives `user` a pass for a day, or ends it with `end`.
async fn lend(request: SignedInRequest) -> Response {
    let (ref user, back) = match request.whom() {
        Ok(whom) => whom,
        Err(refusal) => return *refusal,
    };
    let (admin, name) = (&request.site.admin, [("name", user.to_string())]);
    if request.form.has("end") {
        return match admin.end_day_pass(&request.helper(), user).await {
            Ok(ended) if ended.sessions_left => {
                request.refused(&back, "factors_pass_partly", &name)
            }
            Ok(_) => request.done(&back, "factors_pass_ended", &name),
            Err(error) => request.not_helped(&back, &error),
        };
    }
    match admin.lend(&request.helper(), user).await {
        Ok(Lent::Done {
            pass,
            until,
            person,
            ..
        }) => request.page(
            "factors_pass.html",
            context! { user => person.as_str(), pass => &*pass, until },
        ),
        Ok(Lent::Waits { .. }) => request.done(&back, "factors_waits", &name),
        Ok(Lent::NoFactor) => request.refused(&back, "factors_pass_nothing", &name),
        Err(error) => request.not_helped(&back, &error),
    }
}

/// `POST /console/factors/token`: gives `user` the token with the number `serial`.
async fn give_token(request: SignedInRequest) -> Response {
    let (ref user, back) = match request.whom() {
        Ok(whom) => whom,
        Err(refusal) => return *refusal,
    };
    let admin = &request.site.admin;
    if matches!(admin.doubt(user.as_str()).await, Some(Doubt::Nobody)) {
        return request.refused(&back, "factors_nobody", &[]);
    }
    let serial = request
        .form
        .one("serial")
        .ok()
        .flatten()
        .unwrap_or_default();
    let owner = match admin.find_factor_owner(user).await {
        Ok(owner) => owner,
        Err(error) => return request.not_helped(&back, &error),
    };
    let (actor, wish) = (request.actor(), TokenWish::Give(owner));
    let why = match admin.change_token(&actor, serial, wish).await {
        Ok(Ok(person)) => {
            return request.done(&back, "factors_token_given", &[("name", person.into())]);
        }
        Ok(Err(why)) => why,
        Err(error) => return request.not_changed(&back, &error),
    };
    let (key, name) = match why {
        NotGiven::Unknown(serial) => ("factors_token_unknown", serial),
        NotGiven::Taken(person) | NotGiven::Needed { person, .. } => {
            ("factors_token_taken", person.into())
        }
        NotGiven::Full(_) => ("factors_token_full", user.to_string()),
        NotGiven::Free | NotGiven::Changed => ("factors_token_changed", String::new()),
    };
    request.refused(&back, key, &[("name", name)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_factor_has_its_names() {
        let applications = [
            include_str!("../../templates/console/applications.en.toml"),
            include_str!("../../templates/console/applications.de.toml"),
        ];
        for (own, applications) in std::iter::zip(PAGE.texts, applications) {
            let texts: toml::Table = format!("{own}\n{applications}").parse().unwrap();
            for factor in Factor::OWN {
                let kind = factor.names().shown;
                for key in [
                    format!("factors_{kind}"),
                    format!("demand_{kind}"),
                    format!("factor_{kind}"),
                ] {
                    assert!(texts.contains_key(&key), "{key} is missing");
                }
            }
        }
    }
}
