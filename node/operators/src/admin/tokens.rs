//! The inventory of hardware tokens: import, assignment and removal.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_factors::token::TotpAlgorithm;
use http::StatusCode;
use serde::Deserialize;

use super::access::Actor;
use super::api::error_response;
use super::documents::change_error_response;
use super::factors::check_reset_target;
use super::help_desk::find_factor_owner;
use super::selection::BodySelection;
use super::{Admin, AdminError};
use castor_api::factors::{FactorImportResult, MfaUserError};
use castor_api::selector::Selector;
use castor_api::tokens::{
    HardwareTokenChanged, HardwareTokenList, HardwareTokenSummary, NewHardwareToken,
};
use castor_audit::AuditAction;
use castor_cluster::documents::DocumentChangeError;
use castor_proto::time::WallMs;
use castor_services::factors::Factor;
use castor_sso::factors::tokens::{
    SkippedTokens, TokenAssignmentError, TokenImportOptions, TokenInventoryEntry,
};
use castor_sso::mail::{AccountEvent, Notification};
use castor_user::{TypedName, UserName};
use castor_util::clock;

/// Tokens from a vendor's file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenImportRequest {
    tokens: Vec<NewHardwareToken>,
    #[serde(rename = "trial")]
    dry_run: bool,
    /// Also imports tokens that were removed from the inventory.
    #[serde(default)]
    restore_removed: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenChangeRequest {
    serial: Selector,
    /// The user to whom the token is assigned.
    user: Option<Selector>,
    /// Assigns the token even if the user is unknown.
    #[serde(default)]
    force: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum TokenOperation {
    Assign(UserName),
    Unassign,
    /// Removes the token from the inventory.
    Remove,
}

pub(crate) async fn list_hardware_tokens(
    admin: &Admin,
    actor: &Actor,
) -> Result<Vec<TokenInventoryEntry>, AdminError> {
    admin.audit_action(actor, AuditAction::SecondFactorsListed, "tokens".to_owned());
    let factors = admin.factors.clone();
    Ok(admin
        .scanner
        .run_scan(move |_| factors.list_tokens())
        .await??)
}

/// Applies an operation to a token, and returns its current or former holder. Continues if the
/// client disconnects.
pub(crate) async fn change_token(
    admin: &Admin,
    actor: &Actor,
    serial: &str,
    operation: TokenOperation,
) -> Result<Result<UserName, TokenAssignmentError>, DocumentChangeError> {
    let (admin, actor, serial) = (admin.clone(), actor.clone(), serial.trim().to_owned());
    let job =
        tokio::spawn(async move { perform_token_change(&admin, &actor, &serial, operation).await });
    let join_error =
        |error: tokio::task::JoinError| DocumentChangeError::Rejected(error.to_string());
    job.await.map_err(join_error)?
}

async fn perform_token_change(
    admin: &Admin,
    actor: &Actor,
    serial: &str,
    operation: TokenOperation,
) -> Result<Result<UserName, TokenAssignmentError>, DocumentChangeError> {
    let factors = &admin.factors;
    let author = actor.identity.as_str();
    let (result, action, notification) = match operation {
        TokenOperation::Assign(user) => (
            factors.assign_token(serial, &user, author).await?,
            AuditAction::TokenAssigned,
            Some(AccountEvent::Added(Factor::Totp)),
        ),
        TokenOperation::Unassign => (
            factors.unassign_token(serial, author).await?,
            AuditAction::TokenUnassigned,
            Some(AccountEvent::Removed(Factor::Totp)),
        ),
        TokenOperation::Remove => {
            let removed = factors.delete_token(serial, author).await?;
            let removed = removed.map(|()| UserName::default());
            (removed, AuditAction::TokensChanged, None)
        }
    };
    if let Ok(user) = &result {
        let resource = match notification {
            Some(_) => format!("{serial}: {user}"),
            None => format!("{serial}: removed"),
        };
        admin.audit_action(actor, action, resource);
        if let Some(notification) = notification {
            let notice = Notification {
                event: notification,
                user: user.clone(),
                attributes: Vec::new(),
                origin: None,
            };
            factors.notify(
                notice,
                &format!("token {serial} {}", admin.replication.wall_now()),
            );
        }
    }
    Ok(result)
}

fn token_info(token: TokenInventoryEntry) -> HardwareTokenSummary {
    let (digits, seconds) = token.digits_and_period;
    let algorithm = match token.algorithm {
        TotpAlgorithm::Sha1 => "SHA-1",
        TotpAlgorithm::Sha256 => "SHA-256",
        TotpAlgorithm::Sha512 => "SHA-512",
    };
    HardwareTokenSummary {
        serial: token.serial,
        user: token.user,
        digits,
        seconds,
        algorithm: algorithm.to_owned(),
        drift_seconds: token.drift_seconds,
        used: (token.used_at > WallMs::ZERO).then(|| clock::format_timestamp(token.used_at)),
    }
}

/// `GET /admin/v1/factors/tokens`
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match list_hardware_tokens(&admin, &actor).await {
        Ok(tokens) => {
            let tokens: Vec<HardwareTokenSummary> = tokens.into_iter().map(token_info).collect();
            Json(HardwareTokenList { tokens }).into_response()
        }
        Err(error) => error.to_response(),
    }
}

