// Who believes what, what a majority has chosen, and the narration.

import { h } from "./dom.js";
import { belief } from "./scenes-cards.js";
import { seconds } from "./scenes-dom.js";

const CAUSES = { earlier: "before the scene", scene: "", reader: "by you" };

function stepTitle(step, number) {
  const parts = [step.cause === "earlier" ? "" : `Step ${number}`, CAUSES[step.cause], `at ${seconds(step.at_ms)}`];
  return parts.filter(Boolean).join(", ");
}

function sentences(step) {
  return step.sentences.map((sentence) => h("p", { class: `scenes-sentence scenes-${sentence.tone}` }, sentence.text));
}

function chosenText(chosen) {
  if (chosen === null) return "Nothing yet";
  return `${chosen.holder || "Nobody"}, term ${chosen.term}, in ballot ${chosen.ballot}`;
}

export function story() {
  const [clock, believes, chosen] = [h("dd"), h("dd"), h("dd")];
  const fact = (label, value) => h("div", {}, h("dt", {}, label), value);
  const now = h("div", { class: "scenes-now", "aria-live": "polite", "aria-atomic": "true" });
  const past = h("ol");
  const telling = h(
    "div",
    { class: "scenes-telling", role: "region", "aria-label": "Narration", tabindex: 0 },
    now,
    past,
  );
  const facts = [fact("Clock", clock), fact("A majority chose", chosen), fact("Believes that it holds", believes)];
  const element = h("div.scenes-story", {}, h("dl.scenes-facts", {}, facts), telling);

  function show(frame) {
    const holders = frame.clients.filter((client) => client.term > 0);
    clock.textContent = seconds(frame.now_ms);
    chosen.textContent = chosenText(frame.chosen);
    believes.textContent = holders.map((client) => `${client.name}, ${belief(client)}`).join("; ") || "Nobody";
    believes.classList.toggle("scenes-good", holders.length > 0);

    const earlier = frame.steps.filter((step) => step.cause === "earlier").length;
    const told = frame.steps.map((step, place) => [
      h("p.scenes-when", {}, stepTitle(step, place - earlier + 1)),
      ...sentences(step),
    ]);
    const current = told.length > earlier ? told.pop() : [h("p", {}, "Press “Next step” or “Play” to begin.")];
    now.replaceChildren(...current, h("p.scenes-upcoming", {}, outlook(frame)));
    past.replaceChildren(...told.reverse().map((parts) => h("li", {}, ...parts)));
    telling.scrollTop = 0;
  }
  return { element, show };
}

function outlook(frame) {
  if (frame.inputs_left === 0) return "This is the last step that a scene can have. Go back, or start over.";
  if (frame.upcoming === "") return "The scene is over. You can go on by yourself, or choose the next scene.";
  return `Next: ${frame.upcoming}.`;
}
