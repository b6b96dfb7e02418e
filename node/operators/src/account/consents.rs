//! Lists and revokes a user's consents and acknowledged attribute release notices.

use std::collections::BTreeSet;

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use castor_audit::AuditAction;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_sso::consents::{ServiceConsent, strip_notice_prefix};
use castor_sso::gate;
use castor_sso::sign_in::target::notice_display_name;
use castor_web::pages::attribute_label_key;

pub(super) const REVOKE_PATH: &str = "/take-back";

impl SignedInRequest {
    /// Returns the services for which the user has given consent or seen a notice, latest first.
    pub(super) async fn consent_rows(&self) -> Vec<Value> {
        let sso = &self.site.sso;
        let identity = gate::resolve_account_id(&self.site.sso, &self.session.tgt.principal).await;
        let granted = sso.consents.list_for_user(self.user_name(), &identity);
        let row = |consent: &ServiceConsent| {
            let context = self.context();
            let names = consent.attributes.iter();
            // Several attributes may share a label.
            let names: BTreeSet<String> = names
                .map(|name| context.message(attribute_label_key(name)))
                .collect();
            context! {
                id => consent.service.as_str(),
                name => self.service_name(&consent.service),
                learns => names.into_iter().collect::<Vec<_>>().join(", "),
                lasts => consent.scopes.contains(OFFLINE_ACCESS),
                since => consent.granted_at.as_millis(),
                is_notice => strip_notice_prefix(&consent.service).is_some(),
            }
        };
        granted.iter().rev().map(row).collect()
    }

    /// Returns the display name from the definition or the metadata, or else the id.
    pub(super) fn service_name(&self, service_id: &str) -> String {
        if let Some(entity_id) = strip_notice_prefix(service_id) {
            let name = notice_display_name(&self.context(), entity_id);
            return name.unwrap_or_else(|| entity_id.to_owned());
        }
        let registered = self.site.sso.services.client(service_id);
        registered.map_or_else(|| service_id.to_owned(), |service| service.name.clone())
    }
}

/// `POST /account/take-back`: revokes the consent for the service in the field `application`, or
/// resets its notice.
pub(super) async fn revoke(request: SignedInRequest) -> Response {
    let sso = &request.site.sso;
    let (user, service_id) = (request.user_name(), request.form_field("application"));
    let identity =
        gate::resolve_account_id(&request.site.sso, &request.session.tgt.principal).await;
    let revocation = sso
        .consents
        .revoke(user, &identity, service_id, sso.replica.wall_now());
    if let Err(error) = revocation.await {
        return request.save_failed(&error);
    }
    let (context, name) = (request.context(), request.service_name(service_id));
    if let Some(entity_id) = strip_notice_prefix(service_id) {
        context.audit(AuditAction::NoticeForgotten, Some(user.as_str()), entity_id);
        return request.flash_success("", "account_notice_forgotten", &[("name", name)]);
    }
    context.audit(AuditAction::ConsentRevoked, Some(user.as_str()), service_id);
    gate::end_client_tokens(&context, user, service_id).await;
    request.flash_success("", "account_taken_back", &[("name", name)])
}
