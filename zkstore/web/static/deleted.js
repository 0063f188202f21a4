import { about } from "./about.js";
import { apiGet } from "./api.js";
import { counted, exactTime, number, passed } from "./display.js";
import { button, fill, h } from "./dom.js";
import { closed, damageNotice, fillOrExplain } from "./fallbacks.js";
import { go, link } from "./router.js";
import { undo } from "./subtrees.js";
import { TxnFeed } from "./txn_feed.js";
import { who } from "./txn_names.js";
import { doing } from "./writes.js";
import { crumbs } from "./znode.js";

/** A plan is costly, so only the newest rows of at most so many znodes are checked unasked. */
const CHECKED_ROWS = 10;
const CHECKED_ZNODES = 1000;

/** @typedef {"same" | "changed" | "incomplete"} Comparison "changed" leaves nothing to write, because newer values stay */

/** How the znodes of a deletion that all exist again compare to the deleted ones, by `keyOf`. @type {Map<string, Promise<Comparison | null>>} */
const compared = new Map();

/** @param {any} deleted */
const keyOf = (deleted) => deleted.zxid + deleted.path;

/** @param {any} deleted */
const requestOf = (deleted) => ({ what: "gone", path: deleted.path, at: deleted.as_of, until: deleted.zxid });

/** That the znodes exist does not tell, because a program may have recreated them empty or with other values. @param {any[]} deletions */
function check(deletions) {
  /** @type {Promise<any>} */
  let earlier = Promise.resolve();
  deletions.forEach((deleted, index) => {
    const key = keyOf(deleted);
    if (deleted.recreated < deleted.count) compared.delete(key);
    else if (about.may_write && !compared.has(key) && index < CHECKED_ROWS && deleted.count <= CHECKED_ZNODES) {
      compared.set(key, (earlier = earlier.then(() => apiGet("plan", requestOf(deleted))).then(comparisonOf, () => null)));
    }
  });
}

/** @param {any} plan @returns {Comparison} */
function comparisonOf(plan) {
  if (plan.count) return "incomplete";
  return plan.omissions.length ? "changed" : "same";
}

/** The tab that folds nothing. With a zxid, the list begins before it. @param {string} before */
const unfoldedTab = (before) => (before ? `all-${before}` : "all");

