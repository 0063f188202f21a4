import { about } from "./about.js";
import { apiGet, bytes } from "./api.js";
import { aclDifference, rowsShown } from "./diff.js";
import { exactTime, passed, time, zxidBefore } from "./display.js";
import { button, fill, h } from "./dom.js";
import { damageNotice, fillOrExplain } from "./fallbacks.js";
import { recognise, show } from "./formats.js";
import { here, link } from "./router.js";
import { undo } from "./subtrees.js";
import { pastLink } from "./timeline.js";
import { nameOfTxn, undoneAmong, undoTitle, versionTab, who } from "./txn_names.js";
import { doing } from "./writes.js";

const DONE = /** @type {Record<string, string>} */ ({
  found: "oldest known version",
  created: "created",
  data: "changed",
  acl: "ACL changed",
  deleted: "deleted",
});

/** A znode's versions on the left, and the chosen one's change on the right. */
class Versions {
  /** @param {string} path */
  constructor(path) {
    this.path = path;
    this.zxid = "";
    /** @type {Map<string, HTMLElement>} */
    this.items = new Map();
    /** The zxids of the versions that the user could undo now. @type {Set<string>} */
    this.undoable = new Set();
    this.list = h("div", { class: "version-list", role: "group", "aria-label": "Versions" });
    this.compared = h("div");
    this.element = h("div", { class: "versions" }, this.list, this.compared);
  }

  /** List the versions that are not listed yet. @param {any[]} found newest first */
  add(found) {
    for (const version of found.filter((each) => !this.items.has(keyOf(each))).reverse()) {
      const onclick = () => {
        keep(version.zxid);
        this.choose(version);
      };
      const item = h(
        "button",
        { type: "button", class: version.what === "deleted" ? "version deleted" : "version", "aria-pressed": false, onclick },
        h("span", {}, h("strong", {}, titleOf(version)), " ", h("span", { class: "tag undone", hidden: true }, "undone")),
        h("time", { title: exactTime(version.time_ms) }, version.time_ms ? [`${time(version.time_ms)} · `, passed(version.time_ms)] : "before the history begins"),
        version.what === "data" && h("small", {}, `data version ${version.version}`),
        who(version),
      );
      this.items.set(keyOf(version), item);
      if (version.found_at) this.list.append(item);
      else this.list.prepend(item);
    }
    const undone = undoneAmong(found);
    for (const version of found) this.items.get(keyOf(version))?.querySelector(".undone")?.toggleAttribute("hidden", !undone.get(version.zxid));
    const undoable = found.filter((each) => each.is_undoable && !undone.has(each.zxid));
    this.undoable = new Set(undoable.map((each) => each.zxid));
    if (!this.undoable.has(this.zxid)) this.compared.querySelector(".actions > button")?.remove();
  }

