/** The dialog that changes the ACL of a znode or a subtree. */
import { aclEditor } from "./acl_editor.js";
import { apiGet, apiPost } from "./api.js";
import { Conflict } from "./conflict.js";
import { confirmDialog, dialog, note } from "./dialog.js";
import { aclDifference } from "./diff.js";
import { counted } from "./display.js";
import { button, fill, h } from "./dom.js";
import { review } from "./preview.js";
import { rerender } from "./router.js";
import { aclLines, holderOf, requests, seen } from "./writes.js";

/** @typedef {import("./writes.js").Entry} Entry */

const NEW_STAY_OPEN =
  "Znodes that programs create below it later stay open to everybody, unless the program gives them an ACL. To make them inherit their parent's ACL, set zkstore.inheritAcl=true on all servers.";

/** @param {import("./writes.js").Znode} znode */
export function editAcl(znode) {
  const entries = structuredClone(znode.acl);
  const below = h("input", { type: "checkbox" });
  const warning = h("p", { class: "alarm", role: "status", hidden: true });
  const later = h("p", { class: "box", hidden: true }, NEW_STAY_OPEN);
  const editor = h("div", {}, aclEditor(entries));
  // Nobody could retype a digest, because it is not shown.
  const take = (/** @type {Entry} */ theirs) => {
    const at = entries.findIndex((entry) => holderOf(entry) === holderOf(theirs));
    entries[at < 0 ? entries.length : at] = structuredClone(theirs);
    fill(editor, aclEditor(entries));
    editor.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const offered = (/** @type {Entry} */ entry) =>
    h("div", { class: "value-head" }, h("code", {}, aclLines([entry])), button({ text: "Take", title: "Put this entry into your version", onclick: () => take(entry) }));
  const conflict = new Conflict(editor);
  /** The version to replace, which after a conflict is the other writer's. */
  let stored = znode;
  const saveAlone = async () => {
    /** @type {import("./writes.js").Znode | undefined} */
    let theirs;
    const act = async () => (theirs = await save(stored, entries));
    if (conflict.count) {
      const body = [h("p", {}, "If you save, you change their version like this:"), aclDifference(stored.acl, entries)];
      if (!(await confirmDialog({ title: `Save the ACL of ${znode.path}?`, isWide: true, body, act }))) return false;
    } else await act();
    if (!theirs) return true;
    conflict.add(aclDifference(stored.acl, theirs.acl), h("div", { class: "box part" }, theirs.acl.map(offered)));
    stored = theirs;
    return false;
  };
  let stayOpen = "";
  let newStayOpen = false;
  const show = () => {
    warning.hidden = !stayOpen || below.checked;
    fill(warning, `${stayOpen} To give them this ACL too, tick the box below.`);
    // A znode with a value and no children is hardly ever a parent.
    later.hidden = !newStayOpen || !(below.checked || znode.stat.num_children || znode.size <= 0);
  };
  const count = async () => {
    const acl = entries.map(({ scheme, id, may }) => ({ scheme, id, may }));
    // An unfinished ACL may be refused. Save reports that.
    const found = await apiPost("preview/acl", { path: znode.path, acl }).catch(() => ({ stay_open: 0 }));
    stayOpen = found.stay_open ? `${counted(found.stay_open, "znode")} below ${found.stay_open > 1 ? "stay" : "stays"} open to everybody.` : "";
    newStayOpen = Boolean(found.new_stay_open);
    show();
  };
  // One count runs at a time, and at most one waits, because a large subtree takes a while.
  let counting = Promise.resolve();
  let isWaiting = false;
  const recount = () => {
    if (isWaiting) return;
    isWaiting = true;
    counting = counting.then(() => ((isWaiting = false), count()));
  };
  for (const kind of ["input", "change"]) editor.addEventListener(kind, recount);
  below.addEventListener("change", show);
  recount();
  dialog({
    title: `Edit the ACL of ${znode.path}`,
    isWide: true,
    body: [conflict.element, warning, h("label", { class: "check" }, below, "Apply to all znodes below too, after a preview"), later],
    act: async () => {
      if (!below.checked) {
        await counting;
        const isSaved = await saveAlone();
        if (isSaved && stayOpen) note(stayOpen); // The user may have been quicker than the count.
        return isSaved;
      }
      // The preview shows the ACLs that are replaced, and is renewed if they change. So it needs no version.
      const order = { path: znode.path, acl: entries, with_subtree: true };
      const title = `Change the ACL of ${znode.path} and all below it?`;
      await counting;
      const hint = `Znodes that are created before you confirm get the new ACL too. ${newStayOpen ? NEW_STAY_OPEN : ""}`;
      return review({ title, hint, ...requests("acl", order), does: () => "Change the ACLs", did, showResult: rerender });
    },
  });
}

/** @param {number} count */
const did = (count) => `Changed the ACL of ${counted(count, "znode")}`;

/** Save, or return the znode as another writer has left it. @param {import("./writes.js").Znode} znode @param {Entry[]} acl */
async function save(znode, acl) {
  try {
    await apiPost("acl", { path: znode.path, acl, ...seen(znode), version: znode.stat.acl_version });
  } catch (error) {
    if (/** @type {any} */ (error).kind !== "BadVersion") throw error;
    return apiGet("znode", { path: znode.path });
  }
  note(did(1));
  rerender();
}
