/** The choice of a new znode's ACL. It follows the znode's parent, which changes while the user types a path. */
import { about } from "./about.js";
import { apiGet } from "./api.js";
import { choice, field } from "./dialog.js";
import { parentOf } from "./display.js";
import { fill, h } from "./dom.js";
import { aclEditor } from "./edit_acl.js";
import { RIGHTS } from "./writes.js";

/** @typedef {Pick<import("./writes.js").Znode, "path" | "acl" | "may">} Parent its `acl` is empty if the user may not read it */

/** Return the controls, and the functions that update and read them. @param {Parent} selected */
export function newAcl(selected) {
  const choiceBox = h("div", {});
  const warning = h("p", { class: "alarm" });
  const editor = h("div", {});
  let parent = selected;
  let typedPath = selected.path;
  let entries = structuredClone(selected.acl);
  let isEdited = false;
  let select = choice({}, "usual", "ACL");

  const update = () => {
    editor.hidden = select.value !== "own";
    warning.hidden = !wouldExpose(parent) || select.value !== "usual";
  };
  const draw = () => {
    const choices = {
      usual: about.inherits_acl ? "inherited from its parent" : "open to everybody",
      ...(canCopyAcl(parent) && !about.inherits_acl && { parent: `the same as ${parent.path}` }),
      own: "another ACL …",
    };
    // Keep an ACL that the user has entered or asked for. Any other choice was made for another parent.
    const keepsOwn = isEdited && select.value === "own";
    select = choice(choices, keepsOwn ? "own" : safeChoice(parent), "ACL");
    select.addEventListener("change", () => ((isEdited = true), update()));
    fill(choiceBox, field("ACL", select));
    fill(warning, `${parent.path} is closed, but everybody will be able to read and change this znode.`);
    if (!keepsOwn) {
      entries = canCopyAcl(parent) ? structuredClone(parent.acl) : [{ scheme: "auth", id: "", may: [...RIGHTS] }];
      fill(editor, aclEditor(entries));
    }
    update();
  };
  const take = (/** @type {Parent} */ found) => {
    const hasChanged = found.path !== parent.path || JSON.stringify(found.acl) !== JSON.stringify(parent.acl);
    parent = found;
    if (hasChanged) draw();
  };

  /** Offer the ACLs for a child of `path`. @param {string} path */
  const follow = async (path) => {
    if (path === typedPath) return;
    typedPath = path;
    const found = await nearestExisting(path);
    if (path === typedPath) take(found);
  };
  /** Return the chosen ACL for a child of `path`, which may have been closed meanwhile. @param {string} path */
  const read = async (path) => {
    take(await nearestExisting(path));
    if (select.value !== "own") return select.value === "parent" ? parent.acl : undefined;
    if (!entries.length) throw new Error("An ACL needs at least one entry.");
    return entries;
  };

  editor.addEventListener("input", () => (isEdited = true));
  draw();
  return { controls: [choiceBox, warning, editor], follow, read };
}

/** @param {string} path @returns {Promise<Parent>} */
async function nearestExisting(path) {
  try {
    return await apiGet("znode", { path });
  } catch (error) {
    const { status } = /** @type {import("./api.js").ApiError} */ (error);
    if (status === 403) return { path, acl: [], may: [] };
    if (status !== 404 || path === "/") throw error;
    return nearestExisting(parentOf(path));
  }
}

/** @param {Parent} parent */
function wouldExpose({ acl }) {
  return !about.inherits_acl && !acl.some((entry) => entry.scheme === "world" && entry.may.includes("read"));
}

/** Without the admin permission, a user sees no hashes. @param {Parent} parent */
function canCopyAcl({ acl, may }) {
  return acl.length > 0 && (may.includes("admin") || !acl.some((entry) => entry.scheme === "digest"));
}

/** @param {Parent} parent */
function safeChoice(parent) {
  // The ACL of the root names the administrators, and would lock the programs out.
  if (!wouldExpose(parent) || parent.path === "/") return "usual";
  return canCopyAcl(parent) ? "parent" : "own";
}
