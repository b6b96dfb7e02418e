// Added by the system tests to the settings of docs/reference/cas-clients.md: the portal, its callback, and an application
// that the portal asks in a person's name.
//
// Environment: APP_PORTAL and APP_BACK_END (ports), APP_CALLBACK (port of the callback), APP_CERTIFICATE and APP_KEY.
const fs = require('fs');
const https = require('https');

const { env } = process;
const backEndUrl = `http://127.0.0.1:${env.APP_BACK_END}`;

function page(handler, answer) {
  return async (req, res) => {
    try {
      if (await handler(req, res)) await answer(req, res);
      else res.end();
    } catch (error) {
      res.statusCode = 500;
      res.end(String(error.stack));
    }
  };
}

const behind = httpCasClient({
  cas: 3,
  casServerUrlPrefix: 'https://sso.example.org/cas',
  serverName: backEndUrl,
  client: { proxy: { acceptAny: true } },
});
const backEnd = http.createServer(page(behind, async (req, res) => res.end(JSON.stringify(req.principal))));
const tls = { cert: fs.readFileSync(env.APP_CERTIFICATE), key: fs.readFileSync(env.APP_KEY) };
const callback = https.createServer(tls, page(portal, async (req, res) => res.end()));
const front = http.createServer(
  page(portal, async (req, res) => {
    const instance = await req.ticket.request(`${backEndUrl}/inbox`);
    res.end(JSON.stringify((await instance.get('')).data));
  }),
);
callback.listen(Number(env.APP_CALLBACK), '127.0.0.1');
backEnd.listen(Number(env.APP_BACK_END), '127.0.0.1');
front.listen(Number(env.APP_PORTAL), '127.0.0.1');
