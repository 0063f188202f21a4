/** Keeps the user's focus, selection and scroll positions while elements are replaced. */
import { fill } from "./dom.js";

const CONTROLS = "a, button, input, summary, .scrolled, [tabindex]";

/** Focus the view's scrolling pane, so that PageDown scrolls it and Tab enters it. */
export function focusPane() {
  const pane = /** @type {HTMLElement | null} */ (document.querySelector("main .pane"));
  if (pane) pane.tabIndex = -1;
  pane?.focus({ preventScroll: true });
}

/** Identify the row that has a node, by its first link. Many rows have the same buttons. @param {Node} node */
const rowOf = (node) => node.parentElement?.closest("tr, .event, article")?.querySelector("a")?.getAttribute("href");

/**
 * Return a function that finds the node among new ones: the node itself, or else the one that has its key.
 * @template {Node} T @param {T} node @param {T[]} old @param {(node: T) => any[]} keyOf @returns {(nodes: T[]) => T | undefined}
 */
function finder(node, old, keyOf) {
  const key = String(keyOf(node));
  const alike = (/** @type {T[]} */ nodes) => nodes.filter((each) => String(keyOf(each)) === key);
  const index = alike(old).indexOf(node);
  return (nodes) => (node.isConnected ? node : alike(nodes)[index]);
}

/** The ways to recognise a control, the surest first. A link may have a new text or a new address. @type {((control: Element) => any[])[]} */
const CONTROL_KEYS = [
  (each) => [rowOf(each), each.tagName, each.getAttribute("href"), each.getAttribute("title"), each.ariaLabel, each.matches("a, button, summary") ? each.textContent : each.className],
  (each) => [rowOf(each), each.getAttribute("href") ?? each.getAttribute("title") ?? each.textContent],
  (each) => [rowOf(each), each.textContent, each.matches("a") || each.getAttribute("title")],
];

/** Return a function that gives the focus back if it has been lost within `root`. If its control is gone, the list or pane gets it. @param {Element} root */
export function rememberFocus(root) {
  const focused = document.activeElement;
  if (!focused || focused === document.body || !root.contains(focused)) return () => {};
  const controls = () => /** @type {HTMLElement[]} */ ([...root.querySelectorAll(CONTROLS)]);
  const old = controls();
  const finders = old.includes(/** @type {HTMLElement} */ (focused)) ? CONTROL_KEYS.map((keyOf) => finder(/** @type {HTMLElement} */ (focused), old, keyOf)) : [];
  return () => {
    if (document.activeElement !== document.body) return;
    const now = controls();
    /** @type {HTMLElement | null} */
    const control = finders.map((find) => find(now)).find(Boolean) ?? root.closest(".long-list");
    control?.focus({ preventScroll: true });
    if (document.activeElement === document.body) focusPane();
  };
}

/** @param {Element} root @returns {Text[]} */
function textsOf(root) {
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  const texts = [];
  while (walker.nextNode()) texts.push(/** @type {Text} */ (walker.currentNode));
  return texts;
}

/** Return a function that selects the same text again, if both of its ends are still there. @param {Element} root */
function rememberSelection(root) {
  const selection = getSelection();
  const range = selection?.isCollapsed === false ? selection.getRangeAt(0) : null;
  if (!selection || !range?.intersectsNode(root)) return () => {};
  const old = textsOf(document.body);
  const selected = old.filter((text) => range.intersectsNode(text) && !(text === range.endContainer && !range.endOffset));
  if (!selected.length) return () => {};
  const [first, last] = [selected[0], selected[selected.length - 1]];
  const [start, end] = [first === range.startContainer ? range.startOffset : 0, last === range.endContainer ? range.endOffset : last.length];
  const finders = [first, last].map((text) => finder(text, old, (each) => [rowOf(each), each.data]));
  return () => {
    const now = textsOf(document.body);
    const [from, to] = finders.map((find) => find(now));
    if (from && to) selection.setBaseAndExtent(from, start, to, end);
  };
}

/** Run `change`, which replaces elements in `root`, and keep the user's place. @param {Element} root @param {() => void} change */
export function redraw(root, change) {
  const restorers = [rememberFocus(root), rememberSelection(root)];
  const scrolled = [...root.querySelectorAll(".scrolled")].map((each) => [each.scrollLeft, each.scrollTop]);
  change();
  root.querySelectorAll(".scrolled").forEach((each, index) => scrolled[index] && each.scrollTo(scrolled[index][0], scrolled[index][1]));
  for (const restore of restorers) restore();
}

/** Like `fill`, but keep the user's place. @param {Element} element @param {...any} children */
export const refill = (element, ...children) => redraw(element, () => fill(element, ...children));