/** The list of deleted znodes, which can be inspected and restored. */
export class DeletedView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Deleted" });
    /** Updates the list, as long as it shows only its newest batch. */
    this.news = new TxnFeed(3000);
    this.listsAll = false;
  }

  /** Reload the list when a znode is deleted or recreated. @param {{zxid?: string}} facts */
  hear(facts) {
    const concerns = (/** @type {any} */ txn) => txn.count > txn.changes.length || txn.changes.some((/** @type {string[]} */ [what]) => what === "create" || what === "delete");
    return this.news.hear(facts, async (found, { list, path, isPinned }) => {
      if (found.is_all && !found.txns.some(concerns)) return;
      if (isPinned) return this.news.outdate();
      await this.more(list, path, "");
    });
  }

  /** @param {import("./router.js").Place} place */
  async show(place) {
    this.news.known = null;
    const [name, before = ""] = place.tab.split("-");
    this.listsAll = name === "all";
    const toNewest = before ? h("a", { href: link({ tab: name }) }, "Show newer deletions") : null;
    const list = h("div", { class: "feed" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(this.element, crumbs(place.path), h("div", { class: "title" }, h("h1", {}, "Deleted"), toNewest, place.path !== "/" && h("a", { href: link({ path: "/" }) }, "Search the whole tree")), list);
    if (about.is_super) return fillOrExplain(list, "deleted znodes", () => this.more(list, place.path, before));
    fill(list, closed("deleted znodes", "Only the owner and super users see them, because no current ACL says who may read them."));
  }

  /** @param {HTMLElement} list @param {string} path @param {string} before */
  async more(list, path, before) {
    const found = await apiGet("gone", { path, before, all: String(this.listsAll) });
    if (list.isConnected) this.news.known = before ? this.news.known && { ...this.news.known, isPinned: true, isAsking: false } : { list, path, zxid: found.until };
    list.querySelectorAll(before ? ":scope > .further, :scope > p" : ":scope > *").forEach((each) => each.remove());
    const tab = unfoldedTab(before); // The links in an older batch must lead to the same batch.
    check(found.gone);
    list.append(...found.gone.map((/** @type {any} */ each) => shown(each, tab)));
    list.append(...found.folded.map((/** @type {any} */ each) => folded(each, tab)), damageNotice(found) || "");
    const left = found.folded_count - found.folded.length;
    if (left) list.append(h("a", { href: link({ tab }) }, `and ${counted(left, "more folded row")}`));
    if (!list.childElementCount && found.is_all) list.append(h("p", { class: "quiet box" }, "The history has no deleted znodes here."));
    if (!found.is_all) list.append(button({ text: "Look further back", kind: "further", onclick: doing(() => this.more(list, path, found.before)) }));
  }
}

/** One row for deletions that would otherwise bury the others. @param {any} flood @param {string} tab */
function folded({ path, time_ms, count, deletions, is_routine, tops, top_count }, tab) {
  const loss = ` lost ${counted(count, "znode")} in ${counted(deletions, is_routine ? "routine deletion" : "deletion")}: `;
  return h(
    "article",
    { class: "event" },
    h("time", { title: exactTime(time_ms) }, passed(time_ms)),
    h("div", {}, path, h("span", { class: "quiet" }, loss, ...subtrees(tops.slice(0, 3), top_count, tab, link({ path, tab })))),
    button({ text: "List them", onclick: () => go({ path, tab }) }),
  );
}

/** Links that narrow the list to one subtree, which can then be brought back alone. @param {string[]} tops @param {number} count @param {string} tab @param {string} others where the rest is listed */
function subtrees(tops, count, tab, others) {
  const links = tops.flatMap((path) => [", ", h("a", { href: link({ path, tab }), title: "List only this subtree" }, path)]).slice(1);
  return count > tops.length ? [...links, ", and ", h("a", { href: others }, `${number(count - tops.length)} more`)] : links;
}

/** What follows a deletion's path. @param {any} deleted @param {string} tab */
function extent({ path, as_of, count, tops, top_count, recreated, is_routine }, tab) {
  const notes = [recreated ? `; ${counted(recreated, "znode")} recreated since` : "", is_routine ? "; routine" : ""];
  if (!tops.includes(path)) return [` lost ${counted(count, "znode")}: `, ...subtrees(tops, top_count, tab, link({ view: "changes", path, at: as_of })), ...notes];
  return count > 1 ? [` with ${counted(count - 1, "znode")} below`, ...notes] : notes;
}

/** Offer to bring back only what is known to be missing. If all znodes exist again, the preview can only compare them. @param {any} deleted */
function actionsOf(deleted) {
  const preview = (/** @type {string} */ title) =>
    doing(async () => {
      if (await undo(title, requestOf(deleted))) compared.delete(keyOf(deleted));
    });
  const bringBack = button({ icon: "undo", text: about.may_write ? "Bring back" : "Show what it held", kind: "main", onclick: preview(`Bring back ${deleted.path}`) });
  if (deleted.recreated < deleted.count || !about.may_write) return bringBack;
  const exists = (/** @type {string} */ text, kind = "") => h("a", { class: `tag ${kind}`, href: link({ view: "tree", path: deleted.path, at: "" }) }, text);
  const compare = button({ text: "Compare", onclick: preview(`Compare ${deleted.path} with what was deleted`) });
  const actions = h("span", { class: "actions" }, compare);
  compared.get(keyOf(deleted))?.then((comparison) => {
    if (comparison === "same") fill(actions, exists("exists again", "create"));
    if (comparison === "changed") actions.prepend(exists("recreated, but differs"));
    if (comparison === "incomplete") fill(actions, bringBack);
  });
  return actions;
}

/** @param {any} deleted @param {string} tab */
function shown(deleted, tab) {
  return h(
    "article",
    { class: "event" },
    h("time", { title: exactTime(deleted.time_ms) }, passed(deleted.time_ms)),
    h(
      "div",
      {},
      h("a", { href: link({ view: "tree", path: deleted.path, at: deleted.as_of }), title: "See it as it was" }, deleted.path),
      h("span", { class: "quiet" }, extent(deleted, tab)),
      who(deleted),
    ),
    actionsOf(deleted),
  );
}
