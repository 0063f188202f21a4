import { h } from "./dom.js";
import { claim } from "./freshness.js";

/** The ensemble's faults, each with its cure, as `zkstore status` names them. @param {any} overview */
export function faultsShown({ health, doubt }) {
  if (!health?.faults.length) return null;
  const row = (/** @type {any} */ { server_id, cause, cure }) =>
    h("p", {}, server_id !== null && h("strong", {}, health.summary ? `Server ${server_id}: ` : "This server: "), withCode(cause), h("small", {}, withCode(`${cure}.`)));
  return h("div", { class: "alarm faults", role: "region", "aria-label": "Faults" }, health.faults.map(row), health.summary && h("p", {}, h("strong", {}, doubt ? sentence(health.summary) : claim(sentence(health.summary)))));
}

/** Return the part of an overview that changes only with the ensemble's health. @param {any} overview */
export function healthOf({ mode, doubt, health, states }) {
  const faults = health?.faults.map((/** @type {any} */ { server_id, kind }) => [server_id, kind]);
  return [mode, doubt, health?.summary, faults, Object.values(states ?? {}).map((state) => state?.mode)];
}

/** @param {string} text */
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

/** @param {string} text commands stand in backticks */
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
