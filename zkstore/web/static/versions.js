import { about } from "./about.js";
import { apiGet, bytes } from "./api.js";
import { aclDifference, rowsShown } from "./diff.js";
import { clientAddress, exactTime, passed, time, zxidBefore } from "./display.js";
import { button, fill, h } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { recognise, show } from "./formats.js";
import { here, link } from "./router.js";
import { undo } from "./subtrees.js";
import { pastLink } from "./timeline.js";
import { doing } from "./writes.js";

const DONE = /** @type {Record<string, string>} */ ({
  found: "oldest known version",
  created: "created",
  data: "changed",
  acl: "ACL changed",
  deleted: "deleted",
});

/** The tab of a znode's history that shows one txn. @param {string} zxid */
export const versionTab = (zxid) => `history-${zxid}`;

/** A znode's versions on the left, and the chosen one's change on the right. */
class Versions {
  /** @param {string} path */
  constructor(path) {
    this.path = path;
    this.zxid = "";
    /** @type {Map<string, HTMLElement>} */
    this.items = new Map();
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
        h("strong", {}, version.what === "data" ? `Version ${version.version}${version.is_trial ? ", by a trial" : ""}` : (DONE[version.what] ?? version.what)),
        h("time", { title: exactTime(version.time_ms) }, version.time_ms ? [`${time(version.time_ms)} · `, passed(version.time_ms)] : "before the history begins"),
        who(version),
      );
      this.items.set(keyOf(version), item);
      if (version.found_at) this.list.append(item);
      else this.list.prepend(item);
    }
  }

  /** @param {any} version */
  async choose(version) {
    this.zxid = version.zxid;
    for (const [key, item] of this.items) item.ariaPressed = String(key === keyOf(version));
    const shown = h("div", { class: "compared" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(this.compared, shown); // Nobody must press the buttons of the previous version meanwhile.
    await fillOrExplain(shown, "this znode's history", async () => fill(shown, await changeShown(this.path, version)));
  }

  scrollToChosen() {
    const chosen = this.list.querySelector("[aria-pressed=true]");
    if (chosen) this.list.scrollTop = chosen.offsetTop - this.list.firstChild.offsetTop - this.list.clientHeight / 3;
  }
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
  const older = h("p", { class: "quiet", hidden: true }, "There are older versions. ", h("code", {}, "zkstore inspect DIR history PATH"), " lists them all.");
  fill(body, kept ? [kept.element, older] : h("p", { class: "quiet" }, "Reading the history …"));
  kept?.scrollToChosen();
  const { versions: found, is_cut: isCut } = await apiGet("versions", { path });
  if (!found.length) return fill(body, h("p", { class: "quiet box" }, "You may not see this znode's history, because its earlier ACL did not let you read it."));
  older.hidden = !isCut;
  shown.add(found);
  if (kept) return;
  fill(body, shown.element, older);
  const wasThere = (/** @type {any} */ version) => !asOf || Boolean(version.found_at) || BigInt(version.zxid) <= BigInt(asOf);
  const wanted = found.find((/** @type {any} */ version) => (named ? version.zxid === named : !version.is_trial && wasThere(version)));
  const chosen = shown.choose(wanted ?? (named ? { zxid: named } : found[0])); // A txn may be older than the listed ones.
  shown.scrollToChosen();
  await chosen;
}

/** Name a txn in the URL, so that neither a reload nor a newer change replaces it. @param {string} zxid */
const keep = (zxid) => history.replaceState(null, "", link({ tab: versionTab(zxid) }));

/** Render what one txn did to a znode, with its buttons. @param {string} path @param {any} version */
async function changeShown(path, version) {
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
  const undoes = doing(() => undo(`Undo ${zxid}`, { what: "txn", path, at: zxid }));
  return [
    head(
      `What ${zxid} ${isCreateOrDelete ? version.what : "changed"}`,
      version.what !== "created" && tree(before, "See the tree before"),
      version.what !== "deleted" && tree(zxid, "See the tree then"),
      about.may_write && !version.is_trial && button({ icon: "undo", text: "Undo this", onclick: undoes }),
    ),
    own?.acls && aclDifference(own.acls[0], own.acls[1]),
    isCreateOrDelete && !rows.length ? h("p", { class: "quiet box" }, "A znode without data.") : (rows.length > 0 || !own?.acls) && rowsShown(rows),
  ];
}

/** Render the author of a write, as far as the user may see it. @param {{session: string, origin?: {address: string, names: string[]} | null}} what */
export function who({ session, origin }) {
  if (session === "server") return h("small", {}, "by the server itself");
  if (!session) return null;
  const names = origin?.names.length ? origin.names.join(", ") : "";
  const from = origin?.address ? `from ${clientAddress(origin.address)}` : `session ${session}`;
  return h("small", { title: `session ${session}` }, [names, from].filter(Boolean).join(" "));
}
