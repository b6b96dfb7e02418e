//! Judges what came back from the public address.

use std::net::IpAddr;

use super::ask::{Answer, FORGED_ADDRESS, FORGED_ID, Shown};
use castor_api::doctor::ending;
use castor_api::doctor::{Arrived, ProxyChoice, SignIns};
use castor_api::doctor::{Finding, Outcome, finding};

/// With fewer sessions nothing can be said about their addresses.
const SESSIONS_LEAST: usize = 20;

/// Whether the public address answers, and leads to its own login page.
pub(super) fn door(url: &str, home: &Result<Answer, String>) -> Outcome {
    let answer = match home {
        Ok(answer) => answer,
        Err(why) => {
            return Outcome::bad(
                "front-door",
                format!("This host gets no response from {url}: {why}."),
                "Start the reverse proxy, or correct DNS and the firewall. If users reach it and only this host does not, accept the finding.",
            );
        }
    };
    let Some(location) = &answer.location else {
        return Outcome::bad(
            "front-door",
            format!(
                "{url}/ responds with status {} and does not redirect to the login page.",
                answer.status
            ),
            "Check the log of the reverse proxy, and let it forward every path below `http.prefix` unchanged.",
        );
    };
    let origin_end = url
        .match_indices('/')
        .nth(2)
        .map_or(url.len(), |(at, _)| at);
    let whole = match location.starts_with('/') && !location.starts_with("//") {
        true => format!("{}{location}", url.get(..origin_end).unwrap_or_default()),
        false => location.clone(),
    };
    match whole == format!("{url}/login") {
        true => Outcome::Good,
        false => Outcome::bad(
            "public-address",
            format!("{url}/ redirects to {whole} instead of {url}/login."),
            "Set `http.public_url` to the URL that users see, and do not let the reverse proxy rewrite paths or redirects.",
        ),
    }
}

/// Whether this host trusts the certificate of the public address, and it lasts a while.
pub(super) fn certificate(url: &str, shown: Option<&Shown>, now: i64) -> Outcome {
    let Some(shown) = shown else {
        return Outcome::Untested("no certificate was shown".to_owned());
    };
    let ends = ending(shown.expires, now).map(|ends| {
        let says = format!("The certificate of {url} {ends}.");
        finding(
            "certificate-ends",
            says,
            "Renew it on the proxy, and reload the proxy.",
        )
    });
    let problem = shown.problem.as_ref().filter(|_| shown.expires > now);
    let problem = problem.map(|problem| {
        let says = format!("This host does not trust the certificate of {url}: {problem}.");
        let remedy = "Give the reverse proxy a certificate for this name with its full chain. If it is from \
         your own CA, add that to `outbound.ca_file`.";
        finding("front-certificate", says, remedy)
    });
    Outcome::of(ends.into_iter().chain(problem).collect())
}

/// Whether a node learns the address of a client, and nobody can make one up. `local` is the address of this host.
pub(super) fn client(arrived: &Arrived, local: Option<IpAddr>) -> Outcome {
    let node = &arrived.node;
    let bad = |says, remedy| Outcome::bad("client-address", says, remedy);
    let of =
        |ip: Option<IpAddr>| ip.map_or_else(|| "a Unix socket".to_owned(), |ip| ip.to_string());
    if !arrived.trusted {
        // Without a proxy the client itself is the other end, and it speaks TLS to the node.
        if arrived.tls && arrived.peer == local {
            return Outcome::Good;
        }
        return bad(
            format!(
                "{node} sees {} as the IP address of all clients, because it does not trust this proxy.",
                of(arrived.peer)
            ),
            "Add the proxy to `http.trusted_proxies` on all nodes.",
        );
    }
    match arrived.forwarded_for.as_deref() {
        Some(FORGED_ADDRESS) => bad(
            "The proxy forwards the client's `X-Forwarded-For`, so clients can spoof their IP address.".to_owned(),
            "Let the proxy overwrite `X-Forwarded-For` with the address of the client.",
        ),
        None => bad(
            format!("The proxy sends no `X-Forwarded-For`, so {node} sees {} as the IP address of all clients.", of(arrived.client)),
            "Let the proxy set `X-Forwarded-For` to the address of the client.",
        ),
        Some(last) if arrived.client == local || last.parse().ok() == local => Outcome::Good,
        Some(_) => Outcome::Untested(format!(
            "{node} sees {} but this host has {}: correct if there is NAT between them; otherwise \
             add that proxy to http.trusted_proxies",
            of(arrived.client),
            of(local)
        )),
    }
}

