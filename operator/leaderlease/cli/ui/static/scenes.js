// The view "How Paxos decides". The server runs the scenes; this script only sends inputs and draws frames.

import { h } from "./dom.js";
import { clientCard, nodeCard } from "./scenes-cards.js";
import { diagram } from "./scenes-diagram.js";
import { button, enable } from "./scenes-dom.js";
import { getJson, Player } from "./scenes-player.js";
import { story } from "./scenes-story.js";

// While a scene plays, a step stays for as long as its narration takes to read.
const STEP_MS = 1200;
const CHARACTER_MS = 25;

export function mountScenes(element) {
  const failure = failureBox();
  const root = h("div.scenes", {}, failure.element);
  element.replaceChildren(root);

  async function load() {
    let catalog;
    try {
      catalog = await getJson("api/scenes");
    } catch (error) {
      failure.show(error.message, load);
      return;
    }
    if (!root.querySelector(".scenes-controls")) new Theater(root, catalog, failure);
  }
  load();
}

function failureBox() {
  const element = h("div", { class: "scenes-failure", role: "alert" });
  return {
    element,
    show(text, retry) {
      const hadFocus = element.contains(document.activeElement);
      const again = button("Try again", retry);
      element.replaceChildren(h("span", {}, `${text} Nothing has changed.`), again);
      if (hadFocus) again.focus();
    },
    clear(fallback) {
      if (element.contains(document.activeElement)) fallback.focus();
      element.replaceChildren();
    },
  };
}

class Theater {
  #isPlaying = false;
  #timer = 0;
  #parts = null;
  #shown = { scene: "", inputs: 0 };

  constructor(root, catalog, failure) {
    this.root = root;
    this.catalog = catalog;
    this.failure = failure;
    this.player = new Player({
      onFrame: (frame) => this.#show(frame),
      onFailure: (text, retry) => this.#fail(text, retry),
    });

    this.picker = h("select", { "aria-label": "Scene" });
    this.picker.append(...catalog.map((one) => h("option", { value: one.name }, `${one.section}. ${one.title}`)));
    this.picker.addEventListener("change", () => this.#open(this.picker.value));
    this.again = button("Start over", () => this.#open(this.picker.value));
    this.back = button("Back", () => this.#goBack(), { "aria-keyshortcuts": "ArrowLeft", title: "Left arrow key" });
    this.next = button("Next step", () => this.#goOn(), {
      class: "scenes-main",
      "aria-keyshortcuts": "ArrowRight",
      title: "Right arrow key",
    });
    this.play = button("Play", () => this.#togglePlaying(), { class: "scenes-play" });
    this.wait = button("Let 1 s pass", () => this.player.add(() => "wait"));
    this.following = button("Next scene", () => this.#open(catalog[this.picker.selectedIndex + 1].name));
    this.setting = h("p.scenes-setting");
    const steps = h("div.scenes-buttons", {}, this.again, this.back, this.next, this.play, this.wait);
    const note = h("span.scenes-note", {}, "A simulation. It never touches your quorum.");
    root.prepend(h("div.scenes-controls", {}, this.picker, this.following, note, steps));
    root.append(this.setting);
    root.addEventListener("keydown", (event) => this.#onKey(event));
    this.#open(catalog[0].name);
  }

  #open(scene) {
    this.#setPlaying(false);
    this.picker.value = scene;
    enable(this.following, this.picker.selectedIndex < this.catalog.length - 1);
    this.player.open(scene);
  }

  #goBack() {
    this.#setPlaying(false);
    this.player.back();
  }

  #goOn() {
    this.player.add((frame) => frame.upcoming !== "" && "next");
  }

  #onKey(event) {
    if (event.target.tagName === "SELECT" || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (event.key === "ArrowRight") this.#goOn();
    else if (event.key === "ArrowLeft") this.#goBack();
    else return;
    event.preventDefault();
  }

  #togglePlaying() {
    this.#setPlaying(!this.#isPlaying);
    if (this.#isPlaying) this.#goOn();
  }

  #setPlaying(isPlaying) {
    this.#isPlaying = isPlaying;
    this.play.textContent = isPlaying ? "Pause" : "Play";
    clearTimeout(this.#timer);
  }

  #playOn(frame) {
    const characters = frame.steps.at(-1)?.sentences.reduce((sum, sentence) => sum + sentence.text.length, 0) ?? 0;
    this.#timer = setTimeout(
      () => {
        // The reader may have left for another view of the page.
        if (this.root.offsetParent === null) this.#setPlaying(false);
        else if (!this.player.isBusy) this.#goOn();
      },
      STEP_MS + CHARACTER_MS * characters,
    );
  }

  #fail(text, retry) {
    this.#setPlaying(false);
    if (this.player.frame) this.#showScene(this.player.frame.scene);
    this.failure.show(text, retry);
  }

  #showScene(name) {
    const scene = this.catalog.find((one) => one.name === name);
    this.picker.value = name;
    enable(this.following, scene !== this.catalog.at(-1));
    this.setting.replaceChildren(`${scene.setting} `, h("strong", {}, "Try it: "), scene.suggestion);
  }

  #show(frame) {
    const inputs = this.player.inputs.length;
    const isStep = frame.scene === this.#shown.scene && inputs === this.#shown.inputs + 1;
    const canGoOn = frame.upcoming !== "" && frame.inputs_left > 0;
    this.#shown = { scene: frame.scene, inputs };
    this.failure.clear(this.next);
    this.#showScene(frame.scene);
    this.#parts ??= this.#build(frame);
    for (const part of this.#parts) part.show(frame, isStep);
    enable(this.again, inputs > 0);
    enable(this.back, inputs > 0);
    enable(this.next, canGoOn);
    enable(this.play, canGoOn);
    enable(this.wait, frame.inputs_left > 0);
    this.#setPlaying(this.#isPlaying && canGoOn);
    if (this.#isPlaying) this.#playOn(frame);
  }

  #build(frame) {
    const clients = frame.clients.map((client) => clientCard(client.name, frame.nodes, this.player));
    const nodes = frame.nodes.map((node) => nodeCard(node.name, this.player));
    const messages = diagram(this.player, this.next);
    const narration = story();
    this.root.append(
      h(
        "div",
        { class: "scenes-stage" },
        h("div.scenes-clients", {}, ...clients.map((card) => card.element)),
        h("div.scenes-nodes", {}, ...nodes.map((card) => card.element)),
        messages.element,
        narration.element,
      ),
    );
    return [...clients, ...nodes, messages, narration];
  }
}
