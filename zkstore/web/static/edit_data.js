/** The editor for a znode's data. */
import { apiGet, apiPost, base64, bytes, wholeData } from "./api.js";
import { Conflict } from "./conflict.js";
import { createAgain } from "./create.js";
import { confirmDialog, dialog, field, note } from "./dialog.js";
import { difference } from "./diff.js";
import { nameOf, size } from "./display.js";
import { fill, h } from "./dom.js";
import { hasByteOrderMark, oneLine, pretty, recognise, syntaxError, text } from "./formats.js";
import { isPushedFolder, LISTING, ownWrite, seen } from "./writes.js";

/** @typedef {import("./writes.js").Znode} Znode */
/** @typedef {Uint8Array<ArrayBuffer>} Data */

const LISTING_RISK = "If you change the listing, the folder can lose its label and its hosts, and later pushes their trial.";

/** @param {Znode} znode */
const listingWarning = (znode) => (isPushedFolder(znode) ? h("p", { class: "alarm" }, `${LISTING} ${LISTING_RISK} To change a file, open that file.`) : null);

/** @param {string} value */
const encoded = (value) => new TextEncoder().encode(value);

/** Return the text to edit, or null for binary data. JSON of one line gets a line for each value. @param {Data} data */
function editable(data) {
  const found = text(data);
  return found && recognise(data) === "json" && !/[\r\n]/.test(found.trim()) && pretty(found).includes("\n") ? pretty(found) : found;
}

/** An unsaved edit. It knows the version that it replaces, which after a conflict is the other writer's. */
class Draft {
  /** @param {Znode} znode @param {HTMLElement} control */
  constructor(znode, control) {
    this.znode = znode;
    this.stored = bytes(znode.data);
    this.conflict = new Conflict(control);
  }

  /**
   * Show the change, and save it if the user confirms.
   * @param {Data} data @param {HTMLElement} change @param {string} [warning] @returns {Promise<boolean>} whether it was saved
   */
  async review(data, change, warning) {
    const { count } = this.conflict;
    /** @type {(() => Promise<boolean>) | undefined} */
    let next;
    const isDone = await confirmDialog({
      title: `Save ${this.znode.path}?`,
      does: warning ? "Save anyway" : "Save",
      isDangerous: Boolean(warning),
      isWide: true,
      body: [warning ? h("p", { class: "alarm" }, warning) : null, count ? h("p", {}, "If you save, you change their version like this:") : null, change],
      act: async () => (next = await this.save(data)),
    });
    return next ? next() : isDone;
  }

  /** Save, or return the step that follows a conflict, for when the review has closed. @param {Data} data */
  async save(data) {
    const { path } = this.znode;
    try {
      await ownWrite(apiPost("set", { path, data: base64(data), ...seen(this.znode) }));
      return void note(`Saved ${path}`);
    } catch (error) {
      const { status } = /** @type {import("./api.js").ApiError} */ (error);
      if (status === 404) return () => createAgain(this.znode, data);
      if (status !== 409) throw error;
    }
    const now = await apiGet("znode", { path });
    const theirs = now.is_whole ? bytes(now.data) : await wholeData(path, "");
    if (base64(theirs) === base64(data)) return void note(`${path} has this data already`); // as after a save whose reply was lost
    const isKnown = this.znode.is_whole || this.conflict.count;
    const change = isKnown ? await difference(this.stored, theirs) : h("p", { class: "quiet" }, "The value is long; see its history.");
    return async () => {
      [this.znode, this.stored] = [now, theirs];
      const value = editable(theirs);
      const file = h("a", { href: URL.createObjectURL(new Blob([theirs], { type: "application/octet-stream" })), download: nameOf(path) }, `Save their ${size(theirs.length)} as a file`);
      const shown = value === null ? h("p", {}, "It is binary.") : h("textarea", { class: "code", "aria-label": "Their version", rows: 16, readonly: true, value });
      this.conflict.add(change, shown, file);
      return false;
    };
  }
}

/** Edit a znode's data: show an editor, then a diff, then save if the version still matches. @param {Znode} znode */
export function edit(znode) {
  const data = bytes(znode.data);
  const [before, shown] = [text(data), editable(data)];
  if (before === null || !znode.is_whole) return replaceByFile(znode);
  const mark = hasByteOrderMark(data) ? "\ufeff" : ""; // the mark is not part of the editable text
  const format = recognise(data);
  const isUnfolded = shown !== before;
  const area = h("textarea", { class: "code", "aria-label": "Data", rows: 16, spellcheck: "false", value: shown });
  const draft = new Draft(znode, area);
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
    body: [listingWarning(znode), draft.conflict.element, hint, isUnfolded ? h("label", { class: "check" }, folds, "Save the JSON on one line, as it is stored now") : null],
    act: async () => {
      const wrong = warning();
      const isFolded = folds.checked && !wrong;
      const [stored, unfolded] = [text(draft.stored), editable(draft.stored)];
      const after = isFolded ? oneLine(area.value, before) : await withOriginalLineEnds(stored ?? before, area.value);
      if (after === stored || (isFolded && area.value === unfolded)) throw new Error(draft.conflict.count ? "Your version is now the same as theirs." : "You have not changed anything yet.");
      const saved = encoded(mark + after);
      const change = folds.checked && unfolded !== stored ? difference(encoded(unfolded ?? ""), encoded(area.value)) : difference(draft.stored, saved);
      return draft.review(saved, await change, isPushedFolder(znode) ? LISTING_RISK : wrong);
    },
  });
}

/** A textarea turns every line end into LF. @param {string} before @param {string} after @returns {Promise<string>} */
async function withOriginalLineEnds(before, after) {
  return before.includes("\r") ? apiPost("line-ends", { was: base64(encoded(before)), data: base64(encoded(after)) }) : after;
}

/** @param {Znode} znode */
function replaceByFile(znode) {
  const file = h("input", { type: "file", required: true });
  const draft = new Draft(znode, field("File", file));
  dialog({
    title: `Replace the data of ${znode.path}`,
    isWide: true,
    body: [listingWarning(znode), h("p", {}, "This data is binary or too long to edit here. Choose a file to replace it with."), draft.conflict.element],
    act: async () => {
      const data = new Uint8Array(await file.files[0].arrayBuffer());
      if (draft.conflict.count) return draft.review(data, await difference(draft.stored, data));
      return (await draft.save(data))?.();
    },
  });
}
