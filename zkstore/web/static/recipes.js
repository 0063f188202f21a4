import { about } from "./about.js";
import { apiGet } from "./api.js";
import { clientAddress, counted, exactTime, number, passed } from "./display.js";
import { button, h } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";
import { silenceNotice, unknown } from "./unknown.js";

const ROWS = 20;
const ROWS_MAX = 1000;
/** A client moves and a member falls silent without a txn, so a list of contenders is also fetched after this long. */
const AGE_MS_MAX = 4000;
/** A list that has lacked a txn for this long says so. */
const BEHIND_MS = 3000;

/** Shows a response about locks and services, and fetches it again when the tree changes. */
export class Recipes {
  /** @param {HTMLElement} element @param {string} question @param {(answer: any) => any} draw */
  constructor(element, question, draw) {
    this.element = element;
    this.question = question;
    this.query = { path: "", at: "", count: ROWS, filter: "" };
    this.zxid = "";
    /** When the page first heard of a txn that the answer lacks. */
    this.behindSinceMs = Infinity;
    this.behind = h("small", { class: "unknown", hidden: true }, "May be out of date: a large tree is searched less often");
    /** @type {Promise<any>} */
    this.asking = Promise.resolve();
    const drawAll = (/** @type {any} */ answer) => refill(element, silenceNotice(answer, "So the connections of its clients are unknown."), draw(answer));
    // Every change is drawn at once, because a former holder must not stay on the page.
    this.refresher = new Refresher(element, () => this.ask(), drawAll, { pauseMs: 0, waitMs: 500, health: (answer) => answer });
  }

  /** @param {string} path @param {string} at */
  turnTo(path, at) {
    if (path !== this.query.path || at !== this.query.at) {
      this.query = { ...this.query, path, at, count: ROWS };
      this.zxid = "";
      this.refresher.clear();
    }
  }

  async ask() {
    const { turn } = this.refresher;
    await this.asking.catch(() => {}); // one request at a time, however fast the slider moves
    if (turn !== this.refresher.turn) return null;
    const { zxid, ...answer } = await (this.asking = apiGet(this.question, this.query));
    if (turn === this.refresher.turn) {
      this.zxid = zxid;
      this.behindSinceMs = Infinity;
      this.behind.hidden = true;
    }
    return answer;
  }

  /** @param {{zxid?: string}} facts */
  hear({ zxid }) {
    if (this.query.at) return;
    if (zxid !== this.zxid) this.behindSinceMs = Math.min(this.behindSinceMs, performance.now());
    this.behind.hidden = performance.now() - this.behindSinceMs < BEHIND_MS || this.element.matches(".is-stale");
    const mayChangeUnseen = this.element.matches(".is-stale, :has(.use, .owner, .silence)");
    this.refresher.hear(zxid !== this.zxid ? 0 : mayChangeUnseen ? AGE_MS_MAX : Infinity);
  }
}

/** Return the recipe panel for a znode. It stays empty unless the znode is a lock, an election, a service or an ephemeral. */
export function panel() {
  const more = () => {
    found.query.count = Math.min(ROWS_MAX, found.query.count * 10);
    found.refresher.renew();
  };
  /** @type {Recipes} */
  const found = new Recipes(h("div", { class: "uses" }), "recipe", ({ use, owner, ...silence }) => [
    owner && h("p", { class: "owner quiet" }, "Its session: ", claim(whereabouts(owner, silence))),
    use && card(use, silence, found.query.at, use.path !== found.query.path, found.query.count < ROWS_MAX && more),
  ]);
  return found;
}

/** All locks, elections and services below a znode. */
export class RecipesView {
  /** @param {(path: string) => HTMLElement} crumbs */
  constructor(crumbs) {
    this.crumbs = crumbs;
    this.element = h("section", { class: "pane wide", "aria-label": "Locks and services" });
    this.filter = h("input", { type: "search", class: "filter", placeholder: "Filter by path, name or address", "aria-label": "Filter the locks and services", oninput: () => this.sift() });
    this.typing = 0;
    /** @type {Recipes} */
    this.found = new Recipes(h("div", { class: "uses" }), "recipes", (answer) => this.listed(answer));
  }

