// Asks for a passkey, by autofill and by the button, and sends its answer with the form. See passkey.html.
(() => {
  const part = document.getElementById("passkey");
  if (!window.PublicKeyCredential) return;
  const form = part.closest("form"), alert = part.querySelector("[role=alert]");
  const bytes = (text) => Uint8Array.from(atob(text.replace(/-/g, "+").replace(/_/g, "/")), (c) => c.charCodeAt(0));
  const text = (data) => data && btoa(String.fromCharCode(...new Uint8Array(data))).replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
  const publicKey = JSON.parse(part.querySelector("script").textContent);
  publicKey.challenge = bytes(publicKey.challenge);
  for (const key of publicKey.allowCredentials) key.id = bytes(key.id);

  const ask = async (more) => {
    const key = await navigator.credentials.get({ publicKey, ...more }), response = {};
    for (const name of ["clientDataJSON", "authenticatorData", "signature", "userHandle"]) response[name] = text(key.response[name]);
    const value = `${part.dataset.date}.${JSON.stringify({ id: text(key.rawId), response })}`;
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name: "passkey", value }));
    if (form.password) form.password.value = "";
    form.submit();
  };

  // Browsers take one request at a time.
  const stop = new AbortController();
  let filling, isBusy;
  if ("autofill" in part.dataset) {
    filling = PublicKeyCredential.isConditionalMediationAvailable?.()
      .then((can) => can && ask({ mediation: "conditional", signal: stop.signal })).catch(() => {});
  }
  part.querySelector("button").onclick = async () => {
    if (isBusy) return;
    isBusy = alert.hidden = true;
    stop.abort();
    await filling;
    await ask().catch(() => { alert.hidden = false; });
    isBusy = false;
  };
  addEventListener("pageshow", () => form.querySelector("[name=passkey]")?.remove());
  part.hidden = false;
})();
