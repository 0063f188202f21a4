/** Formats numbers, sizes and times for display, and splits and joins paths. */
import { serverNow } from "./clock.js";
import { h } from "./dom.js";

const SIZES = ["bytes", "KB", "MB", "GB", "TB"];
const STEPS = /** @type {[number, string][]} */ ([
  [60, "second"],
  [60, "minute"],
  [24, "hour"],
  [365, "day"],
]);
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 0) return "null";
  let step = 0;
  for (; bytes >= 1024 && step < SIZES.length - 1; step++) bytes /= 1024;
  return step ? `${bytes.toFixed(bytes < 10 ? 1 : 0)} ${SIZES[step]}` : bytes === 1 ? "1 byte" : `${bytes} bytes`;
}

/** @param {number} count @param {string} one @param {string} [many] */
export function counted(count, one, many = `${one}s`) {
  return `${number(count)} ${count === 1 ? one : many}`;
}

/** Add thousands separators. The first call of `toLocaleString` would be too slow. @param {number} value an integer */
export function number(value) {
  return String(value).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** Format a rate, with a decimal only if it is small. @param {number} value */
export const rate = (value) => (value < 10 ? String(Number(value.toFixed(1))) : number(Math.round(value)));

/** Format a time of day without its seconds. @param {number} ms */
export const minute = (ms) => clock(new Date(ms)).slice(0, 5);

/** @param {number | null | undefined} ms since 1970 */
export function ago(ms) {
  if (!ms) return "";
  let value = Math.round((ms - serverNow()) / 1000);
  if (Math.abs(value) < 5) return "just now";
  for (const [step, unit] of STEPS) {
    if (Math.abs(value) < step) return distance(value, unit);
    value = Math.round(value / step);
  }
  return distance(value, "year");
}

/** Return `ago` as an element that `renewTimes` keeps up to date. @param {number | null | undefined} ms @returns {HTMLElement} */
export const passed = (ms) => h("span", { "data-ms": ms }, ago(ms));

/** Update all relative times on the page. */
export function renewTimes() {
  for (const each of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-ms]"))) {
    const text = ago(Number(each.dataset.ms));
    if (each.textContent !== text) each.textContent = text;
  }
}

/** Format a relative time. `Intl.RelativeTimeFormat` takes longer to initialise than the whole page. @param {number} value @param {string} unit */
function distance(value, unit) {
  const text = counted(Math.abs(value), unit);
  return value < 0 ? `${text} ago` : `in ${text}`;
}

/** @param {number | null | undefined} ms */
export function time(ms) {
  if (!ms) return "";
  const at = new Date(ms);
  return at.toDateString() === new Date().toDateString() ? clock(at) : `${day(at)} ${clock(at)}`;
}

/** @param {number | null | undefined} ms */
export function exactTime(ms) {
  if (!ms) return "";
  const at = new Date(ms);
  return `${at.getDate()} ${MONTHS[at.getMonth()]} ${at.getFullYear()}, ${clock(at)}.${String(ms % 1000).padStart(3, "0")}`;
}

/** Format a time of day by hand, because the first call of `toLocaleTimeString` would delay the first view. @param {Date} at */
function clock(at) {
  return [at.getHours(), at.getMinutes(), at.getSeconds()].map((part) => String(part).padStart(2, "0")).join(":");
}

/** @param {Date} at */
function day(at) {
  const text = `${at.getDate()} ${MONTHS[at.getMonth()]}`;
  return at.getFullYear() === new Date().getFullYear() ? text : `${text} ${at.getFullYear()}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${ms} ms`;
  const seconds = ms / 1000;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`;
}

/** The server gives this address to a caller over HTTP that might be a proxy. @param {string} address with or without a port */
export const isPlaceholder = (address) => /^0\.0\.0\.0(:\d+)?$/.test(address);

/** @param {string} address */
export const clientAddress = (address) => (isPlaceholder(address) ? "the HTTP port" : address);

/** Return the point in time just before a txn. @param {string} zxid */
export const zxidBefore = (zxid) => `0x${(BigInt(zxid) - 1n).toString(16)}`;

/** @param {string} path */
export function nameOf(path) {
  return path === "/" ? "/" : path.slice(path.lastIndexOf("/") + 1);
}

/** @param {string} path */
export function parentOf(path) {
  return path.slice(0, path.lastIndexOf("/")) || "/";
}

/** @param {string} parent @param {string} name */
export function join(parent, name) {
  return parent === "/" ? `/${name}` : `${parent}/${name}`;
}
