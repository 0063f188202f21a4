import { about } from "./about.js";
import { apiGet, apiPost, WORK_MS } from "./api.js";
import { serverNow } from "./clock.js";
import { counted, time } from "./display.js";
import { button, fill, h } from "./dom.js";
import { fillOrExplain, thatYouMaySee } from "./fallbacks.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { AGE_MS_MAX, card, Recipes } from "./recipes.js";
import { Refresher } from "./refresh.js";
import { go, link } from "./router.js";
import { unknown } from "./unknown.js";
import { doing } from "./writes.js";
import { crumbs } from "./znode.js";

/** A search sleeps for as long as it works, so the pause after it is about five times its duration. */
const SEARCH_BACKOFF = 10;
/** The server reads at most so many paths at once. */
const PATHS_MAX = 200;
/** The statuses with which proxies refuse a method. */
const REFUSALS = [401, 403, 404, 405, 501];

/**
 * All locks, elections and services below a znode.
 *
 * On a running server, the search only says where they are. They are then read by their paths, which is cheap in a tree
 * of any size. So a new holder shows at once, and only a new lock has to wait for the next search. That read is a POST,
 * so behind a proxy that allows only GET, each update is a search.
 */
export class LocksView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Locks and services" });
    this.filter = h("input", { type: "search", class: "filter", placeholder: "Filter by path, name or address", "aria-label": "Filter the locks and services", oninput: () => this.sift() });
    this.filter.addEventListener("keydown", (/** @type {KeyboardEvent} */ { key }) => key === "Enter" && this.narrow());
    this.typing = 0;
    /** @type {Recipes} */
    this.found = new Recipes(h("div", { class: "uses" }), (query) => this.read(query), (answer) => this.listed(answer));
    /** What the searches have found, or null if there was none for this query. @type {{paths: string[], is_cut: boolean, zxid: string} | null} */
    this.searched = null;
    this.mayPost = true;
    this.lag = h("p", { class: "searched unknown" });
    this.search = new Refresher(this.lag, () => this.find(), (found) => this.take(found), { backoff: SEARCH_BACKOFF, pauseMs: 0, health: (found) => found });
  }

  /** Whether the list follows a running server. The past and files do not change. */
  get isLive() {
    return about.is_live && !this.found.query.at;
  }

  async find() {
    const beginMs = serverNow();
    const { uses, is_cut, zxid, [WORK_MS]: workMs } = await apiGet("recipes", this.found.query);
    return { paths: uses.map((/** @type {any} */ use) => use.path), is_cut, zxid, beginMs, [WORK_MS]: workMs };
  }

  /** Take the result of a search, and read the list if it has other locks now. @param {any} found */
  take({ beginMs, ...found }) {
    const before = this.searched;
    // A lock that is free during one search may be taken again long before the next.
    this.searched = { ...found, paths: [...new Set([...found.paths, ...(before?.paths ?? [])])].slice(0, PATHS_MAX) };
    fill(this.lag, `The last search was at ${time(beginMs)}, so locks and services that have come into use since may be missing. Those below are current. `, button({ text: "Search now", onclick: doing(() => this.search.renew()) }));
    if (before && (before.is_cut !== found.is_cut || !new Set(before.paths).isSupersetOf(new Set(found.paths)))) this.found.refresher.renew();
  }

  /** @param {Recipes["query"]} query */
  async read(query) {
    if (!this.isLive || !this.mayPost) return apiGet("recipes", query);
    if (!this.searched) await this.search.learn();
    if (!this.searched) throw new Error("A newer search is under way");
    const { paths, is_cut } = this.searched;
    try {
      return { ...(await apiPost("recipes", { paths }, undefined, { path: query.path, filter: query.filter })), is_cut };
    } catch (error) {
      const { kind, status } = /** @type {import("./api.js").ApiError} */ (error);
      if (kind || !REFUSALS.includes(status)) throw error; // the API's own errors have a kind
    }
    this.mayPost = false;
    this.found.refresher.backoff = SEARCH_BACKOFF;
    this.forgetSearch();
    return apiGet("recipes", query);
  }

  forgetSearch() {
    this.searched = null;
    this.search.clear();
    this.lag.classList.remove("has-lagged");
  }

  /** @param {{zxid?: string}} facts */
  hear(facts) {
    if (!this.isLive) return;
    this.found.hear(facts);
    if (!this.searched) return;
    const mayChangeUnseen = Boolean(this.found.query.filter); // a client may move to an address that matches
    this.search.hear(facts.zxid !== this.searched.zxid ? 0 : mayChangeUnseen ? AGE_MS_MAX : Infinity);
    if (this.lag.matches(".is-stale")) this.lag.classList.add("has-lagged");
  }

  /** The server applies the filter, because it sends only a few contenders of each lock. */
  sift() {
    clearTimeout(this.typing);
    this.typing = window.setTimeout(() => {
      this.found.query.filter = this.filter.value.trim();
      this.begin();
    }, 200);
  }

  /** Search only below the path that the filter names. */
  narrow() {
    const path = this.filter.value.trim();
    if (!path.startsWith("/")) return;
    clearTimeout(this.typing);
    this.filter.value = this.found.query.filter = "";
    if (path === this.found.query.path) this.begin();
    else go({ path });
  }

  /** Search anew, and show the result. */
  async begin() {
    this.forgetSearch();
    await fillOrExplain(this.found.element, "locks and services", () => this.found.refresher.learn());
  }

  /** Return the locks and then the services, each under a summary. @param {any} answer */
  listed(answer) {
    const { uses, is_cut } = answer;
    const group = (/** @type {boolean} */ isService, /** @type {string[]} */ [one, many], /** @type {string} */ member) => {
      const some = uses.filter((/** @type {any} */ use) => (use.recipe === "service") === isService);
      const summary = `${counted(some.length, one, many)}, with ${counted(some.reduce((/** @type {number} */ sum, /** @type {any} */ use) => sum + use.total, 0), member)}`;
      return some.length ? [h("p", { class: "group" }, summary), ...some.map((/** @type {any} */ use) => card(use, answer, this.found.query.at, true, false))] : [];
    };
    return [
      ...group(false, ["lock or election", "locks and elections"], "contender"),
      ...group(true, ["service", "services"], "instance"),
      !uses.length && h("p", { class: "quiet box" }, this.found.query.filter ? [`Nothing${thatYouMaySee()} matches. `, unknown(answer, "Some addresses are")] : claim(`No lock, election or service${thatYouMaySee()} ${is_cut ? "was found" : "is in use here"}.`)),
      is_cut && h("p", { class: "quiet box" }, "The search stops after 200 results, or after the living ephemerals and 200,000 more znodes. To search below a znode, type its path into the filter, and press Enter."),
    ];
  }

  /** @param {import("./router.js").Place} place */
  async show({ path, at }) {
    const { found } = this;
    found.turnTo(path, at);
    if (!found.element.childElementCount) fill(found.element, h("p", { class: "quiet" }, "Searching …"));
    refill(this.element, crumbs(path), h("div", { class: "title" }, h("h1", {}, "Locks, leaders and services"), path !== "/" && h("a", { href: link({ path: "/" }) }, "Search the whole tree"), this.filter), this.lag, found.element);
    await this.begin();
  }
}
