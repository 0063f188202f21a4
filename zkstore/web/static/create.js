/** The dialog for a new znode. */
import { about } from "./about.js";
import { apiPost, base64 } from "./api.js";
import { choice, dialog, field, note } from "./dialog.js";
import { join } from "./display.js";
import { h } from "./dom.js";
import { aclEditor } from "./edit_acl.js";
import { hold } from "./live.js";
import { go } from "./router.js";

/** @typedef {import("./writes.js").Znode} Znode */

/** @param {Znode} parent */
export function create(parent) {
  const modes = {
    persistent: "persistent: stays until it is deleted",
    ephemeral: "ephemeral: is deleted after you close this page",
    container: "container: is deleted after its last child",
    ttl: "TTL: expires when unchanged and without children",
  };
  const name = h("input", { name: "name", autofocus: true, required: true });
  const mode = choice(modes, "persistent", "mode");
  const ttl = h("input", { name: "ttl", type: "number", min: "1", value: "3600", required: true, disabled: true });
  const ttlField = field("TTL in seconds", ttl);
  const sequential = h("input", { type: "checkbox", name: "sequential" });
  const area = h("textarea", { class: "code", rows: 6, "aria-label": "Data", spellcheck: "false" });
  const access = accessChoice(parent);
  ttlField.hidden = true;
  mode.addEventListener("change", () => {
    ttlField.hidden = ttl.disabled = mode.value !== "ttl"; // a hidden invalid field would block the form
    sequential.disabled = mode.value === "container";
  });
  dialog({
    title: `Create a znode in ${parent.path}`,
    does: "Create",
    body: [
      field("Name", name, "A name, or a path whose parent exists"),
      field("Kind", mode),
      ttlField,
      h("label", { class: "check" }, sequential, "Sequential: add a rising number to the name"),
      field("Data", area),
      ...access.controls,
    ],
    act: async () => {
      const made = await apiPost("create", {
        path: name.value.startsWith("/") ? name.value : join(parent.path, name.value),
        data: base64(new TextEncoder().encode(area.value)),
        acl: access.read(),
        mode: mode.value,
        ttl_ms: Math.round(Number(ttl.value) * 1000),
        sequential: sequential.checked && !sequential.disabled,
      });
      if (mode.value === "ephemeral") hold();
      note(`Created ${made.path}`);
      go({ view: "tree", path: made.path });
    },
  });
}

/** Return the controls for the new znode's ACL, and a function that reads them. @param {Znode} parent */
function accessChoice(parent) {
  const entries = structuredClone(parent.acl);
  const isClosed = !entries.some((entry) => entry.scheme === "world" && entry.may.includes("read"));
  const wouldExpose = isClosed && !about.inherits_acl;
  const seesDigests = parent.may.includes("admin") || !entries.some((entry) => entry.scheme === "digest");
  const choices = {
    usual: about.inherits_acl ? "inherited from its parent" : "open to everybody",
    ...(seesDigests && !about.inherits_acl && { parent: `the same as ${parent.path}` }),
    own: "another ACL …",
  };
  // The ACL of the root names the administrators, and would lock the programs out.
  const select = choice(choices, wouldExpose && seesDigests && parent.path !== "/" ? "parent" : "usual", "ACL");
  const editor = h("div", {}, aclEditor(entries));
  const warning = h("p", { class: "alarm" }, `${parent.path} is closed, but everybody will be able to read and change this znode.`);
  const update = () => {
    editor.hidden = select.value !== "own";
    warning.hidden = !wouldExpose || select.value !== "usual";
  };
  select.addEventListener("change", update);
  update();
  const read = () => {
    if (select.value !== "own") return select.value === "parent" ? parent.acl : undefined;
    if (!entries.length) throw new Error("An ACL needs at least one entry.");
    return entries;
  };
  return { controls: [field("ACL", select), warning, editor], read };
}