/// Whether the proxy says itself that people use TLS.
pub(super) fn scheme(arrived: &Arrived) -> Outcome {
    match arrived.https || !arrived.trusted {
        true => Outcome::Good,
        false => Outcome::bad(
            "scheme",
            format!(
                "{} treats requests as plain HTTP: the proxy forwards the client's `X-Forwarded-Proto`.",
                arrived.node
            ),
            "Let the proxy overwrite `X-Forwarded-Proto` with the scheme that the client uses.",
        ),
    }
}

/// Whether the proxy makes the request id itself.
pub(super) fn request_id(arrived: &Arrived, header: Option<&str>) -> Outcome {
    let Some(header) = header else {
        return Outcome::Untested("http.request_id_header is not set".to_owned());
    };
    let says = match arrived.request_id.as_deref() {
        // What an untrusted proxy sends does not count; the check of addresses tells of it.
        _ if !arrived.trusted => {
            return Outcome::Untested("the node does not trust this proxy".to_owned());
        }
        Some(FORGED_ID) => format!(
            "The proxy forwards the client's `{header}`, so clients can choose the request id."
        ),
        None => format!(
            "The proxy sends no request id in `{header}`, so a validation that it retries is refused."
        ),
        Some(_) => return Outcome::Good,
    };
    Outcome::bad(
        "request-id",
        says,
        format!("Let the proxy overwrite `{header}` with an id of its own for each request."),
    )
}

/// Whether the proxy would avoid an isolated node.
pub(super) fn last_resort(arrived: &Arrived, has_peers: bool) -> Outcome {
    let node = &arrived.node;
    let (says, remedy) = match arrived.proxy_choice {
        _ if !has_peers => return Outcome::Good,
        _ if !arrived.trusted => {
            return Outcome::Untested("no trusted proxy is in front".to_owned());
        }
        Some(ProxyChoice::PrimaryPort | ProxyChoice::HealthCheck) => return Outcome::Good,
        None => {
            return Outcome::Untested(format!(
                "{node} is the last resort now, or has an older release"
            ));
        }
        Some(ProxyChoice::PortUnused) => (
            format!(
                "The proxy reached {node} at `http.listen`, although `http.primary_listen` is open."
            ),
            "List the addresses of `http.primary_listen` in nginx, and those of `http.listen` as `backup`. Open that port in \
             the firewall.",
        ),
        Some(ProxyChoice::Blind) => (
            format!(
                "The proxy would send users to {node} while it is cut off from the other nodes."
            ),
            "For nginx, set `http.primary_listen` on all nodes and use the configuration from \
             docs/operating/reverse-proxy.md#nginx. Let other load balancers check \
             `/actuator/health/primary` below `http.prefix`, with a fallback pool.",
        ),
    };
    Outcome::bad("last-resort", says, remedy)
}

