/** The dialog for a new znode. */
import { apiPost, base64 } from "./api.js";
import { choice, dialog, field, note } from "./dialog.js";
import { join, parentOf } from "./display.js";
import { h } from "./dom.js";
import { hold } from "./live.js";
import { newAcl } from "./new_acl.js";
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
  const access = newAcl(parent.path);
  const path = () => (name.value.startsWith("/") ? name.value : join(parent.path, name.value));
  // A path that is half typed may be invalid. Create looks again, and reports any error.
  name.addEventListener("input", () => access.follow(parentOf(path())).catch(() => {}));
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
      const wanted = path();
      const acl = await access.read(parentOf(wanted));
      const made = await apiPost("create", {
        path: wanted,
        data: base64(new TextEncoder().encode(area.value)),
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
