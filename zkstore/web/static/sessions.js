import { apiGet } from "./api.js";
import { counted, duration, passed } from "./display.js";
import { fill, h } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { link } from "./router.js";

const REFRESH_MS = 3000;

/** The list of sessions, with their ephemeral znodes and watches. */
export class SessionsView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Sessions" });
    this.tab = "";
    this.askedAt = 0;
    /** The displayed cards, keyed by their content. @type {Map<string, HTMLElement>} */
    this.cards = new Map();
  }

  /** Refresh the list every few seconds while it is shown. */
  hear() {
    if (this.element.isConnected && performance.now() - this.askedAt > REFRESH_MS) this.learn().catch(() => {});
  }

  /** @param {import("./router.js").Place} place its `tab` names the session to scroll to */
  async show({ tab }) {
    this.tab = tab;
    this.cards.clear();
    await fillOrExplain(this.element, "the sessions", async () => {
      await this.learn();
      this.element.querySelector(".selected")?.scrollIntoView({ block: "center" });
    });
  }

  /** Fetch and render the sessions. Unchanged cards are reused, so that they stay expanded. */
  async learn() {
    this.askedAt = performance.now();
    const { tab } = this;
    const { sessions, total } = await apiGet("sessions");
    if (tab !== this.tab) return; // the user has navigated away
    const known = this.cards;
    this.cards = new Map(sessions.map((/** @type {any} */ session) => {
      const said = JSON.stringify({ ...session, latency_ms: null });
      return [said, known.get(said) ?? card(session, session.session === tab)];
    }));
    if (known.size && known.size === this.cards.size && [...known.keys()].every((said) => this.cards.has(said))) return;
    const most = total > sessions.length ? `, ${sessions.length} of them shown` : "";
    fill(
      this.element,
      h("div", { class: "title" }, h("h1", {}, "Sessions"), h("span", { class: "quiet" }, counted(total, "session") + most)),
      tab && !sessions.some((/** @type {any} */ session) => session.session === tab) ? h("p", { class: "quiet box" }, `Session ${tab} has ended.`) : null,
      sessions.length ? h("div", { class: "cards" }, [...this.cards.values()]) : h("p", { class: "quiet box" }, "No client has a session."),
    );
  }
}

/** @param {any} session @param {boolean} isSelected */
function card(session, isSelected) {
  return h(
    "article",
    { class: `card ${isSelected ? "selected" : ""}`, "aria-label": session.session },
    h("h2", {}, session.session),
    h("p", {}, [session.names.join(", "), session.address ? `from ${session.address}, ` : "connected to another server, or disconnected"].filter(Boolean).join(" "), session.address ? passed(session.since_ms) : null),
    h("p", { class: "quiet" }, [session.timeout_ms ? `expires after ${duration(session.timeout_ms)} of silence` : "local to this server", session.latency_ms === null ? "" : `${session.latency_ms.toFixed(1)} ms on average`].filter(Boolean).join(" · ")),
    paths("owns", session.ephemerals, session.ephemerals_count),
    paths("watches", session.watches, session.watches_count),
  );
}

/** @param {string} does @param {string[]} shown @param {number} count */
function paths(does, shown, count) {
  if (!count) return null;
  return h(
    "details",
    { open: count <= 5 },
    h("summary", {}, `${does} ${counted(count, "znode")}`),
    shown.map((path) => h("a", { class: "line", href: link({ view: "tree", path, at: "" }) }, path)),
    count > shown.length ? h("span", { class: "quiet" }, `and ${count - shown.length} more`) : null,
  );
}
