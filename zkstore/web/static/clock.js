/** Tracks the server's clock, which all timestamps refer to. The browser's clock may differ from it. */

/** Smaller offsets are ignored, because a Date header has only whole seconds and takes time to arrive. */
const TOLERANCE_MS = 3000;

/** How far the server's clock is ahead of the browser's, in ms. */
let ahead = 0;

/** Update the offset from a response that has just arrived. @param {Response} response */
export function compare({ headers }) {
  const found = Date.parse(headers.get("Date") ?? "") - Date.now();
  if (!Number.isNaN(found)) ahead = Math.abs(found) < TOLERANCE_MS ? 0 : found;
}

/** Return the server's current time in ms since 1970. */
export const serverNow = () => Date.now() + ahead;
