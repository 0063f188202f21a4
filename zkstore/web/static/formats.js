/** Detects the format of a znode's data, validates it, and renders it as text. */

/** @typedef {"text" | "json" | "yaml" | "xml" | "hex" | "base64" | "gzip"} Format */

export const FORMATS = /** @type {Format[]} */ (["text", "json", "yaml", "xml", "hex", "base64", "gzip"]);

const DECODER = new TextDecoder("utf-8", { fatal: true });
const BINARY = /[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f]/;
const YAML_KEY = /^\s*(- )?[\p{L}\p{M}\p{N}_."'/ -]+:(\s|$)/u;

/** @param {Uint8Array} data @returns {string | null} null if the data is binary */
export function text(data) {
  try {
    const found = DECODER.decode(data);
    return BINARY.test(found) ? null : found;
  } catch {
    return null;
  }
}

/** Return whether the data starts with a UTF-8 byte-order mark, which some editors add. @param {Uint8Array} data */
export function hasByteOrderMark(data) {
  return data[0] === 0xef && data[1] === 0xbb && data[2] === 0xbf;
}

/** @param {Uint8Array} data @returns {Format} */
export function recognise(data) {
  if (data[0] === 0x1f && data[1] === 0x8b) return "gzip";
  const found = text(data);
  if (found === null) return "hex";
  const begin = found.trimStart();
  if (/^[[{]/.test(begin) && !syntaxError("json", found)) return "json";
  if (begin.startsWith("<") && !syntaxError("xml", found)) return "xml";
  const lines = found.split("\n").filter((line) => line.trim() && !/^\s*#|^(---|\.\.\.)\s*$/.test(line));
  const isYaml = (lines.length > 1 || (lines.length && /^---\s/.test(begin))) && lines.filter((line) => YAML_KEY.test(line) || /^\s*- /.test(line)).length > lines.length * 0.7;
  return isYaml && !syntaxError("yaml", found) ? "yaml" : "text";
}

/**
 * Return the text's syntax error in this format, or "" if there is none.
 * @param {Format} format @param {string} found @returns {string}
 */
export function syntaxError(format, found) {
  if (format === "json") {
    try {
      JSON.parse(found);
      return "";
    } catch (error) {
      return /** @type {Error} */ (error).message;
    }
  }
  if (format === "xml") {
    const wrong = new DOMParser().parseFromString(found, "application/xml").querySelector("parsererror");
    return wrong ? (wrong.textContent ?? "").split("\n").slice(0, 2).join(" ").trim() : "";
  }
  return format === "yaml" ? yamlError(found) : "";
}

/** Detect two common YAML mistakes: tabs and duplicate keys. This is not a full parser. @param {string} found @returns {string} */
function yamlError(found) {
  /** @type {Map<number, Set<string>>} */
  const keys = new Map();
  let blockIndent = -1;
  for (const [index, line] of found.split("\n").entries()) {
    if (!line.trim() || line.trimStart().startsWith("#")) continue;
    const indent = line.length - line.trimStart().length;
    if (blockIndent >= 0 && indent > blockIndent) continue;
    blockIndent = /[|>][-+\d]*(\s+#.*)?\s*$/.test(line) ? indent : -1;
    if (/^\s*\t/.test(line)) return `line ${index + 1} is indented by a tab`;
    if (/^---|^\.\.\./.test(line)) keys.clear();
    for (const depth of [...keys.keys()]) if (depth > indent) keys.delete(depth);
    const isItem = /^\s*- /.test(line);
    if (isItem) keys.delete(indent + 2);
    const key = /^\s*(?:- )?([\p{L}\p{M}\p{N}_./-]+):(?:\s|$)/u.exec(line)?.[1];
    if (!key) continue;
    const depth = isItem ? indent + 2 : indent;
    const known = keys.get(depth) ?? new Set();
    if (known.has(key)) return `line ${index + 1} repeats the key ${key}`;
    keys.set(depth, known.add(key));
  }
  return "";
}

/**
 * Render data in a format. Rejects if the data is not valid in that format.
 * @param {Uint8Array<ArrayBuffer>} data @param {Format} format @returns {Promise<string>}
 */
export async function show(data, format) {
  if (format === "hex") return hex(data);
  if (format === "base64") return (btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join("")).match(/.{1,76}/g) ?? []).join("\n");
  if (format === "gzip") {
    const { inner, isWhole } = await unpacked(data);
    const found = text(inner) ?? hex(inner);
    return isWhole ? (recognise(inner) === "json" ? pretty(found) : found) : `${found}\n… the gzip data is cut off here`;
  }
  const found = text(data);
  if (found === null) throw new Error("This data is not text. Choose hex to see its bytes.");
  const wrong = syntaxError(format, found);
  if (wrong) throw new Error(`This is not valid ${format.toUpperCase()}: ${wrong}`);
  return format === "json" ? pretty(found) : found;
}

/**
 * Decompress gzip data. If it is truncated, return as much as can be read.
 * @param {Uint8Array<ArrayBuffer>} data @returns {Promise<{inner: Uint8Array, isWhole: boolean}>}
 */
async function unpacked(data) {
  /** @type {Uint8Array<ArrayBuffer>[]} */
  const parts = [];
  let isWhole = true;
  const reader = new Blob([data]).stream().pipeThrough(new DecompressionStream("gzip")).getReader();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) parts.push(part.value);
  } catch {
    isWhole = false;
  }
  if (!isWhole && !parts.length) throw new Error("This is not valid gzip data. Choose hex to see its bytes.");
  return { inner: new Uint8Array(await new Blob(parts).arrayBuffer()), isWhole };
}

/** @param {string} json @returns {string[]} */
const tokens = (json) => json.match(/"(?:\\.|[^"\\])*"|[{}[\],:]|[^\s{}[\],:"]+/g) ?? [];

/**
 * Format JSON on one line, copying the whitespace that `model` has after colons and commas, and at its end.
 * @param {string} json @param {string} model
 */
export function oneLine(json, model) {
  const bare = model.replace(/"(?:\\.|[^"\\])*"/g, '""');
  const [colon, comma] = [/: ?/.exec(bare)?.[0], /, ?/.exec(bare)?.[0]];
  const blank = (colon ?? comma ?? "").slice(1);
  const parts = tokens(json).map((part) => (part === ":" ? (colon ?? part + blank) : part === "," ? (comma ?? part + blank) : part));
  return parts.join("") + model.slice(model.trimEnd().length);
}

/**
 * Indent JSON with one value per line. This works on tokens to preserve numbers and key order, because parsing and
 * serialising would round large numbers.
 * @param {string} found @returns {string}
 */
export function pretty(found) {
  const parts = tokens(found);
  let depth = 0;
  let out = "";
  parts.forEach((part, index) => {
    const isEmpty = (part === "}" && parts[index - 1] === "{") || (part === "]" && parts[index - 1] === "[");
    if ((part === "}" || part === "]") && !isEmpty) out += `\n${"  ".repeat(--depth)}`;
    if (isEmpty) depth--;
    out += part;
    if (part === "{" || part === "[") {
      depth++;
      if (parts[index + 1] !== (part === "{" ? "}" : "]")) out += `\n${"  ".repeat(depth)}`;
    } else if (part === ",") out += `\n${"  ".repeat(depth)}`;
    else if (part === ":") out += " ";
  });
  return out;
}

/** @param {Uint8Array} data */
function hex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.subarray(at, at + 16)];
    const numbers = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(47);
    const letters = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${numbers}  ${letters}`);
  }
  return lines.join("\n");
}
