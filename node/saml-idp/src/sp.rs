//! Looks up SPs by entity id. Other modules of this crate add methods to the SP type.

use std::ops::Deref;

use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_metadata::SpLookupError;

use crate::SamlIdp;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{LoginRefusal, refuse_unregistered};

/// An SP with its service definition and metadata.
#[derive(Clone, Debug)]
pub(crate) struct SamlSp(castor_metadata::ResolvedSp);

impl Deref for SamlSp {
    type Target = castor_metadata::ResolvedSp;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl From<castor_metadata::ResolvedSp> for SamlSp {
    fn from(sp: castor_metadata::ResolvedSp) -> Self {
        Self(sp)
    }
}

impl SamlIdp {
    /// Finds an SP by entity id, and audits a failure.
    pub(crate) fn find_sp(
        &self,
        context: &RequestContext<'_>,
        entity_id: &str,
    ) -> Result<SamlSp, LoginRefusal> {
        let (services, now) = (&context.sso.services, context.wall_now());
        let find = || self.inner.resolver.resolve(services, entity_id, now);
        let result = find().or_else(|error| {
            if error == SpLookupError::NoDefinition {
                return Err(error);
            }
            self.inner.resolver.catch_up(services, now);
            find()
        });
        result.map(SamlSp::from).map_err(|error| {
            if error == SpLookupError::NoDefinition {
                return refuse_unregistered(context, entity_id);
            }
            tracing::warn!(entity_id, "a SAML SP has no usable metadata: {error}");
            context.audit_refusal(
                AuditAction::ServiceAccessEnforcementTriggered,
                None,
                format!("no metadata for {entity_id}: {error}"),
                RefusalDetails::new(RefusalReason::NoMetadata, Some(entity_id))
                    .with_detail(&error.to_string()),
            );
            match error {
                SpLookupError::Unavailable { .. } => LoginRefusal::Unavailable,
                _ => LoginRefusal::ServiceNotAllowed,
            }
        })
    }
}
