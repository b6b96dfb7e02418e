//! Which rule applies to which login method and output. The matches have no wildcards, so a new variant does not compile
//! until its cells are filled.

use std::fmt::Write as _;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/security/rules.md");
const HEAD: &str = "| rule | does not apply to | reason |\n|---|---|---|\n";

/// Declares an enum, the list of its variants, and their names in the manual.
macro_rules! axis {
    ($Axis:ident { $($Variant:ident = $name:literal,)+ }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum $Axis { $($Variant,)+ }

        impl $Axis {
            pub(super) const ALL: &[Self] = &[$(Self::$Variant,)+];

            fn name(self) -> &'static str {
                match self { $(Self::$Variant => $name,)+ }
            }
        }
    };
}

axis!(Login {
    Password = "password",
    Rest = "REST",
    Ecp = "ECP",
    RememberMe = "remember-me",
    Totp = "TOTP",
    Key = "security key",
    Duo = "Duo",
    Passkey = "passkey",
    BypassCode = "bypass code",
    TrustedBrowser = "trusted browser",
    Oidc = "OIDC IdP",
    Saml = "SAML IdP",
    Cas = "CAS IdP",
    GitHub = "GitHub",
    Header = "header",
});

axis!(Output {
    Cas = "CAS",
    Proxy = "proxy ticket",
    Saml1 = "SAML 1.1",
    Saml2 = "SAML 2",
    Code = "code",
    Refresh = "refresh",
    Offline = "offline",
    Device = "device",
    ClientCredentials = "client credentials",
    Userinfo = "userinfo",
    Introspection = "introspection",
    Console = "console",
    Account = "account page",
});

axis!(Rule {
    AccountCheck = "1",
    StableId = "2",
    UnknownAttributes = "3",
    Outage = "4",
    FactorAge = "5",
    Origin = "6",
    Generation = "7",
    Reauthentication = "8",
    Roles = "9",
    PasswordAlone = "10",
    UnverifiedMail = "11",
    Audit = "12",
    Hook = "13",
    PendingLogin = "14",
});

/// Why a cell does not apply; `None` if it does.
type Exception = Option<&'static str>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Browser,
    Rest,
    Ecp,
}

/// Who has verified the second factor of a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mfa {
    None,
    Castor,
    Elsewhere,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    ServiceTicket,
    ProxyTicket,
    Assertion,
    /// Redeemed once for tokens.
    Code,
    RefreshToken,
    AccessToken,
    ClientToken,
    Page,
}

impl Login {
    fn traits(self) -> (Client, Mfa) {
        match self {
            Self::Password | Self::RememberMe | Self::Cas | Self::GitHub | Self::Header => {
                (Client::Browser, Mfa::None)
            }
            Self::Rest => (Client::Rest, Mfa::None),
            Self::Ecp => (Client::Ecp, Mfa::None),
            Self::Totp | Self::Key | Self::Passkey | Self::BypassCode | Self::TrustedBrowser => {
                (Client::Browser, Mfa::Castor)
            }
            Self::Duo | Self::Oidc | Self::Saml => (Client::Browser, Mfa::Elsewhere),
        }
    }

    pub(super) fn mfa(self) -> Mfa {
        self.traits().1
    }

    fn reach(self, output: Output) -> Exception {
        match (self.traits().0, output.kind()) {
            (_, Kind::ClientToken) => {
                (self != Self::Password).then_some("no user logs in, so one row tests it")
            }
            _ if (self, output) == (Self::TrustedBrowser, Output::Account) => {
                Some("the account page trusts no browser")
            }
            (Client::Browser, _)
            | (Client::Rest, Kind::ServiceTicket | Kind::ProxyTicket)
            | (Client::Ecp, Kind::Assertion) => None,
            (Client::Rest, _) => Some("a REST session gets only service tickets"),
            (Client::Ecp, _) => Some("ECP gets only its assertion"),
        }
    }
}

impl Output {
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Cas | Self::Saml1 => Kind::ServiceTicket,
            Self::Proxy => Kind::ProxyTicket,
            Self::Saml2 => Kind::Assertion,
            Self::Code | Self::Device => Kind::Code,
            Self::Refresh | Self::Offline => Kind::RefreshToken,
            Self::Userinfo | Self::Introspection => Kind::AccessToken,
            Self::ClientCredentials => Kind::ClientToken,
            Self::Console | Self::Account => Kind::Page,
        }
    }
}

