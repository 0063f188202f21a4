/** Helpers for building DOM elements. Strings always become text nodes, and are never parsed as HTML. */

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * @param {string} tag
 * @param {Record<string, any>} [props] on* are event listeners, and the rest are attributes; null and false are omitted
 * @param {...(Child | Child[])} children
 * @returns {any}
 */
export function h(tag, props = {}, ...children) {
  const element = document.createElement(tag);
  setAll(element, props);
  element.append(...fit(children));
  return element;
}

/**
 * @param {Element} element
 * @param {...(Child | Child[])} children replace the element's content
 */
export function fill(element, ...children) {
  element.replaceChildren(...fit(children));
}

/** @param {(Child | Child[])[]} children @returns {(Node | string)[]} */
function fit(children) {
  return /** @type {any[]} */ (children)
    .flat(Infinity)
    .filter((child) => child !== null && child !== undefined && child !== false)
    .map((child) => (child instanceof Node ? child : escaped(String(child))));
}

/** The characters of `model/escaping.py`: controls would show as boxes, and an override would reverse the text beside it. */
const UNSAFE = /(?![\t\n\r])[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/** @param {string} text */
export function escaped(text) {
  return text.replace(UNSAFE, (each) => {
    const hex = each.charCodeAt(0).toString(16);
    return hex.length > 2 ? `\\u${hex.padStart(4, "0")}` : `\\x${hex.padStart(2, "0")}`;
  });
}

/** @param {Element} element @param {Record<string, any>} props */
function setAll(element, props) {
  for (const [name, value] of Object.entries(props)) {
    if (value === null || value === undefined || (value === false && !name.startsWith("aria-"))) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") /** @type {any} */ (element).value = value;
    else element.setAttribute(name, value === true && !name.startsWith("aria-") ? "" : String(value));
  }
}

/**
 * @param {(string | Element)[]} heads an element is taken as the cell itself
 * @param {(Child | Child[])[][]} rows the content of each cell @param {string} [kind]
 */
export function table(heads, rows, kind) {
  const head = h("tr", {}, heads.map((each) => (each instanceof Element ? each : h("th", {}, each))));
  return h("div", { class: "scrolled" }, h("table", { class: kind }, h("thead", {}, head), h("tbody", {}, rows.map((row) => h("tr", {}, row.map((cell) => h("td", {}, cell)))))));
}

const SVG = "http://www.w3.org/2000/svg";

/** @param {string} tag @param {Record<string, any>} props @param {...Element} children @returns {SVGElement} */
export function svg(tag, props = {}, ...children) {
  const element = document.createElementNS(SVG, tag);
  setAll(element, props);
  element.append(...children);
  return element;
}

/** SVG paths in a 20 by 20 view box. */
const ICONS = {
  overview: "M4 16v-5M8 16V4M12 16V8M16 16v-3",
  tree: "M8 3h4v4H8zM3 13h4v4H3zM13 13h4v4h-4zM10 7v3M5 13v-3h10v3",
  container: "M3 5h5l2 2h7v8H3z",
  logo: "M5 4v9a2 2 0 0 0 2 2h4M5 9h6M14 9h1M14 15h1",
  changes: "M4 6h12M4 10h8M4 14h10",
  gone: "M5 6h10M8 6V4h4v2M6.5 6l.6 10h5.800l.6-10",
  sessions: "M10 10a3 3 0 1 0 0-6 3 3 0 0 0 0 6zM4 16c.6-3 3-4.5 6-4.500s5.4 1.5 6 4.5",
  servers: "M4 4h12v4H4zM4 12h12v4H4zM7 6h.01M7 14h.01",
  recipes: "M6 9h8v7H6zM8 9V7a2 2 0 0 1 4 0v2M10 12v1",
  search: "M9 14a5 5 0 1 0 0-10 5 5 0 0 0 0 10zM13 13l4 4",
  edit: "M4 16l1-4 8-8 3 3-8 8zM12 5l3 3",
  add: "M10 4v12M4 10h12",
  more: "M5 10h.01M10 10h.01M15 10h.01",
  back: "M12 5l-5 5 5 5",
  close: "M5 5l10 10M15 5L5 15",
  clock: "M10 17a7 7 0 1 0 0-14 7 7 0 0 0 0 14zM10 6v4l3 2",
  undo: "M7 5L4 8l3 3M4 8h7a4 4 0 0 1 0 8H8",
  lock: "M6 9h8v7H6zM8 9V7a2 2 0 0 1 4 0v2",
  copy: "M7 7h9v9H7zM4 13V4h9",
  sun: "M10 13a3 3 0 1 0 0-6 3 3 0 0 0 0 6zM10 2v2M10 16v2M2 10h2M16 10h2M4.5 4.500l1.4 1.400M14.1 14.100l1.4 1.400M4.5 15.500l1.4-1.400M14.1 5.900l1.4-1.4",
};

/** @param {keyof typeof ICONS} name @returns {SVGElement} */
export function icon(name) {
  return svg("svg", { viewBox: "0 0 20 20", class: `icon icon-${name}`, "aria-hidden": "true" }, svg("path", { d: ICONS[name] }));
}

/**
 * Return a button with an icon, a text, or both. Without a text, `label` is the tooltip and the accessible name.
 * @param {{icon?: keyof typeof ICONS, text?: string, label?: string, kind?: string, onclick?: (event: Event) => any, disabled?: boolean, type?: string, title?: string}} what
 * @returns {HTMLButtonElement}
 */
export function button(what) {
  return h(
    "button",
    {
      type: what.type ?? "button",
      class: `button ${what.kind ?? ""} ${what.text ? "" : "bare"}`,
      "aria-label": what.text ? null : what.label,
      title: what.title ?? (what.text ? null : what.label),
      disabled: what.disabled,
      onclick: what.onclick,
    },
    what.icon ? icon(what.icon) : null,
    what.text ? h("span", {}, what.text) : null,
  );
}
