/** What all lists of txns say of one: its name and its author, and whether it was undone. */
import { clientAddress, counted } from "./display.js";
import { h } from "./dom.js";

/** @typedef {{zxid: string, deploy?: string, undoes?: (Named & {is_whole: boolean})[]}} Named as in `web/txn_notes.py` */

/** Return a name such as "Deploy v2" or "Undo of deploy v2", or "" for an ordinary txn. @param {Named} txn */
export function nameOfTxn({ deploy, undoes }) {
  if (deploy !== undefined) return `Deploy ${deploy}`.trim();
  if (!undoes) return "";
  const deploys = undoes.filter((each) => each.deploy !== undefined);
  const named = deploys.length ? deploys : undoes.slice(0, 1);
  const names = named.map((each) => `${each.is_whole ? "" : "a part of "}${each.deploy === undefined ? each.zxid : `deploy ${each.deploy || each.zxid}`}`);
  const others = undoes.length - named.length;
  return `Undo of ${names.join(", ")}${others ? ` and ${counted(others, "other change")}` : ""}`;
}

/** Return the title of the dialog that undoes a txn. @param {Named} txn */
export const undoTitle = ({ zxid, deploy }) => (deploy ? `Undo deploy ${deploy}` : `Undo ${zxid}`);

/**
 * Return the txns that were undone, each with whether it still is. It is not if its undo was undone too.
 * @param {Named[]} txns newest first @returns {Map<string, boolean>} by zxid
 */
export function undoneAmong(txns) {
  const undone = new Map();
  for (const { zxid, undoes = [] } of txns) {
    for (const each of undoes) if (each.is_whole && !undone.get(each.zxid)) undone.set(each.zxid, !undone.get(zxid));
  }
  return undone;
}

/** The tab of a znode's history that shows one txn. @param {string} zxid */
export const versionTab = (zxid) => `history-${zxid}`;

/** Render the author of a write, as far as the user may see it. @param {{session: string, origin?: {address: string, names: string[]} | null}} what */
export function who({ session, origin }) {
  if (session === "server") return h("small", {}, "by the server itself");
  if (!session) return null;
  const names = origin?.names.length ? origin.names.join(", ") : "";
  const from = origin?.address ? `from ${clientAddress(origin.address)}` : `session ${session}`;
  return h("small", { title: `session ${session}` }, [names, from].filter(Boolean).join(" "));
}
