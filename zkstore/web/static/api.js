/** The client for the server's JSON API. An error response has a message for the user, and a `kind` for code. */
import { compare } from "./clock.js";

const NO_ANSWER = "The server does not answer. It may be restarting.";

export class ApiError extends Error {
  /** @param {string} message @param {string} kind @param {number} status @param {any} [reply] the whole response */
  constructor(message, kind, status, reply) {
    super(message?.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()));
    this.kind = kind;
    this.status = status;
    this.reply = reply;
  }
}

/** The key under which a response has the server's processor time for it, in ms. Copies by `...` keep it, and JSON omits it. */
export const WORK_MS = Symbol("work_ms");

/** The responses embedded in the HTML, by URL. Each is used once, and only for the first view. @type {Map<string, any>} */
const preloaded = new Map(Object.entries(JSON.parse(document.getElementById("answers")?.textContent || "{}")));

/**
 * @param {string} name
 * @param {Record<string, string | number | undefined>} [query] values that are undefined or "" are omitted
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function apiGet(name, query = {}, signal) {
  const url = address(name, query);
  const known = preloaded.get(url);
  if (known) preloaded.delete(url);
  return known ?? answer(await send(url, { signal }));
}

/** Discard the unused embedded responses, which would become stale. */
export const clearPreloaded = () => preloaded.clear();

/** Post a file as the raw request body. @param {string} name @param {Record<string, string>} query @param {Blob} file @returns {Promise<any>} */
export async function upload(name, query, file) {
  return answer(await send(address(name, query), { method: "POST", body: file }));
}

/** @param {string} name @param {object} [body] @param {AbortSignal} [signal] @param {Record<string, string>} [query] @returns {Promise<any>} */
export async function apiPost(name, body = {}, signal, query = {}) {
  const headers = { "Content-Type": "application/json" };
  return answer(await send(address(name, query), { method: "POST", headers, body: JSON.stringify(body), signal }));
}

/** @param {string} name @param {Record<string, string | number | undefined>} query */
export function address(name, query) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  const text = new URLSearchParams(given.map(([key, value]) => [key, String(value)])).toString();
  return `/api/${name}${text && `?${text}`}`;
}

/**
 * Fetch a response of JSON lines, and pass each value to `take` as it arrives.
 * @param {string} name
 * @param {Record<string, string | number | undefined>} query
 * @param {AbortSignal} signal
 * @param {(value: any) => void} take
 */
export async function stream(name, query, signal, take) {
  const response = await send(address(name, query), { signal });
  if (!response.ok || !response.body) return void (await answer(response));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) take(JSON.parse(line));
  }
}

/** @param {string} url @param {RequestInit} options */
async function send(url, options) {
  try {
    const response = await fetch(url, { ...options, headers: { ...options.headers, "X-Zkstore-Page": "1" } });
    compare(response);
    return response;
  } catch (error) {
    if (/** @type {Error} */ (error).name === "AbortError") throw error;
    throw new ApiError(NO_ANSWER, "Gone", 0);
  }
}

/** @param {Response} response */
async function answer(response) {
  const text = await response.text();
  let value;
  try {
    value = JSON.parse(text);
  } catch {
    const isFromProxy = response.status >= 502 && (!text || response.headers.get("Content-Type")?.startsWith("text/html"));
    value = { error: isFromProxy ? NO_ANSWER : text.trim() || response.statusText, kind: "" };
  }
  const [, workMs] = /\bwork;dur=(\d+)/.exec(response.headers.get("Server-Timing") ?? "") ?? [];
  if (workMs) value[WORK_MS] = Number(workMs);
  if (!response.ok) throw new ApiError(value.error, value.kind, response.status, value);
  return value;
}

/** Fetch a znode's complete data. @param {string} path @param {string} at @returns {Promise<Uint8Array<ArrayBuffer>>} */
export async function wholeData(path, at) {
  const response = await send(address("data", { path, at }), {});
  if (!response.ok) await answer(response);
  return new Uint8Array(await response.arrayBuffer());
}

/**
 * Download a URL as a file. For an error response the browser would only say that the download failed, so check the URL
 * first and throw the server's error. @param {string} url @param {string} name the file name, or "" to use the server's
 */
export async function saveFile(url, name) {
  if (!(await send(url, { method: "HEAD" })).ok) await answer(await send(url, {}));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
}

/** @param {string} text base64 @returns {Uint8Array<ArrayBuffer>} */
export function bytes(text) {
  return Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
}

/** @param {Uint8Array} data @returns {string} base64 */
export function base64(data) {
  let text = "";
  for (let at = 0; at < data.length; at += 8192) text += String.fromCharCode(...data.subarray(at, at + 8192));
  return btoa(text);
}
