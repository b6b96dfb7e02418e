// Adds a button that shows the password to each password field. Without scripts there is no button.
(() => {
  const label = document.currentScript.dataset.label;
  for (const input of document.querySelectorAll(".field input[type=password]")) {
    const button = Object.assign(document.createElement("button"), { type: "button", className: "reveal", title: label });
    button.setAttribute("aria-label", label);
    button.setAttribute("aria-controls", input.id);
    button.innerHTML = '<svg viewBox="0 0 24 24" width="24" height="24" fill="none" stroke="currentColor" stroke-width="2" aria-hidden="true">'
      + '<path d="M2 12s3.5-7 10-7 10 7 10 7-3.5 7-10 7S2 12 2 12Z"/><circle cx="12" cy="12" r="3"/><path class="reveal-stroke" d="m4 20 16-16"/></svg>';
    const show = (isShown) => {
      input.type = isShown ? "text" : "password";
      button.setAttribute("aria-pressed", isShown);
    };
    button.onclick = () => show(input.type === "password");
    // Browsers remember what a text field has sent, and may send its content to a spell checker.
    input.form.addEventListener("submit", () => show(false));
    for (const [name, value] of [["spellcheck", "false"], ["autocapitalize", "none"], ["autocorrect", "off"]]) input.setAttribute(name, value);
    show(false);
    input.after(button);
  }
})();
