/** What the dialogs that write have in common. */
import { apiPost } from "./api.js";
import { attempt } from "./dialog.js";

/** @typedef {{path: string, data: string, size: number, is_whole: boolean, kind: string, ttl_ms?: number, session?: string, watched_by?: {count: number, first: string},
 *   zxid: string, stat: any, acl: Entry[], may: string[], may_restore: boolean, has_hosts?: boolean}} Znode */
/** @typedef {{scheme: string, id: string, may: string[], password?: string}} Entry */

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
export async function ownWrite(write) {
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
export const seen = ({ stat }) => ({ version: stat.version, czxid: stat.czxid });

/** Return the requests for an action's preview and for its writes. @param {string} name @param {object} order */
export const requests = (name, order) => ({
  plan: (answers = {}) => apiPost(`preview/${name}`, { ...order, ...answers }),
  write: (/** @type {string} */ mark, answers = {}) => apiPost(name, { ...order, ...answers, mark }),
});

/** Return whether a znode is a pushed folder, by the first line of its listing. @param {Znode} znode */
export const isPushedFolder = ({ data }) => /^zkstore (folder|pushed)( \d+)?\n/.test(atob((data ?? "").slice(0, 40)));

export const LISTING = "This value is the folder's listing. In it, zkstore push notes the files that it has written, its label and the hosts.";

/** Name whom an ACL entry is for, without a digest. @param {Entry} entry */
export const holderOf = ({ scheme, id }) => `${scheme}:${scheme === "digest" ? id.split(":")[0] : id}`;

/** Format an ACL with one entry per line, and without digests. @param {Entry[]} acl */
export function aclLines(acl) {
  return acl.map((entry) => `${holderOf(entry)}: ${RIGHTS.filter((right) => entry.may.includes(right)).join(", ")}`);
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
