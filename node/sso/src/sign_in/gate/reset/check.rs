//! Checks the link, the account and its roles. Every step of a reset repeats this.

use super::state::{ResetDenial, ResetState};
use crate::factors::{MfaManager, MfaRecord, RecordOwnership};
use crate::sign_in::Sso;
use crate::sign_in::gate::account::{mfa_ownership, to_principal};
use castor_authn::{ResetCandidate, ResetRefusal};
use castor_config::UserSelector;
use castor_services::roles::OperatorRoles;
use castor_services::rules::Truth;
use castor_user::{User, UserKey};
use castor_util::boxed;

/// A valid link of an account that may be reset. It may still need a second factor.
pub(in crate::sign_in) struct CheckedReset {
    pub(super) state: ResetState,
    pub(super) candidate: ResetCandidate,
    pub(super) user: User,
    pub(super) factors: MfaManager,
    pub(super) record: MfaRecord,
}

impl CheckedReset {
    #[boxed]
    pub(in crate::sign_in) async fn check(
        sso: &Sso,
        state: &ResetState,
    ) -> Result<CheckedReset, ResetDenial> {
        state.check_validity(sso)?;
        let found = sso
            .authn
            .recheck_reset_candidate(&state.user, state.version)
            .await;
        if let Err(
            ResetRefusal::Disabled
            | ResetRefusal::Locked
            | ResetRefusal::Changed
            | ResetRefusal::NoAddress
            | ResetRefusal::UnknownUser,
        ) = found
        {
            // Without the marker, the link is still refused while the account stays like this.
            let _ = sso
                .replica
                .advance_marker(state.tickets.revoked_marker())
                .await;
        }
        let candidate = found.map_err(ResetDenial::Account)?;
        let user = to_principal(candidate.account.clone());
        let factors = sso.factors.clone();
        // *Security*: a node that is cut off may have missed an enrollment.
        if factors.is_writable() {
            factors
                .load_from_quorum(&user.name)
                .await
                .map_err(|_| ResetDenial::UnknownFactors)?;
        }
        // This also finds the factors of a renamed user.
        match mfa_ownership(sso, &user, candidate.account.handler).await {
            RecordOwnership::Own => {}
            RecordOwnership::OtherUser => return Err(ResetDenial::OtherOwner),
            RecordOwnership::MovePending | RecordOwnership::Unknown => {
                return Err(ResetDenial::UnknownFactors);
            }
        }
        check_roles(sso, &user)?;
        let record = factors
            .load_record(&user.name)
            .map_err(|_| ResetDenial::UnknownFactors)?;
        Ok(Self {
            state: state.clone(),
            candidate,
            user,
            factors,
            record,
        })
    }

    pub(in crate::sign_in) fn state(&self) -> &ResetState {
        &self.state
    }

    pub(in crate::sign_in) fn record(&self) -> &MfaRecord {
        &self.record
    }

    pub(in crate::sign_in) fn handler(&self) -> &str {
        self.candidate.account.handler
    }
}

/// Refuses a user who has or may have a console role, unless the operator includes such users.
pub(super) fn check_roles(sso: &Sso, user: &User) -> Result<(), ResetDenial> {
    let config = sso.config.load();
    let console = &config.console;
    if config.authn.reset.include_console_users {
        return Ok(());
    }
    let from_idps = sso
        .factors
        .upstream_roles(&user.name)
        .map_err(|_| ResetDenial::UnknownRoles)?;
    let mut entries = console
        .admins
        .iter()
        .chain(&console.viewers)
        .chain(&console.help_desk);
    let is_listed = entries.any(|entry| match entry {
        UserSelector::Name(name) => UserKey::new(name) == user.name.key(),
        UserSelector::Attribute { attribute, value } => from_idps
            .values()
            .flatten()
            .any(|(name, granted)| name == attribute && granted == value),
    });
    let has_role = |user: &User| {
        let roles = OperatorRoles::for_user(user, &config);
        roles.exceeds_help_desk().max(roles.help_desk)
    };
    let mut sessions = sso.tickets.user_sessions_bounded(&user.name);
    if is_listed || sessions.any(|session| has_role(&session.tgt.principal).is_certain()) {
        return Err(ResetDenial::ConsoleUser);
    }
    match has_role(user) {
        Truth::False => Ok(()),
        Truth::Unknown => Err(ResetDenial::UnknownRoles),
        Truth::True => Err(ResetDenial::ConsoleUser),
    }
}
