/** Shows how two values or ACLs differ. The server compares values, with the code that the shell uses. */
import { apiPost, base64 } from "./api.js";
import { counted } from "./display.js";
import { h } from "./dom.js";
import { aclLines, holderOf } from "./writes.js";

/** @typedef {[string, any]} Row as in `web/differences.py` */

/** The class, the sign and the words for a screen reader. @type {Record<string, string[]>} */
const KINDS = { " ": ["same", " ", ""], "-": ["old", "−", "before: "], "+": ["new", "+", "after: "] };

/** @param {Row[]} rows @returns {HTMLElement} */
export function rowsShown(rows) {
  if (!rows.length) return h("p", { class: "quiet" }, "Nothing differs.");
  const lines = rows.map(([what, line]) => {
    if (!KINDS[what]) return h("div", { class: "diff-gap" }, counted(line, what === "same" ? "unchanged line" : "more line"));
    const [kind, sign, said] = KINDS[what];
    return h("div", { class: `diff-line ${kind}` }, h("span", { class: "sign", "aria-hidden": "true" }, sign), h("span", { class: "said" }, said), line || " ");
  });
  return h("div", { class: "diff", tabindex: "0" }, lines);
}

/** @param {Uint8Array} was @param {Uint8Array} data */
export async function difference(was, data) {
  return rowsShown(await apiPost("difference", { was: base64(was), data: base64(data) }));
}

/** The order of an ACL's entries means nothing. @param {import("./writes.js").Entry[]} before @param {import("./writes.js").Entry[]} after */
export function aclDifference(before, after) {
  const isKnown = (/** @type {import("./writes.js").Entry} */ { scheme, id }) => scheme === "digest" && !id.endsWith(":x");
  const marks = after.map((entry) => {
    const namesakes = before.filter((each) => isKnown(each) && holderOf(each) === holderOf(entry));
    return isKnown(entry) && namesakes.length && namesakes.every((each) => each.id !== entry.id) ? " (another password)" : "";
  });
  const [old, young] = [new Set(aclLines(before)), new Set(aclLines(after).map((line, at) => line + marks[at]))];
  const rows = [...old.union(young)].map((line) => /** @type {Row} */ ([old.has(line) ? (young.has(line) ? " " : "-") : "+", line]));
  if (rows.some(([what]) => what !== " ")) return rowsShown(rows);
  const hasDigest = after.some((entry) => entry.scheme === "digest");
  return h("p", { class: "quiet box" }, "The users and permissions are the same", hasDigest ? ", but a password may differ. Digests are not shown." : ".");
}
