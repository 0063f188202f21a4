/** Delete, Copy, Move, Import and Undo. Each ends in the preview. */
import { about } from "./about.js";
import { apiGet, apiPost, upload } from "./api.js";
import { dialog, field } from "./dialog.js";
import { counted, parentOf, size } from "./display.js";
import { h } from "./dom.js";
import { review } from "./preview.js";
import { go, here, rerender } from "./router.js";
import { requests } from "./writes.js";

/** @typedef {import("./writes.js").Znode} Znode */

/** @param {Znode} znode */
export function remove(znode) {
  return review({
    title: `Delete ${znode.path}?`,
    // The preview says what is deleted. A version would only stop a znode that keeps changing from being deleted.
    ...requests("delete", { path: znode.path }),
    does: (count) => (count > 1 ? `Delete ${counted(count, "znode")}` : "Delete"),
    did: (count) => `Deleted ${counted(count, "znode")}`,
    showResult: () => go({ view: "tree", path: parentOf(znode.path) }),
    hint: `While the history keeps it, ${about.is_super ? "you" : "a super user"} can bring it back under Deleted.`,
    isDangerous: true,
  });
}

/** @param {Znode} znode @param {boolean} moves */
export function copy(znode, moves) {
  const verb = moves ? "Move" : "Copy";
  const target = h("input", { name: "target", value: `${znode.path}${moves ? "" : "-copy"}`, autofocus: true });
  const ephemerals = moves ? "Ephemeral znodes cannot be moved." : "Ephemeral znodes are left out.";
  dialog({
    title: `${verb} ${znode.path}`,
    does: "Preview",
    body: [field("To", target, `This includes everything below the znode, with data and ACLs. Missing parents are created. ${ephemerals}`)],
    act: () =>
      review({
        title: `${verb} ${znode.path} to ${target.value}?`,
        ...requests("copy", { path: znode.path, target: target.value, moves }),
        does: () => verb,
        did: (count) => `${moves ? "Moved" : "Copied"} ${counted(count, "znode")}`,
        showResult: () => go({ view: "tree", path: target.value }),
      }),
  });
}

/** @param {string} path */
export function importFile(path) {
  const file = h("input", { type: "file", accept: ".jsonl,.json,application/json", required: true });
  const target = h("input", { name: "target", value: path === "/" ? "" : path, required: true });
  const fileAcls = h("input", { type: "checkbox" });
  const most = size(about.import_bytes_max);
  dialog({
    title: "Import znodes",
    does: "Preview",
    body: [
      field("File", file, `JSON lines of up to ${most}, from Export or from "zkstore export --format jsonl"`),
      field("Import to", target, "The file's top znode gets this path. Existing znodes get the file's data and keep their ACLs. Nothing is deleted."),
      h("label", { class: "check" }, fileAcls, "Use the file's ACLs, also for existing znodes"),
    ],
    act: async () => {
      const [chosen] = file.files;
      if (chosen.size > about.import_bytes_max) throw new Error(`This file has ${size(chosen.size)}, but the limit is ${most}. Export smaller subtrees, or use "zkstore backup" and "zkstore restore --to".`);
      const query = { path: target.value, file_acls: String(fileAcls.checked) };
      return review({
        title: `Import to ${query.path}?`,
        plan: (answers) => upload("preview/import", { ...query, ...answers }, chosen),
        write: (mark, answers) => upload("import", { ...query, ...answers, mark }, chosen),
        does: () => "Import",
        did: (count) => `Imported with ${counted(count, "write")}`,
        // The server reports nothing if the shown znode's data is unchanged.
        showResult: () => (query.path === here().path ? rerender() : go({ view: "tree", path: query.path })),
      });
    },
  });
}

/** @param {string} title @param {{what: string, path?: string, at: string, until?: string}} which */
export function undo(title, which) {
  const isInPast = here().view === "tree" && which.what === "since";
  return review({
    title,
    plan: (answers) => (Object.keys(answers).length ? apiPost("preview/take-back", { ...which, ...answers }) : apiGet("plan", which)),
    write: (mark, answers) => apiPost("take-back", { ...which, ...answers, mark }),
    does: (count) => `Make ${counted(count, "write")}`,
    did: (count) => `${isInPast || which.what === "gone" ? "Brought back" : "Undone"} with ${counted(count, "write")}`,
    showResult: () => (isInPast ? go({ at: "" }) : rerender()),
  });
}
