import { about } from "./about.js";
import { apiGet, apiPost, base64, bytes, upload } from "./api.js";
import { attempt, choice, confirmDialog, dialog, field, note } from "./dialog.js";
import { difference, withOriginalLineEnds } from "./diff.js";
import { counted, join, nameOf, number, parentOf, size } from "./display.js";
import { button, fill, h } from "./dom.js";
import { comparable, hasByteOrderMark, oneLine, pretty, recognise, syntaxError, text } from "./formats.js";
import { hold } from "./live.js";
import { go, here, rerender } from "./router.js";

/** @typedef {{path: string, data: string, size: number, is_whole: boolean, kind: string, ttl_ms?: number, session?: string, watched_by?: {count: number, first: string},
 *   zxid: string, stat: any, acl: Entry[], may: string[]}} Znode */
/** @typedef {{scheme: string, id: string, may: string[]}} Entry */

const ENCODER = new TextEncoder();
export const RIGHTS = ["read", "write", "create", "delete", "admin"];

/** The server reports a change within this time after responding to the write. */
const ECHO_MS = 2000;
const own = { inFlight: 0, doneAt: -Infinity };

/**
 * Return whether a reported change is probably this tab's own write, which already has a notification. The server
 * repeats the change until the tab has read the znode again, however long that takes.
 * @param {number} readAt when the displayed znode was requested
 */
export const isEcho = (readAt) => own.inFlight > 0 || readAt < own.doneAt || performance.now() - own.doneAt < ECHO_MS;

/** Await a write that may change the displayed znode's data, and track it for `isEcho`. @param {Promise<any>} write */
async function ownWrite(write) {
  own.inFlight++;
  try {
    const done = await write;
    own.doneAt = performance.now();
    return done;
  } finally {
    own.inFlight--;
  }
}

/** Return the fields by which the server checks that a znode is unchanged since the user read it. @param {Znode} znode */
const seen = ({ stat }) => ({ version: stat.version, czxid: stat.czxid });

/** Edit a znode's data: show an editor, then a diff, then save if the version still matches. @param {Znode} znode */
export function edit(znode) {
  const data = bytes(znode.data);
  const before = text(data);
  if (before === null || !znode.is_whole) return replaceByFile(znode);
  const mark = hasByteOrderMark(data) ? "\ufeff" : ""; // the mark is not part of the editable text
  const format = recognise(data);
  const isUnfolded = format === "json" && !/[\r\n]/.test(before.trim()) && pretty(before).includes("\n");
  const shown = isUnfolded ? pretty(before) : before;
  const area = h("textarea", { class: "code", "aria-label": "Data", rows: 16, spellcheck: "false", value: shown });
  const folds = h("input", { type: "checkbox", checked: isUnfolded });
  const hint = h("small", { class: "wrong" });
  const warning = () => {
    const wrong = syntaxError(format, area.value);
    return wrong && `This is no longer valid ${format.toUpperCase()}: ${wrong}`;
  };
  area.addEventListener("input", () => fill(hint, warning() || null));
  dialog({
    title: `Edit ${znode.path}`,
    does: "Show the difference",
    isWide: true,
    body: [area, hint, isUnfolded ? h("label", { class: "check" }, folds, "Save the JSON on one line, as it is stored now") : null],
    act: async () => {
      const wrong = warning();
      const isFolded = folds.checked && !wrong;
      const after = isFolded ? oneLine(area.value, before) : withOriginalLineEnds(before, area.value);
      if (after === before || (isFolded && area.value === shown)) throw new Error("You have not changed anything yet.");
      return confirmDialog({
        title: `Save ${znode.path}?`,
        does: wrong ? "Save anyway" : "Save",
        isDangerous: Boolean(wrong),
        isWide: true,
        body: [wrong ? h("p", { class: "alarm" }, wrong) : null, folds.checked ? difference(shown, area.value) : difference(before, after)],
        act: () => save(znode, ENCODER.encode(mark + after)),
      });
    },
  });
}

/** @param {Znode} znode @param {Uint8Array<ArrayBuffer>} data @returns {Promise<boolean>} whether it was saved */
async function save(znode, data) {
  try {
    await ownWrite(apiPost("set", { path: znode.path, data: base64(data), ...seen(znode) }));
    note(`Saved ${znode.path}`);
    return true;
  } catch (error) {
    if (/** @type {any} */ (error).status !== 409) throw error;
    const now = await apiGet("znode", { path: znode.path });
    const theirs = bytes(now.data);
    return confirmDialog({
      title: "Somebody else has changed this znode",
      does: "Overwrite their change",
      isDangerous: true,
      isWide: true,
      body: [
        h("p", {}, `${znode.path} has changed since you opened it. This is their change:`),
        difference(...(await comparable(bytes(znode.data), theirs))),
        h("p", {}, "If you save, you change their version like this:"),
        difference(...(await comparable(theirs, data))),
      ],
      act: () => save(now, data),
    });
  }
}

