/**
 * Says what the page cannot know because a member has sent no report, in the same words in every view.
 *
 * A response that needs the other members has `silent`, their ids, and `troubles`, a sentence about each. While the
 * page's own server is in doubt, `freshness.js` applies as well.
 */
import { h } from "./dom.js";

/** @typedef {{silent?: string[], troubles?: string[]}} Silence */

/** @param {string[]} ids */
const servers = (ids) => `server${ids.length > 1 ? "s" : ""} ${ids.join(", ")}`;

/** Return the notice at the top of a view, or null if all members have reported. @param {Silence} silence @param {string} consequence */
export const silenceNotice = ({ troubles = [] }, consequence) =>
  troubles.length ? h("p", { class: "silence" }, h("strong", {}, `${troubles.join(". ")}.`), ` ${troubles.length > 1 ? consequence.replace(/\bits\b/g, "their") : consequence}`) : null;

/** Return what takes the place of a fact that only a silent member could tell, or null. @param {Silence} silence @param {string} what */
export const unknown = ({ silent = [] }, what) => (silent.length ? h("span", { class: "unknown" }, `${what} unknown: no report from ${servers(silent)}`) : null);

/** Return the label of a sum or a list that lacks the silent members' part, or null. @param {Silence} silence */
export const without = ({ silent = [] }) => (silent.length ? h("span", { class: "unknown" }, `without ${servers(silent)}`) : null);