/// `POST /admin/v1/factors/tokens/import`: adds tokens to the inventory.
pub(super) async fn import(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(TokenImportRequest {
        tokens,
        dry_run,
        restore_removed,
    }): Json<TokenImportRequest>,
) -> Response {
    if actor.client.is_some() {
        let message = "only the Unix socket ops.admin_socket accepts secrets";
        return error_response(StatusCode::FORBIDDEN, message);
    }
    let factors = admin.factors.clone();
    let requested = tokens.len();
    let options = TokenImportOptions {
        dry_run,
        restore_removed,
    };
    let job = tokio::spawn(async move {
        let skipped = factors
            .import_tokens(tokens, &actor.identity, options)
            .await?;
        let skipped_count = skipped.existing.len() + skipped.invalid.len();
        let imported = requested.saturating_sub(skipped_count);
        if !dry_run && imported > 0 {
            let resource = format!("{imported} tokens imported");
            admin.audit_action(&actor, AuditAction::TokensChanged, resource);
        }
        Ok::<_, DocumentChangeError>((imported, skipped))
    });
    match job.await {
        Ok(Ok((imported, SkippedTokens { existing, invalid }))) => Json(FactorImportResult {
            imported,
            existing,
            refused: invalid,
        })
        .into_response(),
        Ok(Err(error)) => change_error_response(&error),
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn change(admin: &Admin, actor: &Actor, serial: &str, operation: TokenOperation) -> Response {
    change_response(serial, change_token(admin, actor, serial, operation).await)
}

fn change_response(
    serial: &str,
    result: Result<Result<UserName, TokenAssignmentError>, DocumentChangeError>,
) -> Response {
    match result {
        Ok(Ok(user)) => Json(HardwareTokenChanged {
            serial: serial.trim().to_owned(),
            user: user.into(),
            needs_bypass_code: None,
        })
        .into_response(),
        Ok(Err(error @ TokenAssignmentError::Unknown(_))) => {
            error_response(StatusCode::NOT_FOUND, error.to_string())
        }
        Ok(Err(error)) => error_response(StatusCode::CONFLICT, error.to_string()),
        Err(error) => change_error_response(&error),
    }
}

/// `POST /admin/v1/factors/tokens/give`
pub(super) async fn assign(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Form(request)): BodySelection<Form<TokenChangeRequest>>,
) -> Response {
    let TokenChangeRequest {
        serial,
        user,
        force,
    } = request;
    let user = TypedName::new(user.as_deref().unwrap_or_default());
    if user.is_empty() {
        return error_response(
            StatusCode::BAD_REQUEST,
            "specify the user who gets the token",
        );
    }
    let problem = check_reset_target(&admin, user.as_str()).await;
    // It is normal that the recipient of a token has no factor yet.
    let problem = problem.filter(|problem| !force && *problem != MfaUserError::NoFactor);
    if let Some(problem) = problem {
        let message =
            format!("{user}: {problem}. Check the spelling. If it is correct, repeat with --force");
        return error_response(StatusCode::NOT_FOUND, message);
    }
    match find_factor_owner(&admin, &user).await {
        Ok(user) => change(&admin, &actor, &serial, TokenOperation::Assign(user)).await,
        Err(error) => change_error_response(&error.into()),
    }
}

/// `POST /admin/v1/factors/tokens/take`
pub(super) async fn unassign(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Form(TokenChangeRequest { serial, .. })): BodySelection<Form<TokenChangeRequest>>,
) -> Response {
    let user = match change_token(&admin, &actor, &serial, TokenOperation::Unassign).await {
        Ok(Ok(user)) => user,
        failure => return change_response(&serial, failure),
    };
    let record = admin.factors.load_record(&user);
    let needs_bypass_code =
        record.is_ok_and(|stored| stored.is_enrollment_code_expired(admin.replication.wall_now()));
    Json(HardwareTokenChanged {
        serial: serial.trim().to_owned(),
        user: user.into(),
        needs_bypass_code: Some(needs_bypass_code),
    })
    .into_response()
}

/// `POST /admin/v1/factors/tokens/remove`
pub(super) async fn remove(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Form(TokenChangeRequest { serial, .. })): BodySelection<Form<TokenChangeRequest>>,
) -> Response {
    change(&admin, &actor, &serial, TokenOperation::Remove).await
}
