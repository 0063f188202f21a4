import { apiGet } from "./api.js";
import { meter } from "./charts.js";
import { clientAddress, counted, duration, number, passed, rate, size } from "./display.js";
import { button, fill, h, table } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { askLimits, clientActions, limitsShown } from "./limits.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";
import { silenceNotice, unknown, without } from "./unknown.js";

const ROWS = 100;

/** The columns, by the names under which the server sorts them. */
const COLUMNS = { address: "Client", user: "User", server: "Server", work_ms: "Time", requests: "Requests/s", bytes: "Bytes/s", events: "Events/s", watches: "Watches", ephemerals: "Owns", since: "Connected" };
const ASCENDING = ["address", "user", "server"];

/** The table of all servers' sessions. The server sorts and filters it, and sends one page. */
export class SessionsView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Sessions" });
    this.query = { session: "", filter: "", sort: "work_ms", order: "descending", first: 0, count: ROWS };
    this.above = h("div", { class: "part" });
    this.limits = h("div", { class: "part" });
    this.list = h("div", { class: "part" });
    this.count = h("span", { class: "quiet" }, "Asking the servers …");
    this.typing = 0;
    /** The rows that are shown. @type {any[]} */
    this.rows = [];
    const oninput = (/** @type {any} */ { target }) => {
      clearTimeout(this.typing);
      this.typing = window.setTimeout(() => this.change({ filter: target.value, first: 0 }), 200);
    };
    const filter = h("input", { type: "search", class: "filter", placeholder: "Filter by address, session or user", "aria-label": "Filter the sessions", oninput });
    this.parts = [h("div", { class: "title" }, h("h1", {}, "Sessions"), this.count, filter), this.above, this.list, this.limits];
    fill(this.element, this.parts);
    const ask = () => Promise.all([apiGet("sessions", this.query), askLimits()]).then(([found, limits]) => ({ ...found, limits }));
    this.refresher = new Refresher(this.element, ask, (found) => this.draw(found), { health: (found) => found.absence });
  }

  hear() {
    this.refresher.hear();
  }

  /** @param {import("./router.js").Place} place its `tab` names the session whose details are shown */
  async show({ tab }) {
    await this.change({ session: tab });
    if (tab) this.element.scrollTop = 0;
  }

  /** @param {Partial<SessionsView["query"]>} change */
  async change(change) {
    if ("first" in change) this.rows = []; // the user wants other rows
    Object.assign(this.query, change);
    await fillOrExplain(this.element, "the sessions", () => this.refresher.learn());
  }

  /** Return the rows to show. While the pointer is on one, the rows keep their order, so that a click hits the intended client. @param {any[]} sessions */
  steadied(sessions) {
    const pointed = [...this.list.querySelectorAll("tbody tr")].findIndex((row) => row.matches(":hover"));
    if (pointed < 0) return sessions;
    const unplaced = new Map(sessions.map((each) => [each.session, each]));
    const kept = this.rows.flatMap((old, index) => {
      const now = unplaced.get(old.session);
      unplaced.delete(old.session);
      return now ?? (index <= pointed ? { ...old, has_left: true, load: null } : []);
    });
    return [...kept, ...unplaced.values()];
  }

  /** @param {any} found */
  draw(found) {
    const { sessions, selected, total, matching, first, limits } = found;
    const { session, sort, order, filter } = this.query;
    if (!this.element.contains(this.list)) fill(this.element, this.parts);
    refill(this.count, claim(filter ? `${number(matching)} of ${number(total)}` : counted(total, "session"), " ", found.may_lack_sessions && unknown(found, "· local sessions")));
    refill(
      this.above,
      silenceNotice(found, `So the connections and the load of its clients are unknown${found.may_lack_sessions ? ", and its local sessions are not listed" : ""}.`),
      selected ? card(selected, found) : session && h("p", { class: "quiet box" }, absence(session, found)),
    );
    this.rows = this.steadied(sessions);
    refill(this.limits, limitsShown(limits));
    const heads = Object.entries(COLUMNS).map(([name, text]) => {
      const isAscending = name === sort ? order !== "ascending" : ASCENDING.includes(name);
      const onclick = () => this.change({ sort: name, order: isAscending ? "ascending" : "descending", first: 0 });
      return h("th", { "aria-sort": name === sort ? order : null }, button({ text, kind: "plain", onclick }));
    });
    const turn = (/** @type {string} */ text, /** @type {number} */ to) => button({ text, disabled: to < 0 || to >= matching, onclick: () => this.change({ first: to }) });
    refill(
      this.list,
      this.rows.length
        ? table([...heads, ""], this.rows.map((each) => cells(each, found)), "figures sessions")
        : h("p", { class: "quiet box" }, claim(total ? "No session matches" : "No client has a session", found.silent?.length ? [", ", without(found)] : "", ".")),
      matching > ROWS && h("div", { class: "actions further period" }, turn("Previous", first - ROWS), `${number(first + 1)} to ${number(first + sessions.length)}`, turn("Next", first + ROWS)),
    );
  }
}

