//! The titles of audit actions in reports.

use super::AuditAction;

impl AuditAction {
    /// The actions that every report lists, in order. These are the ones that CAS operators
    /// compare.
    pub const REPORTED: [Self; 9] = [
        Self::AuthenticationEventTriggered,
        Self::AuthenticationSuccess,
        Self::AuthenticationFailed,
        Self::ServiceTicketCreated,
        Self::ServiceTicketNotCreated,
        Self::ServiceTicketValidated,
        Self::ServiceTicketValidateFailed,
        Self::TicketGrantingTicketCreated,
        Self::TicketGrantingTicketDestroyed,
    ];

    /// Converts `SERVICE_TICKET_CREATED` to `Service Ticket Created`. Abbreviations keep their
    /// usual spelling.
    pub fn title(self) -> String {
        let words: Vec<String> = self.name().split('_').map(title_case).collect();
        words.join(" ")
    }
}

fn title_case(word: &str) -> String {
    match word {
        "CAS" | "MFA" | "OIDC" => word.to_owned(),
        "IDS" => "IDs".to_owned(),
        "OAUTH2" => "OAuth 2".to_owned(),
        "SAML2" => "SAML 2".to_owned(),
        _ => {
            let (first, rest) = word.split_at_checked(1).unwrap_or((word, ""));
            format!("{first}{}", rest.to_lowercase())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AuditAction, title_case};

    #[test]
    fn abbreviations_keep_their_usual_spelling() {
        assert_eq!(
            AuditAction::SamlNamesImported.title(),
            "SAML 2 Name IDs Imported"
        );
        assert_eq!(AuditAction::TokenRefused.title(), "OAuth 2 Token Refused");
        for word in ["CAS", "MFA", "OIDC"] {
            assert_eq!(title_case(word), word);
        }
    }
}
