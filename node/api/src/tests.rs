//! Tests that responses from nodes of other releases can be parsed.

use serde::de::DeserializeOwned;

use super::*;

fn assert_parses<T: DeserializeOwned>(text: &str) {
    if let Err(error) = serde_json::from_str::<T>(text) {
        panic!("{}: {error}", std::any::type_name::<T>());
    }
}

/// Parses `text` as every response type and list item type.
fn assert_all_types_parse(text: &str) {
    assert_parses::<ErrorResponse>(text);
    assert_parses::<accounts::UnknownAccounts>(text);
    assert_parses::<backup::RestorePreview>(text);
    assert_parses::<backup::PlannedChange>(text);
    assert_parses::<capacity::CapacityAdvice>(text);
    assert_parses::<capacity::LoadHistory>(text);
    assert_parses::<doctor::ClusterDiagnostics>(text);
    assert_parses::<documents::DocumentList>(text);
    assert_parses::<documents::DocumentHistory>(text);
    assert_parses::<documents::DocumentVersionInfo>(text);
    assert_parses::<documents::DocumentsChanged>(text);
    assert_parses::<documents::ChangePreview>(text);
    assert_parses::<factors::MfaUserList>(text);
    assert_parses::<factors::MfaUser>(text);
    assert_parses::<factors::AuthenticatorSummary>(text);
    assert_parses::<factors::DayBypassInfo>(text);
    assert_parses::<factors::MfaResetResponse>(text);
    assert_parses::<factors::BypassCodeResponse>(text);
    assert_parses::<factors::FactorImportResult>(text);
    assert_parses::<factors::OwnershipReport>(text);
    assert_parses::<factors::OwnershipEntry>(text);
    assert_parses::<factors::FactorsCleaned>(text);
    assert_parses::<factors::FactorsRebound>(text);
    assert_parses::<factors::FactorsMoved>(text);
    assert_parses::<journal::JournalInfo>(text);
    assert_parses::<journal::PendingRestoreInfo>(text);
    assert_parses::<journal::JournalProblem>(text);
    assert_parses::<keys::ClusterKeyList>(text);
    assert_parses::<keys::ClusterKeyInfo>(text);
    assert_parses::<keys::KeyRingExport>(text);
    assert_parses::<keys::KeyRingChanged>(text);
    assert_parses::<lifecycle::NodeStateResponse>(text);
    assert_parses::<lifecycle::ShutdownResponse>(text);
    assert_parses::<lifecycle::UpgradeResponse>(text);
    assert_parses::<mail::TestMailResponse>(text);
    assert_parses::<members::MemberList>(text);
    assert_parses::<members::MemberRemoved>(text);
    assert_parses::<members::BanResponse>(text);
    assert_parses::<missing::ClusterMissingEntries>(text);
    assert_parses::<missing::NodeMissingEntries>(text);
    assert_parses::<missing::MissingEntries>(text);
    assert_parses::<refusals::RefusalList>(text);
    assert_parses::<refusals::RefusalRecord>(text);
    assert_parses::<saml::SamlReport>(text);
    assert_parses::<saml::ServiceProviderInfo>(text);
    assert_parses::<saml::SamlKeyInfo>(text);
    assert_parses::<saml::SamlKeysChanged>(text);
    assert_parses::<saml::SamlPreview>(text);
    assert_parses::<saml::NameIdsImported>(text);
    assert_parses::<upstream::UpstreamList>(text);
    assert_parses::<upstream::UpstreamTrialResponse>(text);
    assert_parses::<doctor::NodeUpstreams>(text);
    assert_parses::<sessions::SessionList>(text);
    assert_parses::<sessions::SessionInfo>(text);
    assert_parses::<sessions::SessionsEnded>(text);
    assert_parses::<settings::RunningConfig<serde_json::Value>>(text);
    assert_parses::<status::NodeStatus>(text);
    assert_parses::<status::BootstrapInfo>(text);
    assert_parses::<status::StreamPosition>(text);
    assert_parses::<status::MemberStatus>(text);
    assert_parses::<status::BriefStatus>(text);
    assert_parses::<throttles::ThrottleList>(text);
    assert_parses::<throttles::ThrottleInfo>(text);
    assert_parses::<throttles::ThrottlesCleared>(text);
    assert_parses::<tokens::HardwareTokenList>(text);
    assert_parses::<tokens::HardwareTokenSummary>(text);
    assert_parses::<tokens::HardwareTokenChanged>(text);
}

#[test]
fn all_fields_may_be_missing() {
    assert_all_types_parse("{}");
}

#[test]
fn unknown_fields_are_ignored() {
    assert_all_types_parse(r#"{"said_by_a_later_release": {"at": [1, null]}}"#);
}

#[test]
fn null_differs_from_missing_field() {
    let parse_known = |text: &str| {
        serde_json::from_str::<factors::MfaUser>(text)
            .unwrap()
            .known
    };
    assert_eq!(parse_known("{}"), None);
    assert_eq!(parse_known(r#"{"known": null}"#), Some(None));
    assert_eq!(parse_known(r#"{"known": false}"#), Some(Some(false)));
}