/** Say why a session is not listed. @param {string} session @param {any} found */
function absence(session, found) {
  if (found.absence === "invalid") return `"${session}" is not a session id. An id looks like 0x100003a2b4c0007.`;
  return [`Session ${session} `, found.absence === "unknown" ? [unknown(found, "is"), ". It may be alive there."] : claim("has ended, or never existed.")];
}

/** @param {any} session */
const actions = ({ session, host, names }) => clientActions({ session, host, identity: names[0] });

/** @param {any} each @param {any} found */
function cells(each, found) {
  const { load } = each;
  const lack = !each.address && !each.has_left && unknown(found, "connection");
  const blank = lack ? () => h("span", { class: "unknown", title: lack.textContent }, "unknown") : () => "";
  const name = h("a", { href: link({ tab: each.session, at: "" }) }, each.address ? clientAddress(each.address) : lack || "no known connection");
  return [
    [name, " ", each.is_delayed && h("span", { class: "tag deleted" }, "limited"), h("small", { class: "zxid" }, each.session)],
    each.names.join(", ") || blank(),
    each.server ?? blank(),
    ...(load ? [meter(load.work_ms, found.work_ms), rate(load.requests), size(Math.round(load.bytes)), rate(load.events), number(Math.round(load.watches))] : Array.from({ length: 5 }, blank)),
    number(each.ephemerals_count),
    passed(each.since_ms),
    each.has_left ? h("small", { class: "left" }, "no longer listed") : actions(each),
  ];
}

/** @param {any} session @param {import("./unknown.js").Silence} silence */
function card(session, silence) {
  const where = session.address ? `from ${clientAddress(session.address)} to server ${session.server}, ` : (unknown(silence, "Its connection and watches are") ?? "no known connection");
  return h(
    "article",
    { class: "card selected", "aria-label": session.session },
    h("div", { class: "title" }, h("h2", {}, session.session), h("a", { href: link({ tab: "" }) }, "Close"), actions(session)),
    h("p", {}, session.names.map((/** @type {string} */ name) => `${name}, `), where, passed(session.since_ms)),
    h("p", { class: "quiet" }, session.timeout_ms ? `expires after ${duration(session.timeout_ms)} of silence` : "local to its server", session.latency_ms !== null && ` · replies take ${session.latency_ms.toFixed(1)} ms on average`),
    h("div", { class: "halves" }, paths("owns", session.ephemerals, session.ephemerals_count), paths("watches", session.watches, session.watches_count)),
  );
}

/** @param {string} does @param {string[]} shown @param {number} count */
function paths(does, shown, count) {
  if (!count) return null;
  const links = shown.map((path) => h("a", { class: "line", href: link({ view: "tree", path, at: "" }) }, path));
  return h("div", {}, `${does} ${counted(count, "znode")}`, h("div", { class: "scrolled paths" }, links, count > shown.length && h("span", { class: "quiet" }, `and ${number(count - shown.length)} more`)));
}
