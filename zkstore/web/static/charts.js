/** Draws load: up to an hour, as one bar for each minute, and a share as a meter. */
import { minute } from "./display.js";
import { h, svg } from "./dom.js";
import { without } from "./unknown.js";

const MINUTES_MIN = 5;
const MINUTES_MAX = 61;

/**
 * @param {string} name
 * @param {any} load the ensemble's load, with its `minutes`, each of which names the members that it lacks
 * @param {object} how
 * @param {(row: any) => number} how.value
 * @param {(value: number) => string} how.said
 * @param {(row: any) => number} [how.part] the part of a bar that is highlighted
 * @param {(row: any) => string} [how.href] makes the bars links
 * @param {any} caption is shown beside the name
 */
export function hourChart(name, load, { value, said, part, href }, caption) {
  const most = Math.max(0, ...load.minutes.map(value));
  const age = (/** @type {any} */ row) => Math.floor((load.time_ms - row.time_ms) / 60_000);
  const span = Math.min(MINUTES_MAX, 1 + Math.max(MINUTES_MIN - 1, ...load.minutes.map(age)));
  const lacking = without({ silent: [...new Set(/** @type {any[]} */ (load.minutes).flatMap((row) => row.silent ?? []))] });
  const bars = load.minutes.map((/** @type {any} */ row) => {
    const x = span - 1 - age(row);
    const bar = (/** @type {number} */ amount, /** @type {string} */ kind) => {
      const height = Math.min(100, (100 * amount) / (most || 1));
      return svg("rect", { class: kind, x: x + 0.1, width: 0.8, y: 100 - height, height });
    };
    const title = svg("title");
    title.textContent = `${minute(row.time_ms)}: ${said(value(row))} ${without(row)?.textContent ?? ""}`.trim();
    const slot = svg("rect", { class: row.time_ms === load.minute_ms ? "slot chosen" : "slot", x, width: 1, height: 100 });
    return svg(href ? "a" : "g", { class: row.silent?.length ? "partial" : null, ...(href && { href: href(row), tabindex: -1 }) }, title, slot, bar(value(row), "whole"), ...(part ? [bar(part(row), "busiest")] : []));
  });
  return h(
    "figure",
    { class: "card graph" },
    h("figcaption", {}, h("span", {}, name), caption),
    svg("svg", { viewBox: `0 0 ${span} 100`, preserveAspectRatio: "none", role: "img", "aria-label": `${name}: the last ${span} minutes, at most ${said(most)}` }, ...bars),
    h("small", { class: "axis" }, h("span", {}, minute(load.time_ms - (span - 1) * 60_000)), h("span", {}, `top minute: ${said(most)}`), h("span", {}, "now")),
    lacking && h("small", {}, "Hollow bars are ", lacking),
  );
}

/** Format a part of a whole. The parts of paths are estimates, and may exceed it. @param {number} part @param {number} whole */
export function percent(part, whole) {
  const share = Math.min(100, (100 * part) / (whole || 1));
  return `${share.toFixed(share && share < 9.95 ? 1 : 0)}%`;
}

/** @param {number} part @param {number} whole */
export function meter(part, whole) {
  const element = h("span", { class: "meter" }, percent(part, whole));
  element.style.setProperty("--share", percent(part, whole));
  return element;
}
