// Asks for a security key or passkey when a form is sent, and sends the answer with the form.
//
//   <form method="post" data-webauthn="get">          "create" to register a key, "get" to sign in
//     <script type="application/json">…</script>      the options; or in the attribute data-options of the form
//     <input type="hidden" name="answer">
//     <button>Use your key</button>
//     <p role="alert" hidden data-error="NotAllowedError">…</p>
//     <p role="alert" hidden data-error="other">… <span data-reason></span></p>
//   </form>
//
// After a failure the text is shown whose data-error has the name of the error, or else "other". data-reason gets that
// name, for the support desk. Names that people cause:
//   NotAllowedError     cancelled, or no registered key at hand
//   TimeoutError        too late
//   InvalidStateError   this key is registered already, or another page has registered one since this one was loaded
//   ConstraintError     the key needs a PIN first
//   NotSupportedError   the browser knows no keys, or the address is not HTTPS
//   SecurityError       the relying party id does not fit the address of the page
(function () {
  "use strict";

  const toBytes = (text) => {
    const base64 = text.replace(/-/g, "+").replace(/_/g, "/");
    return Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
  };
  const toText = (buffer) => {
    const letters = Array.from(new Uint8Array(buffer), (byte) => String.fromCharCode(byte));
    return btoa(letters.join("")).replace(/\+/g, "-").replace(/\//g, "_").replace(/=+$/, "");
  };

  // Not every browser can read and write the JSON itself, and password managers that replace the API leave that out.
  const readOptions = (form) => {
    const script = form.querySelector("script[type='application/json']");
    const options = JSON.parse(script ? script.textContent : form.dataset.options);
    options.challenge = toBytes(options.challenge);
    if (options.user) options.user.id = toBytes(options.user.id);
    for (const list of [options.allowCredentials, options.excludeCredentials]) {
      for (const key of list || []) key.id = toBytes(key.id);
    }
    return options;
  };
  const writeAnswer = (credential) => {
    const given = credential.response;
    const response = {};
    for (const name of ["clientDataJSON", "attestationObject", "authenticatorData", "signature", "userHandle"]) {
      if (given[name]) response[name] = toText(given[name]);
    }
    response.transports = (given.getTransports && given.getTransports()) || [];
    const id = credential.rawId ? toText(credential.rawId) : credential.id;
    return JSON.stringify({ id, type: "public-key", response });
  };

  const showError = (form, name) => {
    const texts = [...form.querySelectorAll("[data-error]")];
    const find = (wanted) => texts.find((text) => text.dataset.error.split(" ").includes(wanted));
    const shown = name && (find(name) || find("other"));
    for (const text of texts) text.hidden = text !== shown;
    for (const place of form.querySelectorAll("[data-reason]")) place.textContent = name;
  };

  // A key can forget what it has registered when it is asked to register again. The options of a page rule that out only for
  // keys that were there when it was loaded.
  const pages = window.BroadcastChannel && new BroadcastChannel("castor-webauthn");
  let isOld = false;
  if (pages) pages.onmessage = () => { isOld = true; };

  const ask = async (form) => {
    if (!navigator.credentials) throw new DOMException("", "NotSupportedError");
    const call = form.dataset.webauthn;
    if (call === "create" && isOld) throw new DOMException("", "InvalidStateError");
    // Nothing may be awaited before this call: Safari wants it to follow the click at once.
    const credential = await navigator.credentials[call]({ publicKey: readOptions(form) });
    if (!credential) throw new DOMException("", "NotSupportedError");
    if (call === "create") {
      isOld = true;
      if (pages) pages.postMessage("");
    }
    form.elements.answer.value = writeAnswer(credential);
    form.submit();
  };

  for (const form of document.querySelectorAll("form[data-webauthn]")) {
    let isWaiting = false;
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      if (isWaiting) return;
      isWaiting = true;
      showError(form, "");
      const begin = performance.now();
      const fail = (error) => {
        // Password managers may fail with anything, or with nothing.
        const name = (error && error.name) || "Error";
        // Browsers call it the same when somebody cancels.
        const isLate = name === "NotAllowedError" && performance.now() - begin >= readOptions(form).timeout;
        showError(form, isLate ? "TimeoutError" : name);
      };
      ask(form).catch(fail).finally(() => { isWaiting = false; });
    });
  }
}());

// Tells the password manager what an element with data-signals says: the present name, and which keys are left.
for (const element of document.querySelectorAll("[data-signals]")) {
  for (const [name, details] of Object.entries(JSON.parse(element.dataset.signals))) {
    // Browsers that cannot do it lose nothing.
    Promise.resolve().then(() => PublicKeyCredential[name](details)).catch(() => {});
  }
}
