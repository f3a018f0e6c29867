// A grid that has elements only for the rows in view. The grid itself has the focus, so no update can take it away.

import { h, patch } from "./dom.js";

const SPARE_ROWS = 6;

export class List {
  #grid;
  #head = h("div.list-head", { role: "rowgroup" });
  #body = h("div.list-body", { role: "rowgroup" });
  #options;
  #items = [];
  #elements = new Map();
  #activeName = "";
  #activeIndex = 0;

  /** `head` and `cells` return the cells of a row. `isOpen` marks an item, and `open` is called to open one. */
  constructor(grid, options) {
    this.#grid = grid;
    this.#options = options;
    grid.append(this.#head, this.#body);
    grid.addEventListener("scroll", () => this.draw());
    grid.addEventListener("keydown", (event) => this.onKey(event));
    grid.addEventListener("click", (event) => this.#onClick(event));
    grid.addEventListener("focusin", () => grid.focus({ preventScroll: true }));
    new ResizeObserver(() => this.draw()).observe(grid);
  }

  /** Replaces the items, each of which has a name. The active item stays where it is on the screen. */
  set items(items) {
    const before = this.#activeIndex;
    const wasInView = this.#elements.has(this.#activeName) && this.#grid.scrollTop > 0;
    const found = items.findIndex((item) => item.name === this.#activeName);
    this.#items = items;
    this.#activeIndex = found >= 0 ? found : Math.max(0, Math.min(before, items.length - 1));
    this.#body.style.setProperty("--rows", items.length);
    if (found >= 0 && found !== before && wasInView) this.#grid.scrollTop += (found - before) * this.#rowHeight;
  }

  /** Makes the named item the active one and scrolls to it. Returns whether there is such an item. */
  reveal(name) {
    const index = this.#items.findIndex((item) => item.name === name);
    if (index >= 0) this.#activate(index);
    return index >= 0;
  }

  rewind() {
    this.#activeName = "";
    this.#activeIndex = 0;
    this.#grid.scrollTop = 0;
  }

  draw() {
    patch(this.#head, h("div.list-row", { role: "row", "aria-rowindex": 1 }, this.#options.head()));
    const height = this.#rowHeight;
    if (!height) return;
    const { scrollTop, clientHeight } = this.#grid;
    const first = Math.max(0, Math.floor(scrollTop / height) - SPARE_ROWS);
    const shown = this.#items.slice(first, Math.ceil((scrollTop + clientHeight) / height) + SPARE_ROWS);
    const names = new Set(shown.map((item) => item.name));
    for (const [name, element] of this.#elements) {
      if (!names.has(name)) {
        element.remove();
        this.#elements.delete(name);
      }
    }
    let next = this.#body.firstChild;
    shown.forEach((item, offset) => {
      const element = this.#drawRow(item, first + offset);
      if (element === next) next = next.nextSibling;
      else this.#body.insertBefore(element, next);
    });
    this.#grid.ariaRowCount = this.#items.length + 1;
    const active = this.#elements.get(this.#items[this.#activeIndex]?.name);
    if (active) this.#grid.setAttribute("aria-activedescendant", active.id);
    else this.#grid.removeAttribute("aria-activedescendant");
  }

  get #rowHeight() {
    return this.#head.getBoundingClientRect().height;
  }

  #drawRow(item, index) {
    if (!this.#elements.has(item.name)) {
      this.#elements.set(item.name, h("div.list-row", { role: "row", id: `row-${item.name}`, "data-name": item.name }));
    }
    const element = this.#elements.get(item.name);
    element.style.setProperty("--row", index);
    element.ariaRowIndex = index + 2;
    element.ariaSelected = this.#options.isOpen(item);
    element.classList.toggle("active", index === this.#activeIndex);
    patch(element, this.#options.cells(item));
    return element;
  }

  #activate(wanted) {
    const index = Math.max(0, Math.min(wanted, this.#items.length - 1));
    const grid = this.#grid;
    this.#activeIndex = index;
    this.#activeName = this.#items[index]?.name ?? "";
    // The head covers the first row's worth of the grid.
    const lowest = (index + 2) * this.#rowHeight - grid.clientHeight;
    grid.scrollTop = Math.min(index * this.#rowHeight, Math.max(grid.scrollTop, lowest));
    this.draw();
  }

  /** Moves or opens the active item if the key says so, and then takes the focus. */
  onKey(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const page = Math.max(1, Math.floor(this.#grid.clientHeight / this.#rowHeight) - 2);
    const moves = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity, Enter: 0 };
    if (!Object.hasOwn(moves, event.key)) return;
    event.preventDefault();
    this.#grid.focus({ preventScroll: true });
    this.#activate(this.#activeIndex + moves[event.key]);
    if (event.key === "Enter" && this.#activeName) this.#options.open(this.#activeName);
  }

  #onClick(event) {
    const name = event.target.closest("[data-name]")?.dataset.name;
    // A link opens by itself, perhaps in another tab. A selection is there to be copied.
    if (name && !event.target.closest("a") && getSelection().isCollapsed) this.#options.open(name);
  }
}
