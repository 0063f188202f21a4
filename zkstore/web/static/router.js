/** The router. All navigation state is in the URL's fragment, so every znode and point in time has a link. */
import { about } from "./about.js";

/**
 * @typedef {object} Place
 * @property {string} view overview, tree, changes, gone, sessions, servers or recipes
 * @property {string} path the znode's path
 * @property {string} at "" for now, otherwise a zxid, or `@` followed by ms since 1970
 * @property {string} tab the open tab of the znode; in other views, the chosen session or minute
 */

/** The root's first tab. On a narrow screen, which fits either the tree or a znode, the root without a tab shows the tree. */
export const ROOT_TAB = "value";

const VIEWS = ["overview", "tree", "changes", "gone", "sessions", "servers", "recipes"];

/** The view that the page opens on. */
export const HOME = "overview";

/** Return whether a view can show an earlier time. Going to any other returns to now. @param {string} view */
export const hasPast = (view) => ["tree", "changes", "recipes", ...(about.is_live ? [] : ["overview", "sessions"])].includes(view);

/** @returns {Place} */
export function here() {
  const [path, query = ""] = location.hash.slice(1).split("?");
  const parts = path.split("/").slice(1);
  const view = VIEWS.includes(parts[0]) ? parts[0] : HOME;
  const given = new URLSearchParams(query);
  let znode = "/";
  try {
    znode = `/${parts.slice(1).map(decodeURIComponent).filter(Boolean).join("/")}`;
  } catch {
    // A link that was truncated within an escape sequence leads to the root.
  }
  return { view, path: znode, at: (hasPast(view) && given.get("at")) || "", tab: given.get("tab") ?? "" };
}

/** @param {Partial<Place>} change what differs from the current place; a new znode or view resets the tab @returns {string} */
export function link(change) {
  const now = here();
  const place = { ...now, ...change };
  if (change.tab === undefined && (place.path !== now.path || place.view !== now.view)) place.tab = "";
  const path = place.path.split("/").map(encodeURIComponent).join("/");
  const query = new URLSearchParams();
  if (place.at && hasPast(place.view)) query.set("at", place.at);
  if (place.tab) query.set("tab", place.tab);
  const text = query.toString();
  return `#/${place.view}${path === "/" ? "" : path}${text && `?${text}`}`;
}

/** Render the current place again, because its content has changed. */
export function rerender() {
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/** @param {Partial<Place>} change @param {boolean} [isPassing] replace the current history entry instead of adding one */
export function go(change, isPassing = false) {
  const address = link(change);
  if (address === location.hash) return;
  if (isPassing) {
    history.replaceState(null, "", address);
    rerender();
  } else {
    location.hash = address;
  }
}
