import { h } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { rememberFocus } from "./focus.js";
import { reloadWhenReady } from "./live.js";
import { here } from "./router.js";

/** @typedef {{element: HTMLElement, show: (place: import("./router.js").Place) => any, hear?: (facts: any) => void}} View */

/**
 * A view whose script is fetched when it is first opened, which keeps the first load small.
 * @template {View} T
 */
export class LazyView {
  /** @param {() => Promise<T>} load */
  constructor(load) {
    this.load = load;
    /** @type {T | null} */
    this.view = null;
    /** @type {Promise<void> | null} */
    this.loading = null;
    /** @type {HTMLElement} */
    this.element = h("section", { class: "pane wide" }, h("p", { class: "quiet" }, "Loading …"));
  }

  async show() {
    this.loading ??= fillOrExplain(this.element, "this view", () => this.replacePlaceholder());
    await this.loading;
    if (this.element.isConnected) await this.view?.show(here()); // the user may have moved on meanwhile
  }

  async replacePlaceholder() {
    try {
      this.view = await this.load();
    } catch {
      // A browser never repeats a failed import, and a server that was upgraded has no script for this page.
      setTimeout(reloadWhenReady, 3000);
      throw new Error("The server has not sent this view. The page reloads as soon as the server answers.");
    }
    const restoreFocus = rememberFocus(this.element);
    this.element.replaceWith(this.view.element);
    restoreFocus();
    this.element = this.view.element;
  }

  /** @param {any} facts */
  hear(facts) {
    this.view?.hear?.(facts);
  }
}
