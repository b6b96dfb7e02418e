//! Which claims about a person an application gets, and where.

use serde_json::{Value, json};

use super::application::{App, JANE, NOTES, Stage, WIKI, granted, text};
use crate::util::{Browser, Options};

const ABOUT_JANE: [&str; 6] = [
    "address",
    "email",
    "family_name",
    "name",
    "phone_number",
    "preferred_username",
];

/// [`NOTES`] may have all scopes of the standard. [`WIKI`] may have `email`.
async fn stage() -> Stage {
    let one = |id: u32, app: App, scopes: &[&str]| {
        let definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": id, "name": app.client_id, "clientId": app.client_id, "clientSecret": app.secret,
            "serviceId": app.redirect_uri, "scopes": scopes,
            "generateRefreshToken": true, "bypassApprovalPrompt": true,
        });
        &*definition.to_string().leak()
    };
    let all = ["openid", "profile", "email", "address", "phone"];
    let options = Options {
        services: vec![one(90, NOTES, &all), one(91, WIKI, &["openid", "email"])],
        ..Options::default()
    };
    Stage::with(1, options).await
}

impl Stage {
    async fn jane(&self, app: App, more: &[(&str, &str)]) -> Value {
        self.tokens_of((&mut Browser::new(), JANE), app, more).await
    }

    /// The names of the claims about Jane in the `id_token`, and in userinfo.
    async fn about_jane(&self, tokens: &Value) -> [String; 2] {
        let id_token = Value::from(self.verified(0, tokens).await);
        let userinfo = granted(&self.userinfo(0, text(tokens, "access_token")).await);
        assert_eq!(id_token["sub"], userinfo["sub"]);
        [id_token, userinfo].map(|claims| {
            let names = ABOUT_JANE.into_iter();
            let names: Vec<_> = names.filter(|name| claims.get(name).is_some()).collect();
            names.join(" ")
        })
    }
}

#[tokio::test]
async fn each_scope_brings_its_own_claims() {
    let stage = stage().await;
    let all = "openid phone address email profile";
    for (scope, names) in [
        ("openid", ""),
        ("openid profile", "family_name name preferred_username"),
        ("openid email", "email"),
        ("openid address", "address"),
        ("openid phone", "phone_number"),
        (all, &ABOUT_JANE.join(" ")),
    ] {
        let tokens = stage.jane(NOTES, &[("scope", scope)]).await;
        assert_eq!(stage.about_jane(&tokens).await, [names; 2], "{scope}");
    }
    let tokens = stage.jane(NOTES, &[("scope", all)]).await;
    let told = stage.verified(0, &tokens).await;
    assert_eq!(told["name"], "Jane Doe");
    assert_eq!(told["address"], json!({ "locality": "Bonn" }));
}

#[tokio::test]
async fn an_application_can_ask_for_single_claims_of_its_scopes() {
    let stage = stage().await;
    let wanted = json!({
        "id_token": { "phone_number": null, "unknown": null },
        "userinfo": { "name": { "essential": true }, "email": null },
    });
    let more = [("scope", "openid"), ("claims", &wanted.to_string())];
    for (app, names) in [
        (NOTES, ["phone_number", "email name"]),
        (WIKI, ["", "email"]),
    ] {
        let first = stage.jane(app, &more).await;
        assert_eq!(stage.about_jane(&first).await, names);
        let token = text(&first, "refresh_token");
        let second = granted(&stage.renew(0, app, token, &[]).await);
        assert_eq!(stage.about_jane(&second).await, names);
    }
}
