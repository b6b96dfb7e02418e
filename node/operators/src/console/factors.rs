//! `/console/factors`: lists the second factors of users, and restores access for users who have
//! lost theirs.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::role::hidden_user_key;
use super::{Console, ConsolePage, SignedInRequest, USER_PATH};
use crate::admin::AdminError;
use crate::admin::factors::{
    MfaResetResult, account_url, check_record_owner, check_reset_target, find_factors,
    reset_factors,
};
use crate::admin::help_desk::{
    HelpDeskError, find_factor_owner, issue_day_bypass, revoke_day_bypass,
};
use crate::admin::tokens::{TokenOperation, change_token};
use crate::admin::user_access::{UserAccess, UserAction};
use castor_api::factors::MfaUserError;
use castor_api::selector::Selector;
use castor_cluster::documents::DocumentChangeError;
use castor_services::factors::Factor;
use castor_sso::factors::bypass_code::BypassCodeOutcome;
use castor_sso::factors::tokens::TokenAssignmentError;
use castor_sso::factors::{MfaRecord, kinds};
use castor_user::{TypedName, UserKey};
use castor_web::paths::ACCOUNT;
use castor_web::routing::{get, post};
use castor_web::{client_ip, form};

pub(super) const PAGE: ConsolePage = ConsolePage {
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
    messages: [
        include_str!("../../templates/console/factors.en.toml"),
        include_str!("../../templates/console/factors.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/factors";
pub(super) const RESET_PATH: &str = "/factors/reset";
pub(super) const BYPASS_PATH: &str = "/factors/pass";
const TOKEN_PATH: &str = "/factors/token";
/// Further users can be found by search.
const MAX_ROWS: usize = 200;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(PATH), get(list))
        .route(&console.full_path(RESET_PATH), post(reset))
        .route(&console.full_path(BYPASS_PATH), post(day_bypass))
        .route(&console.full_path(TOKEN_PATH), post(assign_token))
}

async fn list(request: SignedInRequest) -> Response {
    let user = request.query_param("user").unwrap_or_default();
    let searched = Some(user).filter(|user| !user.is_empty());
    let mut access = request.user_access();
    let list = match find_factors(&mut access, searched, MAX_ROWS).await {
        Ok(list) => list,
        Err(AdminError::Forbidden(error)) => {
            let hidden = hidden_user_key(&error);
            return request.render("factors.html", context! { user, hidden });
        }
        Err(error) => return request.admin_error_page(&error),
    };

    let doubt = match (searched, list.records.first()) {
        (Some(_), Some(record)) => check_record_owner(&request.site.admin.accounts, record).await,
        _ => None,
    };
    let is_nobody = doubt == Some(MfaUserError::NoSuchUser);
    let doubt = doubt.and_then(|doubt| match doubt {
        MfaUserError::NoSuchUser => Some("factors_nobody"),
        MfaUserError::Unverifiable => Some("factors_unknown"),
        // The button already explains that it only issues a bypass code.
        MfaUserError::NoFactor => None,
    });
    if let [record] = list.records.as_slice()
        && request.query.has("reset")
        && !is_nobody
    {
        let row = row(&request, &mut access, record).await;
        return request.render("factors_sure.html", context! { row, doubt });
    }

    let mut rows = Vec::new();
    for record in &list.records {
        // An unknown user is listed only if a bypass code was issued for the name.
        if !is_nobody || record.is_protected() {
            rows.push(row(&request, &mut access, record).await);
        }
    }
    request.render(
        "factors.html",
        context! {
            rows,
            total => list.total,
            guarded => list.enrolled,
            without => list.total - list.enrolled,
            closed => list.unreadable,
            user,
            doubt,
            is_nobody,
        },
    )
}

pub(super) async fn row(
    request: &SignedInRequest,
    access: &mut UserAccess<'_>,
    record: &MfaRecord,
) -> Value {
    let may_reset = request.may_help()
        && access
            .check(UserAction::ChangeFactors, record.user.as_str())
            .await
            .is_ok();

    let now = request.site.sso.replica.wall_now();
    // The most common factor comes first.
    let factors = Factor::BUILT_IN.into_iter().rev().flat_map(|factor| {
        let authenticators = kinds::for_factor(factor).authenticators(record).into_iter();
        authenticators.map(move |item| {
            let mut apps = record.totp.iter();
            let is_token = apps.any(|app| app.id == item.id && app.token_serial().is_some());
            let kind = if is_token {
                "token"
            } else if record.is_passkey(item.id) {
                "passkey"
            } else {
                factor.names().label
            };
            context! { name => item.name, since => item.enrolled_at.as_millis(), kind }
        })
    });
    let operator = request.session.tgt.principal.name.as_str();
    let day_pass = request.site.sso.factors.active_bypass_code(record);
    let day_pass =
        day_pass.map(|bypass| context! { until => bypass.until.as_millis(), uses => bypass.uses });
    let pending_reset = record.active_reset_request(now);
    context! {
        may_reset,
        user => record.user.as_str(),
        mark => record.fingerprint(),
        factors => factors.collect::<Vec<_>>(),
        codes => record.recovery.len(),
        browsers => record.browsers.iter().filter(|item| now < item.until).count(),
        is_off => record.is_locked_out(),
        day_pass,
        pass_until => record.enrollment_code.as_ref().map(|bypass| bypass.until.as_millis()),
        lacks_pass => record.is_enrollment_code_expired(now),
        is_own => record.user.key() == UserKey::new(operator),
        wanted_by => pending_reset.map(|pending_reset| pending_reset.requested_by.as_str()),
        is_wanted_by_me => pending_reset.is_some_and(|pending_reset| UserKey::new(&pending_reset.requested_by) == UserKey::new(operator)),
    }
}

impl SignedInRequest {
    /// Returns the user in the form and the path to return to. Rejects the operator's own name: an
    /// attacker at the operator's browser could otherwise take over the account.
    fn target_user(&self) -> Result<(TypedName, String), Box<Response>> {
        let user = self.form.single("user").ok().flatten().unwrap_or_default();
        let user: Selector = user.parse().map_err(|_| Box::new(self.bad_request()))?;
        let user = TypedName::new(&user);

        let return_path = format!("{USER_PATH}?user={}", form::encode(user.as_str()));
        if user.key() == self.session.tgt.principal.name.key() {
            Err(Box::new(self.flash_error(&return_path, "factors_own", &[])))
        } else {
            Ok((user, return_path))
        }
    }

    /// Redirects with a message that explains the error.
    fn help_desk_error(&self, return_path: &str, error: &HelpDeskError) -> Response {
        match error {
            HelpDeskError::Forbidden(error) => self.flash_forbidden(return_path, error),
            HelpDeskError::AmbiguousName(name) => {
                self.flash_error(return_path, "factors_namesake", &[("name", name.clone())])
            }
            HelpDeskError::Refused(error) => self.change_error(return_path, error),
        }
    }

    fn change_error(&self, return_path: &str, error: &DocumentChangeError) -> Response {
        match error {
            DocumentChangeError::NotReady => self.flash_error(return_path, "factors_not_now", &[]),
            // A server problem, so show the technical reason.
            error => self.flash_error(
                return_path,
                "factors_refused",
                &[("why", error.to_string())],
            ),
        }
    }

    /// Returns the absolute URL of the account page, for the help desk to pass on.
    fn account_url(&self) -> String {
        let public = account_url(&self.site.admin.config);
        public.unwrap_or_else(|| {
            let host = client_ip::host(&self.head.headers).unwrap_or_default();
            let scheme = if self.client.https { "https" } else { "http" };
            format!("{scheme}://{host}{}{ACCOUNT}", self.site.sso.prefix())
        })
    }
}

/// `POST /console/factors/reset`: removes the factors of `user`. The bypass code is shown only in
/// this response.
async fn reset(request: SignedInRequest) -> Response {
    let (ref user, return_path) = match request.target_user() {
        Ok(target) => target,
        Err(response) => return *response,
    };
    let name = |name: &str| [("name", name.to_owned())];
    // Reloading the page must not remove factors that the user has enrolled since.
    let expected_version = request.form.single("seen").ok().flatten();
    let admin = &request.site.admin;
    if matches!(
        check_reset_target(admin, user.as_str()).await,
        Some(MfaUserError::NoSuchUser)
    ) {
        return request.flash_error(&return_path, "factors_nobody", &[]);
    }
    match reset_factors(&mut request.user_access(), user, expected_version).await {
        Ok(MfaResetResult::Conflict) => request.flash_error(&return_path, "factors_changed", &name(user.as_str())),
        Ok(MfaResetResult::AwaitingApproval(_)) => request.flash_success(&return_path, "factors_waits", &name(user.as_str())),
        Ok(MfaResetResult::Done {
            owner,
            bypass_code: code,
            until,
            sessions_left,
            ..
        }) => request.render(
            "factors_reset.html",
            context! { user => owner.as_str(), pass => &*code, until => until.as_millis(), partly => sessions_left, account => request.account_url() },
        ),
        Err(error) => request.help_desk_error(&return_path, &error),
    }
}

/// `POST /console/factors/pass`: issues a temporary bypass code to `user`, or revokes it with
/// `end`.
async fn day_bypass(request: SignedInRequest) -> Response {
    let (ref user, return_path) = match request.target_user() {
        Ok(target) => target,
        Err(response) => return *response,
    };
    let name = [("name", user.to_string())];
    if request.form.has("end") {
        return match revoke_day_bypass(&mut request.user_access(), user).await {
            Ok(ended) if ended.sessions_left => {
                request.flash_error(&return_path, "factors_pass_partly", &name)
            }
            Ok(_) => request.flash_success(&return_path, "factors_pass_ended", &name),
            Err(error) => request.help_desk_error(&return_path, &error),
        };
    }
    match issue_day_bypass(&mut request.user_access(), user).await {
        Ok(BypassCodeOutcome::Issued {
            code,
            until,
            user: owner,
            ..
        }) => request.render(
            "factors_pass.html",
            context! { user => owner.as_str(), pass => &*code, until => until.as_millis() },
        ),
        Ok(BypassCodeOutcome::AwaitingApproval { .. }) => {
            request.flash_success(&return_path, "factors_waits", &name)
        }
        Ok(BypassCodeOutcome::NoFactor) => {
            request.flash_error(&return_path, "factors_pass_nothing", &name)
        }
        Err(error) => request.help_desk_error(&return_path, &error),
    }
}

/// `POST /console/factors/token`: assigns the hardware token `serial` to `user`.
async fn assign_token(request: SignedInRequest) -> Response {
    let (ref user, return_path) = match request.target_user() {
        Ok(target) => target,
        Err(response) => return *response,
    };
    let admin = &request.site.admin;
    if matches!(
        check_reset_target(admin, user.as_str()).await,
        Some(MfaUserError::NoSuchUser)
    ) {
        return request.flash_error(&return_path, "factors_nobody", &[]);
    }
    let serial = request
        .form
        .single("serial")
        .ok()
        .flatten()
        .unwrap_or_default();
    let owner = match find_factor_owner(admin, user).await {
        Ok(owner) => owner,
        Err(error) => return request.help_desk_error(&return_path, &error),
    };
    let (actor, operation) = (request.actor(), TokenOperation::Assign(owner));
    let reason = match change_token(admin, &actor, serial, operation).await {
        Ok(Ok(holder)) => {
            return request.flash_success(
                &return_path,
                "factors_token_given",
                &[("name", holder.into())],
            );
        }
        Ok(Err(reason)) => reason,
        Err(error) => return request.change_error(&return_path, &error),
    };
    let (key, name) = match reason {
        TokenAssignmentError::Unknown(serial) => ("factors_token_unknown", serial),
        TokenAssignmentError::AlreadyAssigned(holder)
        | TokenAssignmentError::StillAssigned { person: holder, .. } => {
            ("factors_token_taken", holder.into())
        }
        TokenAssignmentError::Full(_) => ("factors_token_full", user.to_string()),
        TokenAssignmentError::Unassigned | TokenAssignmentError::Conflict => {
            ("factors_token_changed", String::new())
        }
    };
    request.flash_error(&return_path, key, &[("name", name)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_factor_has_its_messages() {
        let service_messages = [
            include_str!("../../templates/console/applications.en.toml"),
            include_str!("../../templates/console/applications.de.toml"),
        ];
        for (factor_messages, service_messages) in std::iter::zip(PAGE.messages, service_messages) {
            let messages: toml::Table = format!("{factor_messages}\n{service_messages}")
                .parse()
                .unwrap();
            for factor in Factor::BUILT_IN {
                let kind = factor.names().label;
                for key in [
                    format!("factors_{kind}"),
                    format!("demand_{kind}"),
                    format!("factor_{kind}"),
                ] {
                    assert!(messages.contains_key(&key), "{key} is missing");
                }
            }
        }
    }
}
