import { about } from "./about.js";
import { apiGet } from "./api.js";
import { serverNow } from "./clock.js";
import { rowsShown } from "./diff.js";
import { counted, exactTime, number, passed, size, time, zxidBefore } from "./display.js";
import { button, escaped, fill, h } from "./dom.js";
import { damageNotice, fillOrExplain, thatYouMaySee } from "./fallbacks.js";
import { go, link } from "./router.js";
import { stopShown } from "./stopped_push.js";
import { undo } from "./subtrees.js";
import { pastLink } from "./timeline.js";
import { TxnFeed } from "./txn_feed.js";
import { nameOfTxn, undoneAmong, undoTitle, versionTab, who } from "./txn_names.js";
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

const UNSEEN = "Only a super user sees deleted znodes. Znodes that you may not read are left out too, with all below them. For a subtree of yours below such a znode, type its path into the filter, and press Enter.";

/** How many of a txn's changes are listed before the rest are collapsed. */
const SHOWN = 5;
const PATH_WHOLE = 48;
const PATH_END = 16;

/** The txn of each row, and the function that lists the changes that it lacks. @type {WeakMap<Element, {txn: any, complete: () => Promise<void>}>} */
const rows = new WeakMap();

/** The changes at and below a znode: either txn by txn, or between a point in time and now. */
export class ChangesView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Changes" });
    this.news = new TxnFeed(1000);
    this.trials = h("a");
    /** @type {HTMLElement | null} */
    this.undoAll = null;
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

  /** Hide the rows that lack the filter's text. Before it says that none has it, it lists the large txns' other changes. */
  async sift() {
    const events = () => [...this.element.querySelectorAll(".event")];
    const wanted = () => this.filter.value.trim().toLowerCase();
    const has = (/** @type {Element} */ element) => element.textContent.toLowerCase().includes(wanted());
    const apply = () => {
      for (const row of events()) {
        row.hidden = !has(row);
        const details = row.querySelector("details");
        if (details && wanted() && has(details)) details.open = true;
      }
    };
    apply();
    this.noMatch.hidden = true;
    for (const row of events()) if (wanted()) await rows.get(row)?.complete();
    apply();
    this.noMatch.hidden = !events().length || events().some((row) => !row.hidden);
  }

  /** Show the link to the writes of trials once there are any, and the button once the user may undo something. @param {any} found */
  offerActions(found) {
    if (found.has_hidden) this.trials.hidden = false;
    if (this.undoAll && (found.txns ?? [found]).some((/** @type {any} */ each) => each.is_undoable)) this.undoAll.hidden = false;
  }

  /** Prepend the new txns to the list. @param {{zxid?: string}} facts */
  hear(facts) {
    return this.news.hear(facts, async (found, { list, path, isPinned }) => {
      if (isPinned && (found.txns.length || !found.is_all)) return this.news.outdate();
      if (!found.is_all) return this.txns(list, path, ""); // too many for one response
      this.offerActions(found);
      if (found.txns.length) list.querySelector(":scope > p.quiet")?.remove();
      list.prepend(...found.txns.map((/** @type {any} */ txn) => txnShown(txn, path)));
      markUndone([...list.children]);
      this.sift();
    });
  }

  /** @param {import("./router.js").Place} place */
  async show(place) {
    this.news.known = null;
    this.filter.value = "";
    const all = (this.news.all = place.tab === "all");
    this.trials = h("a", { href: link({ tab: all ? "" : "all" }), hidden: !all }, `${all ? "Hide" : "Show"} trials and reports`);
    this.undoAll = this.undoHour(place);
    if (this.undoAll) this.undoAll.hidden = Boolean(place.at) || !about.is_super;
    const list = h("div", { class: "feed" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(
      this.element,
      crumbs(place.path),
      h("div", { class: "title" }, h("h1", {}, place.at ? "What changed since then" : "Changes"), this.undoAll, this.trials, this.filter),
      about.sees_past && !about.is_super && h("p", { class: "quiet" }, UNSEEN),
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
    const found = await apiGet("txns", { path, before, all: String(this.news.all), stopped: "true" });
    this.offerActions(found);
    list.querySelectorAll(before ? ":scope > .further, :scope > p" : ":scope > *").forEach((each) => each.remove());
    list.append(...found.txns.map((/** @type {any} */ txn) => txnShown(txn, path)), damageNotice(found) || "");
    markUndone([...list.children]);
    this.sift();
    if (!before && list.isConnected) this.news.known = { list, path, zxid: found.until };
    if (!list.childElementCount && found.is_all) list.append(h("p", { class: "quiet box" }, noChanges(found)));
    if (!found.is_all) list.append(button({ text: "Show older changes", kind: "further", onclick: doing(() => this.txns(list, path, found.before)) }));
  }

  /** @param {HTMLElement} list @param {import("./router.js").Place} place */
  async between(list, place) {
    const found = await apiGet("changes", { path: place.path, since: place.at, all: String(this.news.all) });
    if (list.isConnected) this.news.known = { list, path: place.path, zxid: found.until, isPinned: true };
    if (list.isConnected) this.offerActions(found);
    const differ = `${counted(found.changes.length, "znode")}${thatYouMaySee()} ${found.changes.length === 1 ? "differs" : "differ"}`;
    fill(
      list,
      damageNotice(found),
      (found.changes.length > 0 || !found.is_damaged) && h("p", { class: "quiet" }, `${found.is_cut ? "More than " : ""}${differ} from ${found.since} to ${found.until}${apartFromTrials(found)}`),
      found.is_cut && h("p", { class: "quiet" }, "To see the others, type a subtree's path into the filter, and press Enter."),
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

const apartFromTrials = (/** @type {any} */ found) => (found.has_hidden ? ", apart from trials and reports" : "");

/** Say exactly what an empty list of txns proves. @param {any} found */
export const noChanges = (found) => `${found.is_all ? "The history has" : "The newest txns have"} no changes${thatYouMaySee()} ${about.is_super ? "here" : "from here"}${apartFromTrials(found)}.`;

/** @param {[string, string]} change @param {string} zxid */
function changeShown([what, path], zxid) {
  // A long path loses its middle, such as a lock's UUID. Its end has the sequence number.
  const letters = [...path];
  const shown = letters.length <= PATH_WHOLE ? path : [letters.slice(0, -PATH_END), letters.slice(-PATH_END)].map((half) => h("span", {}, half.join("")));
  const name = h("a", { href: link({ view: "tree", path, at: "", tab: versionTab(zxid) }), title: escaped(path), "aria-label": path }, shown);
  return h("div", { class: "change" }, h("span", { class: `tag ${what}` }, NAMES[what] ?? what), " ", name);
}

/** Return the collapsed list of a txn's further changes, and a function that fetches their first page once. @param {any} txn */
function furtherChanges(txn) {
  const shown = (/** @type {[string, string][]} */ changes) => changes.map((change) => changeShown(change, txn.zxid));
  const end = h("div");
  /** @param {Record<string, any>} query */
  const fetchPage = async (query) => {
    fill(end, h("span", { class: "quiet" }, "Reading the history …"));
    try {
      const { changes, more } = await apiGet("txn", query);
      end.before(...shown(changes));
      fill(end, more && button({ text: `Show more of the other ${number(txn.count - more.first)}`, onclick: () => fetchPage(more) }));
    } catch (error) {
      fill(end, h("span", { class: "wrong" }, /** @type {Error} */ (error).message), " ", button({ text: "Try again", onclick: () => fetchPage(query) }));
    }
  };
  /** @type {Promise<void> | undefined} */
  let firstPage;
  const complete = async () => txn.more && (firstPage ??= fetchPage(txn.more));
  const summary = h("summary", {}, `and ${counted(txn.count - SHOWN, "more change")}`);
  return { element: txn.count > SHOWN && h("details", { ontoggle: complete }, summary, shown(txn.changes.slice(SHOWN)), end), complete };
}

/** @param {any} txn @param {string} path the top of the list, from which the server checks the user's rights */
function txnShown(txn, path) {
  const name = nameOfTxn(txn);
  const further = furtherChanges(txn);
  const undoes = doing(() => undo(undoTitle(txn), { what: "txn", path, at: txn.zxid }));
  const row = h(
    "article",
    { class: "event txn" },
    h("time", { title: exactTime(txn.time_ms) }, time(txn.time_ms), h("small", {}, passed(txn.time_ms))),
    h(
      "div",
      {},
      name && [h("strong", {}, name), " ", pastLink({ at: zxidBefore(txn.zxid) }, "See the tree before it", { class: "before" })],
      txn.stopped && stopShown(txn.stopped),
      txn.changes.slice(0, SHOWN).map((/** @type {[string, string]} */ change) => changeShown(change, txn.zxid)),
      further.element,
    ),
    who(txn),
    pastLink({ at: txn.zxid }, txn.zxid, { class: "zxid", title: "See the tree then" }),
    about.may_write && txn.is_undoable && button({ icon: "undo", label: "Undo this", onclick: undoes }),
  );
  rows.set(row, { txn, complete: further.complete });
  return row;
}

/** Return the rows of a whole list. @param {any[]} txns newest first */
export const txnsShown = (txns) => markUndone(txns.map((txn) => txnShown(txn, "/")));

/** Mark the txns that a newer row undoes. They cannot be undone again. @param {Element[]} elements newest first */
function markUndone(elements) {
  const undone = undoneAmong(elements.flatMap((row) => rows.get(row)?.txn ?? []));
  for (const row of elements) {
    const zxid = rows.get(row)?.txn.zxid;
    if (!undone.has(zxid)) continue;
    row.querySelectorAll(":scope > button, .undone").forEach((each) => each.remove());
    if (undone.get(zxid)) row.querySelector(":scope > div")?.prepend(h("span", { class: "tag undone" }, "undone"));
  }
  return elements;
}
