/** The dialog for a new znode. */
import { apiPost, base64 } from "./api.js";
import { choice, confirmDialog, field, note } from "./dialog.js";
import { join, nameOf, parentOf, size } from "./display.js";
import { h } from "./dom.js";
import { hold } from "./live.js";
import { newAcl } from "./new_acl.js";
import { go } from "./router.js";

/** @typedef {import("./writes.js").Znode} Znode */

/** @param {Znode} parent */
export const create = (parent) => void ask(parent.path);

/** Offer to store an edit whose znode has been deleted. @param {Znode} znode @param {Uint8Array} data @returns {Promise<boolean>} whether it was stored */
export const createAgain = (znode, data) => ask(parentOf(znode.path), { znode, data });

/** @param {string} parent @param {{znode: Znode, data: Uint8Array}} [again] the deleted znode, whose kind and ACL are preselected, and the new data */
function ask(parent, again) {
  const old = again?.znode;
  const modes = {
    persistent: "persistent: stays until it is deleted",
    ephemeral: "ephemeral: is deleted after you close this page",
    container: "container: is deleted after its last child",
    ttl: "TTL: expires when unchanged and without children",
  };
  const name = h("input", { name: "name", autofocus: true, required: true, value: old && nameOf(old.path) });
  const mode = choice(modes, old?.kind ?? "persistent", "mode");
  const ttl = h("input", { name: "ttl", type: "number", min: "1", value: Math.ceil((old?.ttl_ms ?? 3600_000) / 1000), required: true });
  const ttlField = field("TTL in seconds", ttl);
  const sequential = h("input", { type: "checkbox", name: "sequential" });
  const area = h("textarea", { class: "code", rows: 6, "aria-label": "Data", spellcheck: "false" });
  const access = newAcl(parent, structuredClone(old?.acl));
  const path = () => (name.value.startsWith("/") ? name.value : join(parent, name.value));
  // A path that is half typed may be invalid. Create looks again, and reports any error.
  name.addEventListener("input", () => access.follow(parentOf(path())).catch(() => {}));
  const followMode = () => {
    ttlField.hidden = ttl.disabled = mode.value !== "ttl"; // a hidden invalid field would block the form
    sequential.disabled = mode.value === "container";
  };
  mode.addEventListener("change", followMode);
  followMode();
  return confirmDialog({
    title: old ? `Create ${old.path} again?` : `Create a znode in ${parent}`,
    does: "Create",
    body: [
      again ? h("p", { class: "alarm" }, `Somebody has deleted this znode, so nothing was saved. You can create it with your version (${size(again.data.length)}), or cancel and go on editing.`) : null,
      field("Name", name, "A name or a path"),
      field("Kind", mode),
      ttlField,
      h("label", { class: "check" }, sequential, "Sequential: add a rising number to the name"),
      again ? null : field("Data", area),
      ...access.controls,
    ],
    act: async () => {
      const wanted = path();
      const acl = await access.read(parentOf(wanted));
      const made = await apiPost("create", {
        path: wanted,
        data: base64(again?.data ?? new TextEncoder().encode(area.value)),
        acl,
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
