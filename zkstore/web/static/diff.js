import { counted } from "./display.js";
import { h } from "./dom.js";

const LINES_MAX = 3000;
const AROUND = 3;
const SHOWN_MAX = 5000;
const LINE_END = /\r\n|\r|\n/g;

/** @typedef {{kind: "same" | "old" | "new", line: string}} Piece */

/**
 * Compute a line diff of two texts. If the part between their common prefix and suffix is too large to compare, it is
 * reported as replaced entirely.
 * @param {string} before @param {string} after @returns {Piece[]}
 */
export function compare(before, after) {
  const old = before.split("\n");
  const young = after.split("\n");
  let start = 0;
  while (start < old.length && start < young.length && old[start] === young[start]) start++;
  let end = 0;
  while (end < old.length - start && end < young.length - start && old.at(-1 - end) === young.at(-1 - end)) end++;
  const same = (/** @type {string} */ line) => /** @type {Piece} */ ({ kind: "same", line });
  return [
    ...old.slice(0, start).map(same),
    ...middle(old.slice(start, old.length - end), young.slice(start, young.length - end)),
    ...old.slice(old.length - end).map(same),
  ];
}

/** Diff by the longest common subsequence, using dynamic programming. @param {string[]} old @param {string[]} young @returns {Piece[]} */
function middle(old, young) {
  const exchanged = /** @type {Piece[]} */ ([
    ...old.map((line) => ({ kind: "old", line })),
    ...young.map((line) => ({ kind: "new", line })),
  ]);
  if (!old.length || !young.length || old.length * young.length > LINES_MAX * LINES_MAX) return exchanged;
  const width = young.length + 1;
  const common = new Uint16Array((old.length + 1) * width);
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = young.length - 1; j >= 0; j--) {
      const at = i * width + j;
      common[at] = old[i] === young[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Piece[]} */
  const found = [];
  for (let i = 0, j = 0; i < old.length || j < young.length; ) {
    if (i < old.length && j < young.length && old[i] === young[j]) {
      found.push({ kind: "same", line: old[i++] });
      j++;
    } else if (j === young.length || (i < old.length && common[(i + 1) * width + j] >= common[i * width + j + 1])) {
      found.push({ kind: "old", line: old[i++] });
    } else {
      found.push({ kind: "new", line: young[j++] });
    }
  }
  return found;
}

/**
 * Restore the line endings of an edited text, which a textarea normalises. Each unchanged line gets its original ending,
 * and each new line gets the most common one.
 * @param {string} before @param {string} after the textarea's value @returns {string}
 */
export function withOriginalLineEnds(before, after) {
  const ends = before.match(LINE_END) ?? [];
  const count = (/** @type {string} */ end) => ends.filter((each) => each === end).length;
  const usual = ["\n", "\r\n", "\r"].reduce((best, end) => (count(end) > count(best) ? end : best));
  if (ends.every((end) => end === "\n")) return after;
  let at = 0;
  const lines = compare(before.replace(LINE_END, "\n"), after).flatMap(({ kind, line }) => {
    const end = kind === "new" ? usual : (ends[at++] ?? usual);
    return kind === "old" ? [] : [line, end];
  });
  return lines.slice(0, -1).join("");
}

const SIGNS = { same: " ", old: "−", new: "+" };
const SAID = { same: "", old: "before: ", new: "after: " };

/** @param {string} before @param {string} after @returns {HTMLElement} */
export function difference(before, after) {
  const pieces = compare(before, after).filter(({ kind }) => (kind === "old" ? before : kind === "new" ? after : " "));
  const tellsEnds = before.includes("\r") !== after.includes("\r"); // otherwise lines would differ invisibly
  const isNear = (/** @type {number} */ at) =>
    pieces.slice(Math.max(0, at - AROUND), at + AROUND + 1).some((piece) => piece.kind !== "same");
  /** @type {HTMLElement[]} */
  const lines = [];
  let left = 0;
  let beyond = 0;
  pieces.forEach((piece, at) => {
    if (lines.length >= SHOWN_MAX) {
      beyond++;
      return;
    }
    if (!isNear(at)) {
      left++;
      return;
    }
    if (left) lines.push(h("div", { class: "diff-gap" }, `${left} unchanged ${left === 1 ? "line" : "lines"}`));
    left = 0;
    lines.push(
      h(
        "div",
        { class: `diff-line ${piece.kind}` },
        h("span", { class: "sign", "aria-hidden": "true" }, SIGNS[piece.kind]),
        h("span", { class: "said" }, SAID[piece.kind]),
        (tellsEnds ? piece.line.replace(/\r$/, "␍") : piece.line) || " ",
      ),
    );
  });
  if (!pieces.some((piece) => piece.kind !== "same")) return h("p", { class: "quiet" }, "Nothing differs.");
  if (beyond) lines.push(h("div", { class: "diff-gap" }, counted(beyond, "more line")));
  return h("div", { class: "diff", tabindex: "0" }, lines);
}
