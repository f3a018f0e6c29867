// The small parts that the scenes share. Text only ever becomes a text node.

import { h } from "./dom.js";

const SVG = "http://www.w3.org/2000/svg";

export function svg(tag, attributes = {}, ...children) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

export function button(text, onPress, attributes = {}) {
  const element = h("button", { type: "button", ...attributes }, text);
  element.addEventListener("click", () => {
    if (element.getAttribute("aria-disabled") !== "true") onPress();
  });
  return element;
}

// A button with the attribute "disabled" would lose the keyboard focus.
export function enable(element, isEnabled) {
  element.setAttribute("aria-disabled", String(!isEnabled));
}

export function seconds(ms) {
  return `${Number((ms / 1000).toFixed(2))} s`;
}

// A bar for the time that is left. The text next to it says the same.
export function timeBar() {
  const left = svg("rect", { class: "scenes-bar-left", width: 0, height: "100%" });
  const whole = svg("rect", { class: "scenes-bar-whole", width: "100%", height: "100%" });
  return {
    element: svg("svg", { class: "scenes-bar", "aria-hidden": "true" }, whole, left),
    show: (share) => left.setAttribute("width", `${100 * Math.min(1, share)}%`),
  };
}
