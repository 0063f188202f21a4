/** The editor for a znode's data. */
import { apiGet, apiPost, base64, bytes } from "./api.js";
import { confirmDialog, dialog, field, note } from "./dialog.js";
import { difference, withOriginalLineEnds } from "./diff.js";
import { fill, h } from "./dom.js";
import { comparable, hasByteOrderMark, oneLine, pretty, recognise, syntaxError, text } from "./formats.js";
import { ownWrite, seen } from "./writes.js";

/** @typedef {import("./writes.js").Znode} Znode */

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
        act: () => save(znode, new TextEncoder().encode(mark + after)),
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
    const { status } = /** @type {import("./api.js").ApiError} */ (error);
    if (status === 404) throw new Error(`${znode.path} has been deleted. Bring it back under Deleted, or create it with New, in another tab. Then save again.`);
    if (status !== 409) throw error;
    const now = await apiGet("znode", { path: znode.path });
    if (now.is_whole && now.size === data.length && now.data === base64(data)) {
      note(`${znode.path} has this data already`); // as after a save whose reply was lost
      return true;
    }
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
