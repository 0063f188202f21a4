import { h } from "./dom.js";

/** The ensemble's faults, each with its cure, as `zkstore status` names them. @param {any} health */
export function faultsShown(health) {
  if (!health?.faults.length) return null;
  const row = (/** @type {any} */ { server_id, cause, cure }) =>
    h("p", {}, server_id !== null && h("strong", {}, health.summary ? `Server ${server_id}: ` : "This server: "), withCode(cause), h("small", {}, withCode(`${cure}.`)));
  return h("div", { class: "alarm faults", role: "region", "aria-label": "Faults" }, health.faults.map(row), health.summary && h("p", {}, h("strong", {}, sentence(health.summary))));
}

/** @param {string} text */
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

/** @param {string} text commands stand in backticks */
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
