import { about } from "./about.js";
import { apiGet } from "./api.js";
import { clientAddress, exactTime, number, passed } from "./display.js";
import { button, h } from "./dom.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";
import { silenceNotice, unknown } from "./unknown.js";

const ROWS = 20;
const ROWS_MAX = 1000;
/** A client moves and a member falls silent without a txn, so a list of contenders is also fetched after this long. */
export const AGE_MS_MAX = 4000;

/** Shows a response about locks and services, and fetches it again when the tree changes. */
export class Recipes {
  /** @param {HTMLElement} element @param {(query: Recipes["query"]) => Promise<any>} read @param {(answer: any) => any} draw */
  constructor(element, read, draw) {
    this.element = element;
    this.read = read;
    /** @type {{path: string, at: string, count: number, filter: string}} */
    this.query = { path: "", at: "", count: ROWS, filter: "" };
    this.zxid = "";
    /** The last request for an earlier time. @type {Promise<any>} */
    this.asking = Promise.resolve();
    const drawAll = (/** @type {any} */ answer) => refill(element, silenceNotice(answer, "So the connections of its clients are unknown."), draw(answer));
    // Every change is drawn at once, because a former holder must not stay on the page.
    this.refresher = new Refresher(element, () => this.ask(), drawAll, { pauseMs: 0, health: (answer) => answer });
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
    if (this.query.at) await this.asking.catch(() => {}); // one request at a time, however fast the slider moves
    if (turn !== this.refresher.turn) return null;
    const reading = this.read(this.query);
    if (this.query.at) this.asking = reading;
    const { zxid, ...answer } = await reading;
    if (turn === this.refresher.turn) this.zxid = zxid;
    return answer;
  }

  /** @param {{zxid?: string}} facts */
  hear({ zxid }) {
    if (this.query.at) return;
    const mayChangeUnseen = this.element.matches(":has(.use, .owner, .silence)");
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
  const found = new Recipes(h("div", { class: "uses" }), (query) => apiGet("recipe", query), ({ use, owner, ...silence }) => [
    owner && h("p", { class: "owner quiet" }, "Its session: ", claim(whereabouts(owner, silence))),
    use && card(use, silence, found.query.at, use.path !== found.query.path, found.query.count < ROWS_MAX && more),
  ]);
  return found;
}

/** @param {any} use @param {import("./unknown.js").Silence} silence @param {string} at @param {boolean} hasPath @param {false | (() => void)} more */
export function card(use, silence, at, hasPath, more) {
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
