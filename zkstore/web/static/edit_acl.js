/** The editor for ACLs. */
import { apiGet, apiPost } from "./api.js";
import { Conflict } from "./conflict.js";
import { choice, confirmDialog, dialog, note } from "./dialog.js";
import { aclDifference } from "./diff.js";
import { counted } from "./display.js";
import { button, fill, h } from "./dom.js";
import { review } from "./preview.js";
import { roleChoice } from "./roles.js";
import { rerender } from "./router.js";
import { aclLines, holderOf, requests, RIGHTS, seen } from "./writes.js";

/** @typedef {import("./writes.js").Entry} Entry */

const SCHEMES = { world: "world", role: "role", auth: "auth", digest: "digest", sasl: "sasl", ip: "ip", x509: "x509", super: "super" };

/** @param {import("./writes.js").Znode} znode */
export function editAcl(znode) {
  const entries = structuredClone(znode.acl);
  const below = h("input", { type: "checkbox" });
  const warning = h("p", { class: "alarm", role: "status", hidden: true });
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
  const show = () => {
    warning.hidden = !stayOpen || below.checked;
    fill(warning, `${stayOpen} To close the subtree, tick the box below.`);
  };
  const count = async () => {
    const acl = entries.map(({ scheme, id, may }) => ({ scheme, id, may }));
    // An unfinished ACL may be refused. Save reports that.
    const found = await apiPost("preview/acl", { path: znode.path, acl }).catch(() => ({ stay_open: 0 }));
    stayOpen = found.stay_open ? `${counted(found.stay_open, "znode")} below ${found.stay_open > 1 ? "stay" : "stays"} open to everybody.` : "";
    show();
  };
  // One count runs at a time, and at most one waits, because a large subtree takes a while.
  let counting = Promise.resolve();
  let isWaiting = false;
  const recount = () => {
    if (isWaiting || !znode.stat.num_children) return;
    isWaiting = true;
    counting = counting.then(() => ((isWaiting = false), count()));
  };
  for (const kind of ["input", "change"]) editor.addEventListener(kind, recount);
  below.addEventListener("change", show);
  recount();
  dialog({
    title: `Edit the ACL of ${znode.path}`,
    isWide: true,
    body: [conflict.element, warning, h("label", { class: "check" }, below, "Apply to all znodes below too, after a preview")],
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
      const hint = "Znodes that are created before you confirm get the new ACL too.";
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

/** Return the controls for an ACL. They change `entries` in place. @param {Entry[]} entries @returns {HTMLElement} */
export function aclEditor(entries) {
  const list = h("div", { class: "acl-edit" });
  const hint = "For digest, enter a user and a password (only a hash is stored), or user:hash. For auth, leave the field empty: it means your own login.";
  const add = button({ icon: "add", text: "Add an entry", onclick: () => change(() => entries.push({ scheme: "world", id: "anyone", may: ["read"] })) });
  const draw = () => {
    const rows = entries.map((entry, index) => entryShown(entry, () => change(() => entries.splice(index, 1))));
    fill(list, rows, add, h("small", {}, hint));
  };
  const change = (/** @type {() => any} */ edit) => {
    edit();
    draw();
    add.focus(); // the focused button was just replaced
    list.dispatchEvent(new Event("input", { bubbles: true }));
  };
  draw();
  return list;
}

/** @param {Entry} entry @param {() => void} remove */
function entryShown(entry, remove) {
  const scheme = choice(SCHEMES, entry.scheme, "scheme");
  const first = { scheme: entry.scheme, id: entry.id };
  const who = h("input", { "aria-label": "Who", value: entry.id, oninput: () => (entry.id = withoutOldHash(who.value, first)) });
  const password = h("input", {
    type: "password",
    "aria-label": "New password",
    placeholder: "New password",
    autocomplete: "new-password",
    value: entry.password,
    hidden: entry.scheme !== "digest",
    oninput: () => (entry.password = password.value),
  });
  const role = roleChoice(entry);
  const holder = h("span", { class: "holder" });
  const showHolder = () => {
    if (entry.scheme !== "role") return fill(holder, who);
    fill(holder, role.select);
    role.load();
  };
  showHolder();
  scheme.addEventListener("change", () => {
    entry.scheme = scheme.value;
    // An id means nothing in another scheme: "anyone" would become the name of a user.
    entry.id = who.value = entry.scheme === first.scheme ? first.id : entry.scheme === "world" ? "anyone" : "";
    entry.password = password.value = "";
    password.hidden = entry.scheme !== "digest";
    showHolder();
  });
  const rights = RIGHTS.map((right) => {
    const box = h("input", { type: "checkbox", checked: entry.may.includes(right), onchange: () => toggle(entry, right) });
    return h("label", { class: "check" }, box, right);
  });
  return h("fieldset", {}, scheme, holder, password, rights, button({ icon: "close", label: "Remove this entry", onclick: remove }));
}

/**
 * Drop the hash of a renamed digest user, so that the server asks for a password. The hash fits only the old name.
 * @param {string} id @param {{scheme: string, id: string}} first the entry before it was edited
 */
function withoutOldHash(id, first) {
  const [user, hash] = id.split(":");
  return first.scheme === "digest" && id !== first.id && hash === first.id.split(":")[1] ? user : id;
}

/** @param {Entry} entry @param {string} right */
function toggle(entry, right) {
  entry.may = entry.may.includes(right) ? entry.may.filter((each) => each !== right) : [...entry.may, right];
}
