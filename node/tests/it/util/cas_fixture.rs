//! A fixture with one node, a logged-in user, and a callback for proxy-granting tickets.

use super::{Browser, ClusterOptions, PgtCallback, TestCluster, TestResponse};

pub(crate) struct CasFixture {
    pub(crate) cluster: TestCluster,
    pub(crate) browser: Browser,
    pub(crate) callback: PgtCallback,
}

impl CasFixture {
    /// Starts a node with additional service definitions.
    pub(crate) async fn with_services(services: &[&'static str]) -> Self {
        let options = ClusterOptions {
            services: services.to_vec(),
            ..ClusterOptions::default()
        };
        let cluster = TestCluster::start(1, options).await;
        let callback = PgtCallback::start("200 OK").await;
        callback.install_ca(&cluster);
        let mut browser = Browser::new();
        let router = &cluster.nodes[0].router;
        browser.log_in(router, "/cas/login").await;
        Self {
            cluster,
            browser,
            callback,
        }
    }

    /// Requests a path under `/cas` without cookies, as a service does.
    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        let router = &self.cluster.nodes[0].router;
        Browser::new().get(router, &format!("/cas{path}")).await
    }

    /// Obtains a service ticket from the existing session.
    pub(crate) async fn ticket(&mut self, service: &str) -> String {
        let path = format!("/cas/login?service={}", encode(service));
        let router = &self.cluster.nodes[0].router;
        let response = self.browser.get(router, &path).await;
        response.ticket().unwrap()
    }

    /// Obtains a service ticket from a new login.
    pub(crate) async fn fresh_ticket(&self, service: &str) -> String {
        let path = format!("/cas/login?service={}", encode(service));
        let router = &self.cluster.nodes[0].router;
        let response = Browser::new().log_in(router, &path).await;
        response.ticket().unwrap()
    }

    pub(crate) fn pgt_url(&self) -> String {
        format!("https://localhost:{}/pgt", self.callback.port)
    }

    /// Obtains a PGT for `service`. Returns it with its PGTIOU, as the callback received them.
    pub(crate) async fn pgt(&mut self, service: &str) -> (String, String) {
        let ticket = self.ticket(service).await;
        let (service, url) = (encode(service), encode(&self.pgt_url()));
        let path = format!("/serviceValidate?service={service}&ticket={ticket}&pgtUrl={url}");
        let response = self.get(&path).await;
        let iou = between(&response.body, "<cas:proxyGrantingTicket>", "<").unwrap();
        assert_eq!(self.callback.parameter("pgtIou"), iou);
        (self.callback.parameter("pgtId"), iou.to_owned())
    }

    /// Obtains a proxy ticket with which `service` can call `target`.
    pub(crate) async fn proxy_ticket(&mut self, service: &str, target: &str) -> String {
        let (pgt, _) = self.pgt(service).await;
        let path = format!("/proxy?pgt={pgt}&targetService={}", encode(target));
        let response = self.get(&path).await;
        let ticket = between(&response.body, "<cas:proxyTicket>", "<");
        ticket.unwrap().to_owned()
    }
}

/// Returns the text between the first `before` and the following `after`.
pub(crate) fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(before)?;
    rest.split(after).next()
}

pub(crate) fn encode(value: &str) -> String {
    castor_web::form::encode(value)
}
