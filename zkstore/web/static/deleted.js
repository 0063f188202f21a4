import { about } from "./about.js";
import { apiGet } from "./api.js";
import { counted, exactTime, passed } from "./display.js";
import { button, fill, h } from "./dom.js";
import { closed, fillOrExplain } from "./fallbacks.js";
import { link } from "./router.js";
import { undo } from "./subtrees.js";
import { TxnFeed } from "./txn_feed.js";
import { who } from "./versions.js";
import { doing } from "./writes.js";
import { crumbs } from "./znode.js";

/** The list of deleted znodes, which can be inspected and restored. */
export class DeletedView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Deleted" });
    /** Updates the list, as long as it shows only its newest batch. */
    this.news = new TxnFeed(3000);
  }

  /** Reload the list when a znode is deleted or recreated. @param {{zxid?: string}} facts */
  hear(facts) {
    const concerns = (/** @type {any} */ txn) => txn.count > txn.changes.length || txn.changes.some((/** @type {string[]} */ [what]) => what === "create" || what === "delete");
    return this.news.hear(facts, async (found, { list, path }) => {
      if (!found.is_all || found.txns.some(concerns)) await this.more(list, path, "");
    });
  }

  /** @param {import("./router.js").Place} place */
  async show(place) {
    this.news.known = null;
    const list = h("div", { class: "feed" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(this.element, crumbs(place.path), h("div", { class: "title" }, h("h1", {}, "Deleted")), list);
    if (about.is_super) return fillOrExplain(list, "deleted znodes", () => this.more(list, place.path, ""));
    fill(list, closed("deleted znodes", "Only the owner and super users see them, because no current ACL says who may read them."));
  }

  /** @param {HTMLElement} list @param {string} path @param {string} before */
  async more(list, path, before) {
    const found = await apiGet("gone", { path, before });
    if (list.isConnected) this.news.known = before ? null : { list, path, zxid: found.until };
    const wasOpen = list.querySelector("details[open]") !== null;
    list.querySelectorAll(before ? ":scope > .further, :scope > p" : ":scope > *").forEach((each) => each.remove());
    list.append(...found.gone.map(shown));
    if (found.routine_count) list.append(folded(found, wasOpen));
    if (!list.childElementCount && found.is_all) list.append(h("p", { class: "quiet box" }, "The history has no deleted znodes here."));
    if (!found.is_all) list.append(button({ text: "Look further back", kind: "further", onclick: doing(() => this.more(list, path, found.before)) }));
  }
}

/** The routine deletions, which would otherwise bury the others. @param {any} found @param {boolean} open */
function folded(found, open) {
  const left = found.routine_count - found.routine.length;
  return h(
    "details",
    { open },
    h("summary", {}, `${counted(found.routine_count, "routine deletion")}, such as finished jobs`),
    found.routine.map(shown),
    left ? h("p", { class: "quiet" }, `and ${counted(left, "older one")}, which "zkstore inspect SOURCE deleted --all" lists`) : null,
  );
}

/** What follows a deletion's path. @param {any} deleted */
function extent({ path, count, tops, recreated }) {
  const since = recreated ? `; ${counted(recreated, "znode")} recreated since` : "";
  if (!tops.includes(path)) return ` lost ${counted(count, "znode")}, such as ${tops.join(", ")}${since}`;
  return count > 1 ? ` with ${counted(count - 1, "znode")} below${since}` : since;
}

/** @param {any} deleted */
function shown(deleted) {
  const which = { what: "gone", path: deleted.path, at: deleted.as_of, until: deleted.zxid };
  return h(
    "article",
    { class: "event" },
    h("time", { title: exactTime(deleted.time_ms) }, passed(deleted.time_ms)),
    h(
      "div",
      {},
      h("a", { href: link({ view: "tree", path: deleted.path, at: deleted.as_of }), title: "See it as it was" }, deleted.path),
      h("span", { class: "quiet" }, extent(deleted)),
      who(deleted),
    ),
    button({ icon: "undo", text: about.may_write ? "Bring back" : "Show what it held", kind: "main", onclick: doing(() => undo(`Bring back ${deleted.path}`, which)) }),
  );
}