/** @param {Znode} znode */
function replaceByFile(znode) {
  const file = h("input", { type: "file", required: true });
  dialog({
    title: `Replace the data of ${znode.path}`,
    body: [h("p", {}, "This data is binary or too long to edit here. Choose a file to replace it with."), field("File", file)],
    act: async () => {
      return save(znode, new Uint8Array(await file.files[0].arrayBuffer()));
    },
  });
}

/** @param {string} parent */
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
  ttlField.hidden = true;
  mode.addEventListener("change", () => {
    ttlField.hidden = ttl.disabled = mode.value !== "ttl"; // a hidden invalid field would block the form
    sequential.disabled = mode.value === "container";
  });
  dialog({
    title: `Create a znode in ${parent}`,
    does: "Create",
    body: [
      field("Name", name, "A name, a relative path such as a/b, or a full path"),
      field("Kind", mode),
      ttlField,
      h("label", { class: "check" }, sequential, "Sequential: add a rising number to the name"),
      field("Data", area),
    ],
    act: async () => {
      const made = await apiPost("create", {
        path: name.value.startsWith("/") ? name.value : join(parent, name.value),
        data: base64(ENCODER.encode(area.value)),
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

/** @param {Znode} znode */
export async function remove(znode) {
  const { count } = await apiPost("count", { path: znode.path });
  const below = count > 1 ? ` and the ${counted(count - 1, "znode")} below it` : "";
  dialog({
    title: `Delete ${nameOf(znode.path)}?`,
    does: count > 1 ? `Delete ${counted(count, "znode")}` : "Delete",
    isDangerous: true,
    body: [
      h("p", {}, "This deletes ", h("code", {}, znode.path), `${below}.`),
      h("p", { class: "quiet" }, `While the history keeps it, ${about.is_super ? "you" : "a super user"} can bring it back under Deleted.`),
    ],
    act: async () => {
      await apiPost("delete", { path: znode.path, ...seen(znode), count });
      note(`Deleted ${znode.path}`);
      go({ view: "tree", path: parentOf(znode.path) });
    },
  });
}

/** @param {Znode} znode @param {boolean} moves */
export function copy(znode, moves) {
  const target = h("input", { name: "target", value: `${znode.path}${moves ? "" : "-copy"}`, autofocus: true });
  dialog({
    title: `${moves ? "Move" : "Copy"} ${znode.path}`,
    does: moves ? "Move" : "Copy",
    body: [
      field("To", target),
      h("p", { class: "quiet" }, `This ${moves ? "moves" : "copies"} the znode and everything below it, with data and ACLs. Ephemeral znodes are left out.`),
    ],
    act: async () => {
      const done = await apiPost("copy", { path: znode.path, target: target.value, moves });
      note(`${moves ? "Moved" : "Copied"} ${counted(done.count, "znode")}`);
      for (const warning of done.warnings ?? []) note(warning, true);
      go({ view: "tree", path: done.path });
    },
  });
}

/** @param {string} path */
export function importFile(path) {
  const file = h("input", { type: "file", accept: ".jsonl,.json,application/json", required: true });
  const target = h("input", { name: "target", value: path });
  const most = size(about.import_bytes_max);
  dialog({
    title: "Import znodes",
    does: "Import",
    body: [
      field("File", file, `JSON lines of up to ${most}, from Export or from "zkstore export --format jsonl"`),
      field("Import to", target, "The file's top znode gets this path. Existing znodes get the file's data; nothing is deleted."),
    ],
    act: async () => {
      const [chosen] = file.files;
      if (chosen.size > about.import_bytes_max) throw new Error(`This file has ${size(chosen.size)}, but the limit is ${most}. Export smaller subtrees, or use "zkstore backup" and "zkstore restore --to".`);
      const done = await ownWrite(upload("import", { path: target.value }, chosen));
      note(`Imported with ${counted(done.count, "write")}`);
      for (const warning of done.warnings ?? []) note(warning, true);
      if (target.value === here().path) rerender(); // The server reports nothing if this znode's data is unchanged.
      else go({ view: "tree", path: target.value });
    },
  });
}

/** @param {Znode} znode */
export function editAcl(znode) {
  /** @type {Entry[]} */
  const entries = structuredClone(znode.acl);
  const list = h("div", { class: "acl-edit" });
  const below = h("input", { type: "checkbox" });
  const draw = () =>
    fill(
      list,
      entries.map((entry, index) =>
        h(
          "fieldset",
          {},
          choice({ world: "world", auth: "auth", digest: "digest", sasl: "sasl", ip: "ip", x509: "x509", super: "super" }, entry.scheme, "scheme"),
          h("input", { "aria-label": "Who", value: entry.id, oninput: (/** @type {any} */ event) => (entry.id = event.target.value) }),
          RIGHTS.map((right) =>
            h(
              "label",
              { class: "check" },
              h("input", { type: "checkbox", checked: entry.may.includes(right), onchange: () => toggle(entry, right) }),
              right,
            ),
          ),
          button({ icon: "close", label: "Remove this entry", onclick: () => (entries.splice(index, 1), redraw()) }),
        ),
      ),
      button({ icon: "add", text: "Add an entry", onclick: () => (entries.push({ scheme: "world", id: "anyone", may: ["read"] }), redraw()) }),
    );
  const redraw = () => {
    draw();
    list.lastElementChild.focus(); // the focused button was just replaced
    list.dispatchEvent(new Event("input", { bubbles: true }));
  };
  list.addEventListener("change", (/** @type {any} */ event) => {
    const at = [...list.querySelectorAll("fieldset")].indexOf(event.target.closest("fieldset"));
    if (event.target.name === "scheme") entries[at].scheme = event.target.value;
  });
  draw();
  dialog({
    title: `Edit the ACL of ${znode.path}`,
    isWide: true,
    body: [
      list,
      h("label", { class: "check" }, below, "Apply to all znodes below too"),
      h("p", { class: "quiet" }, "For digest, enter user:password (only a hash is stored), or user:hash as ", h("code", {}, "getAcl"), " shows it. For auth, leave the field empty: it means the user that you are logged in as."),
    ],
    act: async () => {
      const done = await apiPost("acl", { path: znode.path, acl: entries, ...seen(znode), version: znode.stat.acl_version, with_subtree: below.checked });
      note(`Changed the ACL of ${counted(done.count, "znode")}`);
    },
  });
}

/** @param {Entry} entry @param {string} right */
function toggle(entry, right) {
  entry.may = entry.may.includes(right) ? entry.may.filter((each) => each !== right) : [...entry.may, right];
}

const AT_ONCE = "These writes are made all at once. If somebody changes one of the znodes first, nothing is written.";
const ONE_BY_ONE =
  "These writes take several steps, because they are large or change ACLs. If somebody changes one of the znodes meanwhile, the undo stops there.";

/**
 * Preview an undo, and apply it if the user confirms.
 * @param {string} title @param {{what: string, path?: string, at: string}} which
 */
export async function undo(title, which) {
  const plan = await apiGet("plan", which);
  const left = plan.count - plan.steps.length;
  const steps = await Promise.all(plan.steps.map(stepShown));
  dialog({
    title,
    does: plan.count ? `Make ${counted(plan.count, "write")}` : "Close",
    isWide: true,
    body: [
      h("p", {}, !plan.count ? "There is nothing to undo: everything is as it was." : plan.is_at_once ? AT_ONCE : ONE_BY_ONE),
      h("div", { class: "steps" }, steps),
      left > 0 ? h("p", { class: "quiet" }, `and ${counted(left, "more write", "more writes")}`) : null,
      plan.ephemerals ? h("p", { class: "quiet" }, `This leaves out ${counted(plan.ephemerals, "ephemeral znode")}, because ephemerals belong to their sessions.`) : null,
      about.may_write ? null : h("p", { class: "quiet" }, about.is_live ? "This is only a preview. Log in to make these writes." : "This is only a preview: you are looking at files, not at a running server."),
    ],
    act: about.may_write && plan.count ? () => carryOut(which, plan.mark) : undefined,
  });
}

/** @param {{what: string, path?: string, at: string}} which @param {string} mark the fingerprint of the reviewed plan */
async function carryOut(which, mark) {
  const done = await ownWrite(apiPost("take-back", { ...which, mark }));
  note(`Undone with ${counted(done.count, "write")}`);
  for (const warning of done.warnings ?? []) note(warning, true);
  rerender();
}

/** @param {any} step */
async function stepShown(step) {
  const names = /** @type {Record<string, string>} */ ({ create: "Bring back", set: "Set", delete: "Delete", setAcl: "Change the ACL of", advance: "Advance the sequential names below" });
  const [was, to] = await comparable(bytes(step.was.data), bytes(step.to.data));
  const isWhole = step.was.is_whole && step.to.is_whole;
  return h(
    "details",
    { open: step.do === "set" },
    h("summary", {}, names[step.do] ?? step.do, " ", h("code", {}, step.path)),
    step.acl ? h("p", {}, step.acl.map((/** @type {Entry} */ entry) => `${entry.scheme}:${entry.id} ${entry.may.join(", ")}`).join("; ")) : difference(was, to),
    isWhole ? null : h("p", { class: "quiet" }, `Only a part of the data is shown, from byte ${number(step.skipped)} on.`),
  );
}

/** Wrap an action as a click handler that ignores further clicks until it has finished. @param {() => any} act */
export function doing(act) {
  let isRunning = false;
  return async () => {
    if (isRunning) return;
    isRunning = true;
    await attempt(async () => act());
    isRunning = false;
  };
}