  /** @param {any} version */
  async choose(version) {
    this.zxid = version.zxid;
    for (const [key, item] of this.items) item.ariaPressed = String(key === keyOf(version));
    const isUndoable = this.undoable.has(version.zxid);
    const shown = h("div", { class: "compared" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(this.compared, shown); // Nobody must press the buttons of the previous version meanwhile.
    await fillOrExplain(shown, "this znode's history", async () => fill(shown, await changeShown(this.path, version, isUndoable)));
  }

  scrollToChosen() {
    const chosen = this.list.querySelector("[aria-pressed=true]");
    if (chosen) this.list.scrollTop = chosen.offsetTop - this.list.firstChild.offsetTop - this.list.clientHeight / 3;
  }
}

/** A version's number is no part of its title, where it would pass for a deploy's label. @param {any} version */
function titleOf(version) {
  if (version.is_trial) return "rewritten by a trial";
  const [name, done] = [nameOfTxn(version), DONE[version.what] ?? version.what];
  if (!name) return done;
  return version.what === "data" ? name : `${name}: ${done}`;
}

/** One txn may change a znode several times. @param {any} version */
const keyOf = ({ zxid, what, version }) => `${zxid} ${what} ${version}`;

/** What was rendered last. @type {Versions | null} */
let last = null;
// Data may be erased or closed while the user is elsewhere.
addEventListener("hashchange", ({ oldURL, newURL }) => oldURL !== newURL && (last = null));

/** Render a znode's history, with the txn that the URL names, or else the newest up to `asOf`. @param {HTMLElement} body @param {string} path @param {string} [asOf] a zxid, or "" for now */
export async function versions(body, path, asOf = "") {
  const [, named] = here().tab.split("-");
  // A newer change only adds to the list, so that the user can go on reading.
  const kept = last?.path === path && last.zxid === named && last.compared.querySelector(".actions") ? last : null;
  const shown = (last = kept ?? new Versions(path));
  const lister = about.is_live ? "zkstore history PATH --limit 0" : "zkstore inspect DIR history PATH";
  const older = h("p", { class: "quiet", hidden: true }, "There are older versions. ", h("code", {}, lister), " lists them all", about.is_live ? " for a super user." : ".");
  fill(body, kept ? [kept.element, older] : h("p", { class: "quiet" }, "Reading the history …"));
  kept?.scrollToChosen();
  const answer = await apiGet("versions", { path });
  const found = answer.versions;
  if (!found.length) return fill(body, damageNotice(answer) || h("p", { class: "quiet box" }, "You may not see this znode's history, because its earlier ACL did not let you read it."));
  older.hidden = !answer.is_cut;
  shown.add(found);
  if (kept) return body.append(damageNotice(answer) || "");
  fill(body, shown.element, older, damageNotice(answer));
  const wasThere = (/** @type {any} */ version) => !asOf || Boolean(version.found_at) || BigInt(version.zxid) <= BigInt(asOf);
  const wanted = found.find((/** @type {any} */ version) => (named ? version.zxid === named : !version.is_trial && wasThere(version)));
  const chosen = shown.choose(wanted ?? (named ? { zxid: named } : found[0])); // A txn may be older than the listed ones.
  shown.scrollToChosen();
  await chosen;
}

/** Name a txn in the URL, so that neither a reload nor a newer change replaces it. @param {string} zxid */
const keep = (zxid) => history.replaceState(null, "", link({ tab: versionTab(zxid) }));

/** Render what one txn did to a znode, with its buttons. @param {string} path @param {any} version @param {boolean} isUndoable */
async function changeShown(path, version, isUndoable) {
  const { zxid, found_at: foundAt } = version;
  const keeps = () => keep(zxid);
  const head = (/** @type {string} */ title, /** @type {any[]} */ ...actions) =>
    h("div", { class: "value-head" }, h("span", {}, title), h("div", { class: "actions", onpointerenter: keeps, onfocusin: keeps }, actions));
  const tree = (/** @type {string} */ at, /** @type {string} */ text) => pastLink({ at, tab: "" }, text, { class: "button" });
  if (foundAt) {
    const data = bytes(version.data);
    const value = h("pre", { class: "value", tabindex: "0" }, await show(data, recognise(data)).catch(() => show(data, "hex")));
    const oldest = foundAt !== about.zxid && tree(foundAt, "See the oldest tree");
    return [head("As it was", oldest), data.length > 0 && value, !version.is_whole && h("p", { class: "quiet" }, "Only the beginning is shown.")];
  }
  if (!/^0x[0-9a-f]+$/.test(zxid)) throw new Error(`This link names ${zxid}, which is not a zxid. Choose a version.`);
  const before = zxidBefore(zxid);
  const { own } = await apiGet("changes", { path, since: before, until: zxid, all: "true" });
  if (!own && !version.what) throw new Error(`The history that you may see has no change of this znode at ${zxid}.`);
  const isCreateOrDelete = ["created", "deleted"].includes(version.what);
  const rows = own?.difference ?? [];
  const undoes = doing(() => undo(undoTitle(version), { what: "txn", path, at: zxid }));
  return [
    head(
      `What ${zxid} ${isCreateOrDelete ? version.what : "changed"}`,
      version.what !== "created" && tree(before, "See the tree before"),
      version.what !== "deleted" && tree(zxid, "See the tree then"),
      about.may_write && isUndoable && button({ icon: "undo", text: "Undo this", onclick: undoes }),
    ),
    own?.acls && aclDifference(own.acls[0], own.acls[1]),
    isCreateOrDelete && !rows.length ? h("p", { class: "quiet box" }, "A znode without data.") : (rows.length > 0 || !own?.acls) && rowsShown(rows),
  ];
}
