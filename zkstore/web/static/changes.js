import { about } from "./about.js";
import { apiGet } from "./api.js";
import { serverNow } from "./clock.js";
import { rowsShown } from "./diff.js";
import { counted, exactTime, passed, size, time, zxidBefore } from "./display.js";
import { button, escaped, fill, h } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { go, link } from "./router.js";
import { stopShown } from "./stopped_push.js";
import { undo } from "./subtrees.js";
import { pastLink } from "./timeline.js";
import { TxnFeed } from "./txn_feed.js";
import { versionTab, who } from "./versions.js";
import { doing } from "./writes.js";
import { crumbs } from "./znode.js";

const NAMES = /** @type {Record<string, string>} */ ({
  create: "created",
  delete: "deleted",
  setData: "changed",
  setACL: "changed the ACL of",
  closeSession: "ended with its session",
  reconfig: "changed the members",
});
const WHAT = /** @type {Record<string, string>} */ ({ created: "new", deleted: "deleted", data: "data", acl: "ACL", "made anew": "recreated" });

/** How many of a txn's changes are listed before the rest are collapsed. */
const SHOWN = 5;
const PATH_WHOLE = 48;
const PATH_END = 16;

/** The changes at and below a znode: either txn by txn, or between a point in time and now. */
export class ChangesView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Changes" });
    this.news = new TxnFeed(1000);
    this.trials = h("a");
    this.noMatch = h("p", { class: "quiet box" }, "None of the listed changes matches. To search the whole history of a subtree, type its path and press Enter.");
    this.filter = h("input", {
      type: "search",
      class: "filter",
      placeholder: "Filter; or a path and Enter",
      title: "Text filters the listed changes. A path and Enter searches the whole history of that subtree.",
      "aria-label": "Filter the changes",
      oninput: () => this.sift(),
      onkeydown: (/** @type {KeyboardEvent} */ { key }) => key === "Enter" && this.filter.value.startsWith("/") && go({ path: this.filter.value.trim() }),
    });
  }

  /** Hide the rows that lack the filter's text. */
  sift() {
    const wanted = this.filter.value.trim().toLowerCase();
    for (const row of this.element.querySelectorAll(".event")) row.hidden = !row.textContent.toLowerCase().includes(wanted);
    this.noMatch.hidden = !this.element.querySelector(".event") || Boolean(this.element.querySelector(".event:not([hidden])"));
  }

  /** Show the link to the writes of trials once there are any. @param {{has_hidden: boolean}} found */
  offerTrials(found) {
    if (found.has_hidden) this.trials.hidden = false;
  }

  /** Prepend the new txns to the list. @param {{zxid?: string}} facts */
  hear(facts) {
    return this.news.hear(facts, async (found, { list, path, isPinned }) => {
      if (isPinned && (found.txns.length || !found.is_all)) return this.news.outdate();
      if (!found.is_all) return this.txns(list, path, ""); // too many for one response
      this.offerTrials(found);
      if (found.txns.length) list.querySelector(":scope > p")?.remove();
      list.prepend(...found.txns.map(txnShown));
      this.sift();
    });
  }

  /** @param {import("./router.js").Place} place */
  async show(place) {
    this.news.known = null;
    this.filter.value = "";
    const all = (this.news.all = place.tab === "all");
    this.trials = h("a", { href: link({ tab: all ? "" : "all" }), hidden: !all }, `${all ? "Hide" : "Show"} trials and reports`);
    const list = h("div", { class: "feed" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(
      this.element,
      crumbs(place.path),
      h("div", { class: "title" }, h("h1", {}, place.at ? "What changed since then" : "Changes"), this.undoHour(place), this.trials, this.filter),
      this.noMatch,
      list,
    );
    this.sift();
    await fillOrExplain(list, "the changes", () => (place.at ? this.between(list, place) : this.txns(list, place.path, "")));
  }

  /** @param {import("./router.js").Place} place */
  undoHour(place) {
    if (!about.may_write) return null;
    const text = place.at ? "Undo all of this" : "Undo the last hour";
    const since = () => place.at || `@${serverNow() - 3600_000}`; // computed on click, as the view may be old
    return button({ icon: "undo", text, kind: place.at ? "" : "plain", onclick: doing(() => undo(`${text} below ${place.path}`, { what: "since", path: place.path, at: since() })) });
  }

  /** @param {HTMLElement} list @param {string} path @param {string} before */
  async txns(list, path, before) {
    const found = await apiGet("txns", { path, before, all: String(this.news.all) });
    this.offerTrials(found);
    list.querySelectorAll(before ? ":scope > .further, :scope > p" : ":scope > *").forEach((each) => each.remove());
    list.append(...found.txns.map(txnShown));
    this.sift();
    if (!before && list.isConnected) this.news.known = { list, path, zxid: found.until };
    if (!list.childElementCount && found.is_all) list.append(h("p", { class: "quiet box" }, "The history has no changes here that you may see."));
    if (!found.is_all) list.append(button({ text: "Show older changes", kind: "further", onclick: doing(() => this.txns(list, path, found.before)) }));
  }

  /** @param {HTMLElement} list @param {import("./router.js").Place} place */
  async between(list, place) {
    const found = await apiGet("changes", { path: place.path, since: place.at, all: String(this.news.all) });
    if (list.isConnected) this.news.known = { list, path: place.path, zxid: found.until, isPinned: true };
    this.offerTrials(found);
    fill(
      list,
      h("p", { class: "quiet" }, `${found.is_cut ? "More than " : ""}${counted(found.changes.length, "znode differs", "znodes differ")} from ${found.since} to ${found.until}`),
      found.own?.difference.length > 0 && found.changes[0]?.path === place.path && [h("h2", {}, place.path), rowsShown(found.own.difference)],
      found.changes.map((/** @type {any} */ change) =>
        h(
          "div",
          { class: "event" },
          h("span", { class: `tag ${change.what.replace(" ", "-")}` }, WHAT[change.what]),
          h("a", { href: link({ view: "tree", path: change.path, at: change.what === "deleted" ? place.at : "", tab: change.what === "deleted" ? "" : change.what === "acl" ? "access" : versionTab(change.zxid) }) }, change.path),
          h("small", {}, [change.was, change.size].filter((each) => each !== null).map(size).join(" → ")),
        ),
      ),
    );
  }
}

/** @param {[string, string]} change @param {string} zxid */
function changeShown([what, path], zxid) {
  // A long path loses its middle, such as a lock's UUID. Its end has the sequence number.
  const letters = [...path];
  const shown = letters.length <= PATH_WHOLE ? path : [letters.slice(0, -PATH_END), letters.slice(-PATH_END)].map((half) => h("span", {}, half.join("")));
  const name = h("a", { href: link({ view: "tree", path, at: "", tab: versionTab(zxid) }), title: escaped(path), "aria-label": path }, shown);
  return h("div", { class: "change" }, h("span", { class: `tag ${what}` }, NAMES[what] ?? what), " ", name);
}

/** @param {any} txn */
export function txnShown(txn) {
  const more = txn.count - txn.changes.length;
  const changes = txn.changes.map((/** @type {[string, string]} */ change) => changeShown(change, txn.zxid));
  return h(
    "article",
    { class: "event txn" },
    h("time", { title: exactTime(txn.time_ms) }, time(txn.time_ms), h("small", {}, passed(txn.time_ms))),
    h(
      "div",
      {},
      "deploy" in txn && [h("strong", {}, `Deploy ${txn.deploy}`), " ", pastLink({ at: zxidBefore(txn.zxid) }, "See the tree before it", { class: "before" })],
      txn.stopped && stopShown(txn.stopped),
      changes.slice(0, SHOWN),
      txn.count > SHOWN
        ? h(
            "details",
            {},
            h("summary", {}, `and ${counted(txn.count - SHOWN, "more change")}`),
            changes.slice(SHOWN),
            more > 0 ? h("div", { class: "quiet" }, `and ${counted(more, "other")}`) : null,
          )
        : null,
    ),
    who(txn),
    pastLink({ at: txn.zxid }, txn.zxid, { class: "zxid", title: "See the tree then" }),
    about.may_write && txn.count ? button({ icon: "undo", label: "Undo this", onclick: doing(() => undo(`Undo ${txn.zxid}`, { what: "txn", at: txn.zxid })) }) : null,
  );
}
