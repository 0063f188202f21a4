import { about } from "./about.js";
import { apiGet, bytes } from "./api.js";
import { aclDifference, rowsShown } from "./diff.js";
import { ago, clientAddress, exactTime, time, zxidBefore } from "./display.js";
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

/** Render a znode's versions on the left, and on the right the txn that the URL names, or else the newest. @param {HTMLElement} body @param {string} path */
export async function versions(body, path) {
  fill(body, h("p", { class: "quiet" }, "Reading the history …"));
  const { versions: found, is_cut: isCut } = await apiGet("versions", { path });
  if (!found.length) return fill(body, h("p", { class: "quiet box" }, "You may not see this znode's history, because its earlier ACL did not let you read it."));
  const compared = h("div");
  const items = found.map((/** @type {any} */ version) =>
    h(
      "button",
      {
        type: "button",
        class: version.what === "deleted" ? "version deleted" : "version",
        onclick: () => {
          keep(version.zxid);
          choose(version);
        },
      },
      h("strong", {}, version.what === "data" ? `Version ${version.version}${version.is_trial ? ", by a trial" : ""}` : (DONE[version.what] ?? version.what)),
      h("time", { title: exactTime(version.time_ms) }, version.time_ms ? `${time(version.time_ms)} · ${ago(version.time_ms)}` : "before the history begins"),
      who(version),
    ),
  );
  const choose = async (/** @type {any} */ version) => {
    found.forEach((/** @type {any} */ each, /** @type {number} */ at) => items[at].setAttribute("aria-pressed", String(each === version)));
    const shown = h("div", { class: "compared" }, h("p", { class: "quiet" }, "Reading the history …"));
    fill(compared, shown); // The buttons of the version before must not wait for a press meanwhile.
    await fillOrExplain(shown, "this znode's history", async () => fill(shown, await changeShown(path, version)));
  };
  const list = h("div", { class: "version-list", role: "group", "aria-label": "Versions" }, items);
  fill(
    body,
    h("div", { class: "versions" }, list, compared),
    isCut ? h("p", { class: "quiet" }, "There are older versions. ", h("code", {}, "zkstore inspect DIR history PATH"), " lists them all.") : null,
  );
  const [, named] = here().tab.split("-");
  const wanted = found.find((/** @type {any} */ version) => (named ? version.zxid === named : !version.is_trial));
  if (wanted) list.scrollTop = items[found.indexOf(wanted)].offsetTop - items[0].offsetTop - list.clientHeight / 3;
  await choose(wanted ?? (named ? { zxid: named } : found[0])); // A txn may be older than the listed ones.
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