/// Whether the longest service address passes, there and back.
pub(super) fn long_address(
    home: &Result<Answer, String>,
    long: &Result<Answer, String>,
) -> Outcome {
    if !home.as_ref().is_ok_and(|home| home.location.is_some()) {
        return Outcome::Untested("the public URL does not redirect to the login page".to_owned());
    }
    let says = match long {
        Ok(answer)
            if answer
                .location
                .as_ref()
                .is_some_and(|location| location.contains("xxx")) =>
        {
            return Outcome::Good;
        }
        Ok(answer) => format!("with status {}", answer.status),
        Err(why) => format!("not at all: {why}"),
    };
    Outcome::bad(
        "long-address",
        format!("A login URL with a service URL of 8 KiB is answered {says}."),
        "Let the proxy accept 32 KiB of headers, in requests and in responses.",
    )
}

/// Whether most people seem to sign in from one address. `client` is the check of addresses.
pub(super) fn sign_ins(found: Option<&SignIns>, client: Option<&Outcome>) -> Outcome {
    let Some(found) = found.filter(|found| found.sessions >= SESSIONS_LEAST) else {
        return Outcome::Untested(format!("fewer than {SESSIONS_LEAST} sessions"));
    };
    // If addresses arrive, people do share one: that of their school or company.
    let few = found.most * 10 < found.sessions * 9;
    if few || client == Some(&Outcome::Good) {
        return Outcome::Good;
    }
    let says = format!(
        "{} of {} sessions come from {}.",
        found.most, found.sessions, found.address
    );
    let remedy = "If this is the address of a proxy, let it send `X-Forwarded-For` and add it to \
     `http.trusted_proxies`: a few wrong passwords lock out all users.";
    let findings: Vec<Finding> = vec![finding("sign-in-address", says, remedy)];
    Outcome::of(findings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_api::doctor::only;

    const URL: &str = "https://sso.example.org/cas";

    fn leading_to(location: &str) -> Result<Answer, String> {
        Ok(Answer {
            status: 307,
            location: Some(location.to_owned()),
            ..Answer::default()
        })
    }

    fn refused(status: u16) -> Result<Answer, String> {
        Ok(Answer {
            status,
            ..Answer::default()
        })
    }

    fn ip(text: &str) -> Option<IpAddr> {
        Some(text.parse().unwrap())
    }

    /// As through a good proxy, asked by 10.0.0.1.
    fn arrived() -> Arrived {
        Arrived {
            node: "cas1".to_owned(),
            peer: ip("10.0.0.10"),
            tls: true,
            trusted: true,
            client: ip("10.0.0.1"),
            forwarded_for: Some("10.0.0.1".to_owned()),
            https: true,
            request_id: Some("0123456789abcdef".to_owned()),
            proxy_choice: Some(ProxyChoice::PrimaryPort),
        }
    }

    #[test]
    fn a_proxy_that_would_use_an_isolated_node_is_found_only_in_a_cluster() {
        let with = |choice| Arrived {
            proxy_choice: Some(choice),
            ..arrived()
        };
        assert_eq!(last_resort(&arrived(), true), Outcome::Good);
        assert_eq!(
            last_resort(&with(ProxyChoice::HealthCheck), true),
            Outcome::Good
        );
        assert_eq!(last_resort(&with(ProxyChoice::Blind), false), Outcome::Good);
        for choice in [ProxyChoice::Blind, ProxyChoice::PortUnused] {
            only(last_resort(&with(choice), true), "last-resort");
        }
    }

    #[test]
    fn the_public_address_must_lead_to_its_own_login_page() {
        for location in ["/cas/login", "https://sso.example.org/cas/login"] {
            assert_eq!(door(URL, &leading_to(location)), Outcome::Good);
        }
        for location in [
            "http://sso.example.org/cas/login",
            "https://10.0.0.1/cas/login",
            "/login",
            "//cas/login",
        ] {
            let says = only(door(URL, &leading_to(location)), "public-address");
            assert!(says.contains(location), "{says}");
        }
        assert!(only(door(URL, &refused(502)), "front-door").contains("502"));
        let silent = Err("no answer within 2 s".to_owned());
        assert!(only(door(URL, &silent), "front-door").contains("within 2 s"));
        assert_eq!(
            door("https://sso.example.org", &leading_to("/login")),
            Outcome::Good
        );
    }

    #[test]
    fn a_certificate_of_the_front_that_ends_or_is_not_trusted_is_found() {
        let now = 1_800_000_000;
        let shown = |days: i64, problem: Option<&str>| Shown {
            expires: now + days * 86_400,
            problem: problem.map(str::to_owned),
        };
        assert_eq!(certificate(URL, Some(&shown(60, None)), now), Outcome::Good);
        only(
            certificate(URL, Some(&shown(5, None)), now),
            "certificate-ends",
        );
        only(
            certificate(URL, Some(&shown(-5, Some("expired"))), now),
            "certificate-ends",
        );
        only(
            certificate(URL, Some(&shown(60, Some("unknown issuer"))), now),
            "front-certificate",
        );
    }

    #[test]
    fn an_address_that_is_lost_or_made_up_is_found() {
        let local = ip("10.0.0.1");
        let with = |change: fn(&mut Arrived)| {
            let mut arrived = arrived();
            change(&mut arrived);
            client(&arrived, local)
        };
        assert_eq!(with(|_| ()), Outcome::Good);
        let untrusted = with(|arrived| arrived.trusted = false);
        assert!(only(untrusted, "client-address").contains("10.0.0.10"));
        let forged = with(|arrived| arrived.forwarded_for = Some(FORGED_ADDRESS.to_owned()));
        assert!(only(forged, "client-address").contains("spoof"));
        let none = with(|arrived| arrived.forwarded_for = None);
        assert!(only(none, "client-address").contains("sends no"));
        let direct = with(|arrived| {
            arrived.trusted = false;
            arrived.peer = ip("10.0.0.1");
        });
        assert_eq!(direct, Outcome::Good);
        let translated = with(|arrived| {
            arrived.client = ip("198.51.100.7");
            arrived.forwarded_for = Some("198.51.100.7".to_owned());
        });
        assert!(matches!(translated, Outcome::Untested(_)));
    }

    #[test]
    fn headers_that_the_proxy_does_not_overwrite_are_found() {
        let header = Some("Castor-Request-Id");
        let mut arrived = arrived();
        assert_eq!(request_id(&arrived, header), Outcome::Good);
        assert_eq!(scheme(&arrived), Outcome::Good);
        assert!(matches!(request_id(&arrived, None), Outcome::Untested(_)));
        arrived.https = false;
        only(scheme(&arrived), "scheme");
        arrived.request_id = None;
        assert!(only(request_id(&arrived, header), "request-id").contains("sends no"));
        arrived.request_id = Some(FORGED_ID.to_owned());
        assert!(only(request_id(&arrived, header), "request-id").contains("choose"));
    }

    #[test]
    fn a_proxy_that_refuses_long_addresses_is_found() {
        let home = leading_to("/cas/login");
        let long = leading_to("/cas/login?service=https://example.org/xxxx");
        assert_eq!(long_address(&home, &long), Outcome::Good);
        assert!(only(long_address(&home, &refused(502)), "long-address").contains("502"));
        assert!(matches!(
            long_address(&refused(502), &long),
            Outcome::Untested(_)
        ));
    }

    #[test]
    fn one_address_for_most_people_is_found_unless_addresses_are_known_to_arrive() {
        let found = |most| SignIns {
            sessions: 100,
            address: "10.0.0.10".to_owned(),
            most,
        };
        assert_eq!(sign_ins(Some(&found(50)), None), Outcome::Good);
        let says = only(sign_ins(Some(&found(95)), None), "sign-in-address");
        assert_eq!(says, "95 of 100 sessions come from 10.0.0.10.");
        assert_eq!(
            sign_ins(Some(&found(95)), Some(&Outcome::Good)),
            Outcome::Good
        );
        assert!(matches!(sign_ins(None, None), Outcome::Untested(_)));
    }
}
