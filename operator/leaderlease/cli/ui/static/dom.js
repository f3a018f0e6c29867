// Builds and updates elements. Text becomes a text node, never markup.

// Characters that are invisible or reorder their neighbors. The command line escapes the same ones.
const UNSEEN = /[\x00-\x09\x0b-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

const TAIL_CHARS = 10;

export function printable(text) {
  return String(text).replace(UNSEEN, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

function isShown(value) {
  return value !== null && value !== undefined && value !== false && value !== "";
}

function toNodes(children) {
  const shown = children.flat(Infinity).filter(isShown);
  return shown.map((child) => (child instanceof Node ? child : document.createTextNode(printable(child))));
}

/** Returns an element such as "p.note.bad". Attributes and children that are null, false or empty are left out. */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  for (const [name, value] of Object.entries(attributes)) {
    if (isShown(value)) setAttribute(element, name, printable(value));
  }
  element.append(...toNodes(children));
  return element;
}

function setAttribute(element, name, value) {
  // The Content-Security-Policy forbids the attribute, but allows the property.
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);
}

/** Gives a parent these children. It changes only what differs, which keeps focus, selection and scroll positions. */
export function patch(parent, ...children) {
  const focused = document.activeElement;
  patchChildren(parent, toNodes(children));
  // Otherwise the next Tab would start at the top of the page.
  if (focused && !focused.isConnected) parent.closest("[tabindex]")?.focus({ preventScroll: true });
}

function patchChildren(parent, wanted) {
  const present = [...parent.childNodes];
  wanted.forEach((node, index) => {
    const old = present[index];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (!old.isEqualNode(node)) patchNode(old, node);
  });
  for (const old of present.slice(wanted.length)) old.remove();
}

function patchNode(old, node) {
  if (node.nodeType === Node.TEXT_NODE) {
    old.data = node.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  patchChildren(old, [...node.childNodes]);
}

/** Returns a state with its colored dot. The tone is good, warn, bad or quiet. */
export function badge(tone, text) {
  return h(`span.badge.${tone}`, {}, text);
}

/** Returns a name that loses its middle if it does not fit, because pods and leases often differ only at the end. */
export function shortened(name) {
  const characters = [...name];
  const parts = [
    h("span.front", {}, characters.slice(0, -TAIL_CHARS).join("")),
    h("span.tail", {}, characters.slice(-TAIL_CHARS).join("")),
  ];
  return h("bdi", { title: name }, characters.length > TAIL_CHARS + 2 ? parts : name);
}

/** Returns a command whose lines end after a space or a comma, and not within a flag or an address. */
export function code(command) {
  return h("code", {}, command.split(/(?<=[ ,])/).map((word) => h("span", {}, word)));
}

/** Returns a sentence of the command line, with what it has in backticks as code. */
export function sentence(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? code(part) : part));
}

/** Returns a table that scrolls sideways in a narrow window. A column is a title, or a title and a class. */
export function table(label, columns, rows) {
  const heads = columns.map((column) => {
    const [title, kind] = [column].flat();
    return h("th", { scope: "col", class: kind }, title);
  });
  return h("div.scrolls", { role: "group", "aria-label": label, tabindex: 0 },
    h("table.data", {}, h("thead", {}, h("tr", {}, heads)), h("tbody", {}, rows)));
}
