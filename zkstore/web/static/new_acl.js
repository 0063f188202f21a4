/** The choice of a new znode's ACL. The server tells the default for the parent, which changes while the user types a path. */
import { aclEditor } from "./acl_editor.js";
import { apiPost } from "./api.js";
import { choice, field } from "./dialog.js";
import { fill, h } from "./dom.js";
import { RIGHTS } from "./writes.js";

/** @typedef {import("./writes.js").Entry} Entry */

/**
 * Return the controls, and the functions that update and read them.
 * @param {string} selected the parent at first @param {Entry[]} [own] an ACL to preselect, unless it is more open than the parent's
 */
export function newAcl(selected, own) {
  const parents = h("p", { class: "box", hidden: true });
  const choiceBox = h("div", {});
  const warning = h("p", { class: "alarm", hidden: true });
  const editor = h("div", { hidden: true });
  /** @type {{parent: string, acl: Entry[], needs_acl: string, is_protected: boolean}} */
  let usual = { parent: selected, acl: [], needs_acl: "", is_protected: false };
  /** @type {Entry[]} */
  let entries = own ?? [];
  let typedPath = selected;
  let isEdited = Boolean(own);
  let select = choice({}, own ? "own" : "parent", "ACL");
  if (own) fill(editor, aclEditor(entries));

  const update = () => {
    editor.hidden = select.value !== "own";
    warning.hidden = !(select.value === "open" ? usual.is_protected : usual.needs_acl);
    const opened = `${usual.parent} is protected, but everybody will be able to read and change this znode.`;
    fill(warning, select.value === "open" ? opened : `This znode needs an ACL of its own, because ${usual.needs_acl}.`);
  };
  const draw = () => {
    const choices = { ...(!usual.needs_acl && { parent: `the same as ${usual.parent}` }), open: "open to everybody", own: "another ACL …" };
    // Keep an ACL that the user has entered or asked for. Any other choice was made for another parent.
    const keepsOwn = isEdited && select.value === "own";
    select = choice(choices, keepsOwn || usual.needs_acl ? "own" : "parent", "ACL");
    select.addEventListener("change", () => ((isEdited = true), update()));
    fill(choiceBox, field("ACL", select, usual.is_protected || !usual.acl.length ? "" : `Everybody may read and change ${usual.parent}.`));
    if (!keepsOwn) fill(editor, aclEditor((entries = structuredClone(usual.acl))));
    update();
  };

  /** Offer the ACLs for a child of `path`. @param {string} path */
  const ask = async (path) => {
    typedPath = path;
    const found = await apiPost("preview/create", { path, acl: own });
    if (path !== typedPath) return;
    parents.hidden = found.parent === path;
    fill(parents, `${path} does not exist. The missing parents below ${found.parent} are created too, empty and with the same ACL.`);
    if (JSON.stringify(found) === JSON.stringify(usual)) return;
    usual = found;
    if (entries === own && found.is_more_open) isEdited = false; // the parent may have been closed since
    draw();
  };
  /** Return the chosen ACL for a child of `path`, or undefined for the server's default. @param {string} path */
  const read = async (path) => {
    await ask(path);
    if (select.value !== "own") return select.value === "open" ? [{ scheme: "world", id: "anyone", may: [...RIGHTS] }] : undefined;
    if (!entries.length) throw new Error("An ACL needs at least one entry.");
    return entries;
  };

  editor.addEventListener("input", () => (isEdited = true));
  ask(selected).catch(() => {}); // Create asks again, and reports any error.
  return { controls: [parents, choiceBox, warning, editor], follow: async (/** @type {string} */ path) => (path === typedPath ? undefined : ask(path)), read };
}
