//! The second factor of a program: a code in the field `gauthotp`, as in Apereo CAS.

use axum::response::Response;
use castor_proto::ticket::Principal;
use http::StatusCode;

use crate::rest::rest_busy;
use crate::rest::rest_failed;
use crate::rest::rest_needs_code;
use crate::rest::rest_refused;
use castor_ops::audit::{Action, Why};
use castor_services::factors::{BY_DAY_PASS, Factor, note, note_day_pass};
use castor_sso::factors::{Shown, Whose};
use castor_sso::sign_in::refused_factor;
use castor_sso::sign_in::request::{RequestContext, set_retry_after};
use castor_web::form::Form;

/// The field with the code.
const CODE: &str = "gauthotp";

/// Checks the code in a form with the right password, if there is one, and notes it among the attributes.
pub(super) async fn rest_factor(
    context: &RequestContext<'_>,
    form: &Form,
    principal: &mut Principal,
    (whose, is_incomplete): (Whose, bool),
) -> Result<(), Response> {
    let code = match form.one(CODE) {
        Ok(code) => code.unwrap_or_default().trim(),
        Err(error) => {
            return Err(rest_refused(
                context,
                (StatusCode::BAD_REQUEST, error.to_string()),
            ));
        }
    };
    let who = principal.id.as_str();
    if whose == Whose::Elsewhere {
        // The definitions would find no factor under the new name, and let the password through.
        return Err(rest_busy(context));
    }
    if code.is_empty() {
        // *Security*: a rule may look at an attribute that is missing just now.
        if is_incomplete && !context.is_guarded(who) && context.is_duo_demanded_by_attribute() {
            return Err(rest_busy(context));
        }
        if !is_incomplete || whose == Whose::Others || !context.is_guarded(who) {
            return Ok(());
        }
        let factors = context.sso.factors.as_ref();
        let record = factors.and_then(|factors| factors.of(who).ok());
        let has_app = record.is_some_and(|record| !record.apps.is_empty());
        return Err(match has_app {
            true => rest_needs_code(context),
            false => rest_busy(context),
        });
    }
    match whose {
        Whose::Own => {}
        Whose::Others => return Err(rest_failed(context)),
        Whose::Elsewhere | Whose::NotNow => return Err(rest_busy(context)),
    }
    let factors = context.sso.factors.as_ref();
    let factors = factors.ok_or_else(|| rest_busy(context))?;
    let record = factors.of(who).map_err(|error| {
        tracing::warn!(%error, "a second factor cannot be checked");
        rest_busy(context)
    })?;
    let request = &context.client.request_id;
    let judged = factors.check(&record, code, request).await;
    if let Some((action, what)) = judged.noted {
        context.audit(action, Some(who), what);
    }
    let shown = judged.shown;
    context.tell_of_code((&record, &principal.attributes), (code, shown), request);
    if shown == Shown::Right {
        context.audit(Action::SecondFactorShown, Some(who), Factor::Code.id());
        note(principal, Factor::Code.id(), false);
        return Ok(());
    }
    if let Shown::DayPass { until } = shown {
        context.audit(Action::SecondFactorShown, Some(who), BY_DAY_PASS);
        note_day_pass(principal, Factor::Code.id(), until);
        return Ok(());
    }
    let reason = refused_factor::reason_for_program(factors, &record, code, shown);
    let what = format!("second factor: {shown:?}");
    let why = Why::new(reason, form.one("service").ok().flatten());
    context.audit_refusal(Action::SecondFactorFailed, Some(who), what, why);
    Err(match shown {
        Shown::Throttled(seconds) => {
            let says = format!("too many codes were wrong; try again in {seconds} s");
            let mut response = rest_refused(context, (StatusCode::LOCKED, says));
            set_retry_after(&mut response, seconds);
            response
        }
        Shown::NotNow => rest_busy(context),
        _ => rest_failed(context),
    })
}
