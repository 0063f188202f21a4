/** What super and the owner can do about a client: limit its rate, refuse its address, or end its session. */
import { about } from "./about.js";
import { apiGet } from "./api.js";
import { isPlaceholder, number, passed } from "./display.js";
import { button, h, table } from "./dom.js";
import { doing } from "./writes.js";

/** @typedef {{session: string | null, host?: string | null, identity?: string, path?: string | null}} Client */
/** @typedef {{limits?: any[], error?: string}} Limits */

/** Return a click handler that opens a dialog, whose script is not part of the first load. @param {(dialogs: any) => any} open */
const opening = (open) => doing(async () => open(await import("./limit_dialogs.js")));

/** Return the buttons for a client, or null if the user may not use them. @param {Client} client */
export function clientActions(client) {
  const { session } = client;
  const host = client.host && isPlaceholder(client.host) ? null : client.host;
  return about.is_super ? h(
    "div",
    { class: "actions" },
    button({ text: "Limit", title: `Limit the rate of ${session ?? client.host}`, onclick: opening((dialogs) => dialogs.limit(client)) }),
    host && button({ text: "Refuse", title: `Refuse the address of ${session ?? host}`, onclick: opening((dialogs) => dialogs.refuse(host)) }),
    session && button({ text: "End", title: `End session ${session}`, onclick: opening((dialogs) => dialogs.end(session)) }),
  ) : null;
}

/** Fetch the limits in force, or none if the user may not see them. @returns {Promise<Limits>} */
export const askLimits = async () => (about.is_super ? apiGet("limits").catch(({ message }) => ({ error: message })) : {});

/** @param {Limits} found */
export function limitsShown({ limits = [], error }) {
  if (error) return h("p", { class: "unknown" }, `The limits in force are unknown: ${error}`);
  const row = (/** @type {any} */ { target, action, kind, rate, until_ms, who, since_ms }) => {
    const does = action === "refuse" ? "refused" : `${number(rate)} requests/s`;
    return [[target, h("small", {}, `${kind}, by ${who}, `, passed(since_ms))], does, until_ms ? passed(until_ms) : "never", button({ text: "Lift", title: `Lift: ${target}, ${does}`, onclick: opening((dialogs) => dialogs.lift(target, action, does)) })];
  };
  return limits.length ? h("section", { class: "part", "aria-label": "Limits" }, h("h2", {}, "Limits"), table(["Target", "Limit", "Ends", ""], limits.map(row))) : null;
}