  /** The server applies the filter, because it sends only a few contenders of each lock. */
  sift() {
    const { found } = this;
    clearTimeout(this.typing);
    this.typing = window.setTimeout(() => {
      found.query.filter = this.filter.value.trim();
      fillOrExplain(found.element, "locks and services", () => found.refresher.learn());
    }, 200);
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
      !uses.length && h("p", { class: "quiet box" }, this.found.query.filter ? ["Nothing matches. ", unknown(answer, "Some addresses are")] : claim(`No lock, election or service ${is_cut ? "was found" : "is in use here"}.`)),
      is_cut && h("p", { class: "quiet box" }, "The search stops after 200 results, or after the living ephemerals and 200,000 more znodes. Choose a znode in the tree to search below it."),
    ];
  }

  /** @param {import("./router.js").Place} place */
  async show({ path, at }) {
    const { found } = this;
    found.turnTo(path, at);
    refill(this.element, this.crumbs(path), h("div", { class: "title" }, h("h1", {}, "Locks, leaders and services"), path !== "/" && h("a", { href: link({ path: "/" }) }, "Search the whole tree"), found.behind, this.filter), found.element);
    await fillOrExplain(found.element, "locks and services", () => found.refresher.learn());
  }
}

/** @param {any} use @param {import("./unknown.js").Silence} silence @param {string} at @param {boolean} hasPath @param {false | (() => void)} more */
function card(use, silence, at, hasPath, more) {
  const isService = use.recipe === "service";
  // The znodes of such a lock look the same as those of an election.
  const mayLead = use.recipe === "lock or election";
  const said = (/** @type {string} */ state) => (mayLead && state === "holds" ? "holds or leads" : state);
  const left = use.total - use.rows.length;
  const rest = `and ${number(left)} more`;
  // A znode says when its client joined the queue, but not when its turn came.
  const heads = ["State", isService ? "Address" : "Name", "Session", "Joined", isService ? "Details" : "Fence"];
  return h(
    "article",
    { class: isService ? "use service" : "use", "aria-label": use.path },
    h("h2", {}, hasPath && h("a", { href: link({ view: "tree", path: use.path }) }, use.path), h("span", {}, use.recipe), h("small", {}, use.caption && [at ? use.caption : claim(use.caption), " · "], `${use.style} style`)),
    use.has_gaps && h("p", { class: "quiet" }, "Some have gone since, and only super users see those.", isService ? "" : " So this cannot show who was first."),
    h("table", {}, h("thead", {}, h("tr", {}, heads.map((head) => h("th", {}, head)))), h("tbody", {}, use.rows.map((/** @type {any} */ each) => row(each, silence, at, use, said(each.state))))),
    left > 0 && h("p", { class: "quiet" }, hasPath && !more ? h("a", { href: link({ view: "tree", path: use.path }) }, rest) : rest, " ", more && button({ text: "Show more", onclick: more })),
  );
}

/** Say where a client is connected. @param {{address?: string, server?: string}} client @param {import("./unknown.js").Silence} silence */
function whereabouts({ address, server }, silence) {
  if (!address) return unknown(silence, "connection") ?? "no known connection";
  return `from ${clientAddress(address)}${server ? `, on server ${server}` : ""}`;
}

/** @param {any} each @param {import("./unknown.js").Silence} silence @param {string} at @param {any} use @param {string} state */
function row(each, silence, at, use, state) {
  const isService = use.recipe === "service";
  const isLinked = about.is_live && !at && use.links_sessions && Boolean(each.session);
  const where = (each.address || isLinked) && whereabouts(each, silence);
  const isGood = ["holds", "leads", "alive"].includes(each.state);
  const session = isLinked ? h("a", { href: link({ view: "sessions", path: "/", tab: each.session }) }, each.session) : each.session || "none";
  return h(
    "tr",
    {},
    h("td", {}, h("span", { class: isGood ? "tag created" : "tag" }, state && !at ? claim(state) : state || "unknown", each.mode && ` (${each.mode})`)),
    h("td", {}, h("a", { href: link({ view: "tree", path: each.path }), title: each.path }, each.is_closed ? "(closed to you)" : each.name || "(no name)")),
    each.is_closed ? h("td", { colspan: 3 }) : [
      h("td", {}, h("span", { class: "zxid" }, session), where && h("small", {}, where)),
      h("td", { title: exactTime(each.since_ms) }, at ? exactTime(each.since_ms) : passed(each.since_ms)),
      h("td", { class: isService ? null : "fence" }, isService ? each.details : each.fence),
    ],
  );
}
