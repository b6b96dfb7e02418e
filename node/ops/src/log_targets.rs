//! Maps the log targets of earlier releases to the current ones, so that old filters keep working.
//!
//! A log target is a module path. When you move or rename a module that logs, add a row here.

/// Pairs of an old and a new module path. Submodules move with their parent, unless they are listed.
/// A module that was split has a row for each part.
pub(crate) type ModuleMoves = &'static [(&'static str, &'static str)];

/// Oldest first. A module can have moved several times.
pub(crate) const MOVES: [ModuleMoves; 3] = [OUT_OF_NODE, OUT_OF_SSO, RENAMED_IN_0_3];

const OUT_OF_NODE: ModuleMoves = &[
    ("castor_node::account", "castor_operators::account"),
    ("castor_node::actuator", "castor_operators::actuator"),
    ("castor_node::admin", "castor_operators::admin"),
    ("castor_node::authn", "castor_authn"),
    ("castor_node::cas", "castor_sso::cas"),
    ("castor_node::cli", "castor_commands"),
    ("castor_node::cli::demo", "castor_demo"),
    ("castor_node::cli::serve", "castor_node::serve"),
    ("castor_node::config", "castor_config"),
    ("castor_node::console", "castor_operators::console"),
    ("castor_node::documents", "castor_cluster::documents"),
    ("castor_node::factors", "castor_sso::factors"),
    ("castor_node::keys", "castor_cluster::keys"),
    ("castor_node::mail", "castor_sso::mail"),
    ("castor_node::ops", "castor_ops"),
    ("castor_node::outbound", "castor_ops::outbound"),
    ("castor_node::questions", "castor_cluster::questions"),
    ("castor_node::routes", "castor_node::routes"),
    ("castor_node::saml", "castor_sso::saml"),
    ("castor_node::saml::providers", "castor_metadata"),
    ("castor_node::server", "castor_ops::server"),
    ("castor_node::services", "castor_services"),
    ("castor_node::site", "castor_operators::site"),
    ("castor_node::slo", "castor_sso::slo"),
    ("castor_node::snapshot", "castor_cluster::snapshot"),
    ("castor_node::sso", "castor_sso::sign_in"),
    ("castor_node::tickets", "castor_cluster::tickets"),
    ("castor_node::web", "castor_web"),
];

const OUT_OF_SSO: ModuleMoves = &[
    ("castor_sso::cas", "castor_cas"),
    ("castor_sso::oidc", "castor_oidc_provider"),
    ("castor_sso::saml", "castor_saml_idp"),
];

#[rustfmt::skip]
const RENAMED_IN_0_3: ModuleMoves = &[
    ("castor_authn::file::roll", "castor_authn::file::removals"),
    ("castor_cluster::keys::follow", "castor_cluster::keys::background"),
    ("castor_cluster::questions", "castor_cluster::peer_query"),
    ("castor_node::app::absent", "castor_node::app::account_checks"),
    ("castor_node::app::leavers", "castor_node::app::deprovisioning"),
    ("castor_node::app::lists", "castor_node::app::missing_entries"),
    ("castor_node::app::people", "castor_node::app::account_sources"),
    ("castor_operators::admin::owners", "castor_operators::admin::ownership"),
    ("castor_operators::site::look", "castor_operators::site::render"),
    ("castor_ops::audit", "castor_audit"),
    ("castor_ops::outbound", "castor_outbound"),
    ("castor_ops::server", "castor_server"),
    ("castor_replication::driver::carrier", "castor_replication::driver::gossip_transport"),
    ("castor_replication::driver::intake", "castor_replication::driver::reader"),
    ("castor_saml_idp::answer", "castor_saml_idp::response"),
    ("castor_saml_idp::application", "castor_saml_idp::sp"),
    ("castor_services::copies", "castor_services::backup"),
    ("castor_sso::factors::day_pass", "castor_sso::factors::bypass_code"),
    ("castor_sso::factors::guesses", "castor_sso::factors::lockout"),
    ("castor_sso::factors::kinds::key::party", "castor_sso::factors::kinds::key::relying_party"),
    ("castor_sso::factors::namesakes", "castor_sso::factors::name_conflicts"),
    ("castor_sso::factors::owners", "castor_sso::factors::ownership"),
    ("castor_sso::sign_in::gate::program", "castor_sso::sign_in::gate::api_client"),
    ("castor_sso::sign_in::login::ask_factor", "castor_sso::sign_in::login::mfa_prompt"),
    ("castor_sso::sign_in::login::factor", "castor_sso::sign_in::login::mfa_verify"),
    ("castor_sso::sign_in::login::factor", "castor_sso::sign_in::login::attempt"),
    ("castor_sso::sign_in::login::first_factor", "castor_sso::sign_in::login::enrollment"),
    ("castor_sso::sign_in::login::grant", "castor_sso::sign_in::login::pages"),
    ("castor_sso::sign_in::login::let_in", "castor_sso::sign_in::login::complete"),
    ("castor_sso::sign_in::login::upstream::answer", "castor_sso::sign_in::login::upstream::callback"),
];

/// Returns the name of `target` after `moves`, or `None` if they do not affect it.
pub(crate) fn apply_moves(moves: ModuleMoves, target: &str) -> Option<String> {
    let (new, rest) = moves
        .iter()
        .filter_map(|(old, new)| Some((new, target.strip_prefix(old)?)))
        .filter(|(_, rest)| rest.is_empty() || rest.starts_with("::"))
        .min_by_key(|(_, rest)| rest.len())?;
    Some(format!("{new}{rest}"))
}

/// Returns the current name of a target of any release.
pub(crate) fn resolve(target: &str) -> String {
    MOVES.into_iter().fold(target.to_owned(), |target, moves| {
        apply_moves(moves, &target).unwrap_or(target)
    })
}
