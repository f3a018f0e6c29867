// A command with a button that copies it.

import { code, h } from "./dom.js";

let copied = "";

export function copyable(command) {
  // The text shows invisible characters as escapes, which a shell would not read.
  return h("div.command", { "data-command": encodeURIComponent(command) },
    code(command),
    h("button.button.copy", { type: "button", "aria-live": "polite" }, copied === command ? "Copied" : "Copy"));
}

/** Makes the buttons of all commands work. */
export function listenForCopies(onChange) {
  window.addEventListener("hashchange", () => (copied = ""));
  document.addEventListener("click", async ({ target }) => {
    if (!target.matches(".copy")) return;
    const command = decodeURIComponent(target.parentNode.dataset.command);
    try {
      await navigator.clipboard.writeText(command);
      copied = command;
      onChange();
    } catch {
      // The browser denies the clipboard. The reader can still copy the selection.
      getSelection().selectAllChildren(target.previousSibling);
    }
  });
}