impl Rule {
    fn for_login(self, login: Login) -> Exception {
        let (client, mfa) = login.traits();
        let once = (client == Client::Ecp).then_some("it sends the password with every request");
        match self {
            Self::AccountCheck
            | Self::UnknownAttributes
            | Self::Origin
            | Self::Generation
            | Self::Hook
            | Self::Audit => None,
            Self::PendingLogin => (client != Client::Browser).then_some("the login has no pages"),
            Self::StableId | Self::Outage => once,
            Self::FactorAge => (mfa == Mfa::None).then_some("no second factor"),
            Self::Reauthentication => {
                (client != Client::Browser).then_some("a new login replaces no session")
            }
            Self::Roles => (client != Client::Browser).then_some("the console needs a browser"),
            Self::PasswordAlone => (mfa != Mfa::None).then_some("it has a second factor"),
            Self::UnverifiedMail => (!matches!(login, Login::Oidc | Login::GitHub))
                .then_some("the source does not say whether an address is verified"),
        }
    }

    fn for_output(self, output: Output) -> Exception {
        use Kind::{
            AccessToken, Assertion, ClientToken, Code, Page, ProxyTicket, RefreshToken,
            ServiceTicket,
        };
        let kind = output.kind();
        let no_user = (kind == ClientToken).then_some("no user");
        match self {
            Self::AccountCheck
            | Self::StableId
            | Self::Outage
            | Self::Hook
            | Self::PendingLogin => no_user,
            Self::Reauthentication => {
                no_user.or((kind == Code).then_some("an unredeemed code ends with its session"))
            }
            Self::UnknownAttributes => {
                no_user.or((output == Output::Account).then_some("no access rule"))
            }
            Self::FactorAge => match kind {
                ClientToken => no_user,
                AccessToken => Some("the answer names no factor"),
                ServiceTicket | ProxyTicket | Assertion | Code | RefreshToken | Page => None,
            },
            Self::Origin => match kind {
                Code | RefreshToken | AccessToken | ClientToken => None,
                ServiceTicket | ProxyTicket | Assertion | Page => {
                    Some("no scopes; it ends with its session")
                }
            },
            Self::Generation => match kind {
                ProxyTicket | Code | RefreshToken | AccessToken | ClientToken => None,
                ServiceTicket | Assertion => Some("the service keeps no credential"),
                Page => Some("no service definition"),
            },
            Self::Roles => (output != Output::Console).then_some("no roles"),
            Self::PasswordAlone => {
                (kind != Page).then_some("the service decides whether it needs MFA")
            }
            Self::UnverifiedMail => match output {
                Output::Introspection | Output::Console | Output::Account => {
                    Some("it releases no address")
                }
                _ => no_user,
            },
            Self::Audit => None,
        }
    }

    fn for_pair(self, login: Login, output: Output) -> Exception {
        let is_renewed = login.mfa() == Mfa::Elsewhere || login == Login::TrustedBrowser;
        (self == Self::FactorAge && output.kind() == Kind::Page && is_renewed)
            .then_some("the page asks only for a factor that is registered at Castor, and may trust the browser")
    }

    /// The outputs to test for a login method.
    pub(super) fn outputs(self, login: Login) -> Vec<Output> {
        let applies = |output: &Output| {
            let exception = login.reach(*output).or(self.for_login(login));
            exception
                .or(self.for_output(*output))
                .or(self.for_pair(login, *output))
                .is_none()
        };
        Output::ALL.iter().copied().filter(applies).collect()
    }
}

/// One row for each reason.
fn write_rows(
    table: &mut String,
    rule: &str,
    cells: impl Iterator<Item = (&'static str, Exception)>,
) {
    let mut rows: Vec<(&str, Vec<&str>)> = Vec::new();
    for (name, reason) in cells.filter_map(|(name, reason)| Some((name, reason?))) {
        match rows.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, names)) => names.push(name),
            None => rows.push((reason, vec![name])),
        }
    }
    for (reason, names) in rows {
        writeln!(table, "| {rule} | {} | {reason} |", names.join(", ")).unwrap();
    }
}

#[test]
fn the_manual_lists_every_exception() {
    let mut table = HEAD.to_owned();
    for rule in Rule::ALL {
        let logins = Login::ALL.iter().map(|it| (it.name(), rule.for_login(*it)));
        let outputs = Output::ALL
            .iter()
            .map(|it| (it.name(), rule.for_output(*it)));
        let pairs = Login::ALL
            .iter()
            .map(|it| (it.name(), rule.for_pair(*it, Output::Console)));
        write_rows(&mut table, rule.name(), logins.chain(outputs).chain(pairs));
    }
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(HEAD).unwrap();
    let after = rest
        .split_once("\n\n")
        .map_or(String::new(), |(_, after)| format!("\n{after}"));
    let expected = format!("{before}{table}{after}");
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::write(PAGE, &expected).unwrap();
    } else {
        assert!(page == expected, "CASTOR_BLESS=1 writes:\n{table}");
    }
}
