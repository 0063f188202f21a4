/** The views of files that no server is using: their summary with who wrote most, and their sessions. */
import { about } from "./about.js";
import { apiGet } from "./api.js";
import { meter } from "./charts.js";
import { clientAddress, counted, duration, exactTime, number, size, zxidBefore } from "./display.js";
import { fill, h, table } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { largestShown } from "./largest.js";
import { here, link } from "./router.js";

/** A view that is drawn once for each point in time, because files do not change. */
class FilesView {
  /** @param {string} name @param {(at: string) => HTMLElement[]} draw */
  constructor(name, draw) {
    this.element = h("section", { class: "pane wide", "aria-label": name });
    this.draw = draw;
    this.at = /** @type {string | null} */ (null);
  }

  show() {
    const { at } = here();
    if (at !== this.at) fill(this.element, this.draw((this.at = at)));
  }
}

/** Return an element that shows an endpoint's response when it comes. @param {string} name @param {string} at @param {(found: any) => any[]} draw */
function loaded(name, at, draw) {
  const element = h("div", { class: "part" }, h("p", { class: "quiet" }, "Reading the files …"));
  fillOrExplain(element, "these files", async () => fill(element, draw(await apiGet(name, { at }))));
  return element;
}

/** @param {string} name @param {string[]} heads @param {any[][]} rows @param {string} none @param {string} [kind] */
function listed(name, heads, rows, none, kind) {
  return h("section", { class: "part", "aria-label": name }, h("h2", {}, name), rows.length ? table(heads, rows, kind) : h("p", { class: "quiet box" }, none));
}

/** @param {any} found */
function summary({ kind, zxid, time_ms, tree, first_time_ms, last_time_ms, reach, epochs, total_bytes, snapshots }) {
  const tile = (/** @type {string} */ name, /** @type {string} */ view, /** @type {string} */ value, /** @type {any[]} */ ...more) =>
    h("a", { class: "card tile", href: link({ view, path: "/" }) }, h("small", {}, name), h("strong", {}, value), h("small", {}, more.filter(Boolean).join(" · ")));
  const ranges = reach.map((/** @type {string[]} */ ends) => [...new Set(ends)].join(" to ")).join(", ");
  return [
    h(
      "div",
      { class: "cards" },
      tile(kind, "changes", `zxid ${zxid}`, exactTime(time_ms), epochs && `current epoch ${epochs.current}, accepted ${epochs.accepted}`),
      tile("Size", "tree", tree ? counted(tree.znodes, "znode") : "no snapshot", tree && `${size(tree.data_bytes)} of paths and data`, `${size(total_bytes)} on disk`),
      tile("Clients", "sessions", tree ? counted(tree.sessions, "session") : "unknown", tree && counted(tree.ephemerals, "ephemeral")),
      tile("History", "changes", first_time_ms ? duration(last_time_ms - first_time_ms) : "no log", ranges),
    ),
    listed("Snapshots", ["Name", "Tree as of", "Zxid", "Size"], snapshots.map((/** @type {any} */ each) => [each.name, exactTime(each.time_ms) || "not in the log", each.zxid, size(each.bytes)]), "There is no snapshot.", "figures"),
  ];
}

/** Return the znode above all that match a pattern such as /jobs/job-*. @param {string} pattern */
const fixedPart = (pattern) => pattern.replace(/\/[^/]*\*.*/s, "") || "/";

/** @param {any} found */
const largest = (found) => [h("section", { class: "part", "aria-label": "Largest znodes" }, h("h2", {}, "Largest znodes"), largestShown(found))];

/** @param {any} found */
function outline({ largest, warnings }) {
  const rows = largest.map((/** @type {any} */ each) => [h("a", { href: link({ view: "tree", path: fixedPart(each.path) }) }, each.path), number(each.znodes), size(each.bytes)]);
  return [
    warnings.length > 0 && h("div", { class: "alarm scrolled warnings" }, warnings.map((/** @type {string} */ text) => h("p", {}, "Warning: ", text))),
    listed("What fills the tree", ["Paths", "Znodes", "Size"], rows, "That is unknown without a snapshot.", "figures"),
  ];
}

/** @param {any} found */
function writers({ client, path }) {
  if (!client.writes && !path.writes) return [];
  const ranked = (/** @type {string} */ name, /** @type {string} */ head, /** @type {any} */ { rows, writes }) =>
    listed(name, [head, "Part", "Writes", "Data"], rows.map((/** @type {any} */ row) => [row.name === "0x0" ? "the server itself" : clientAddress(row.name), meter(row.writes, writes), number(row.writes), size(row.bytes)]), "These files hold no write.", "figures");
  return [h("div", { class: "halves" }, ranked("Who wrote most", "Client", client), ranked("Where", "Path", path))];
}

/** @param {any} found */
function sessions({ open, open_count, ended, ended_count }) {
  const who = (/** @type {any} */ row) => [row.session, row.address && h("small", {}, clientAddress(row.address))];
  const owned = (/** @type {any} */ { ephemerals, ephemerals_count }, /** @type {string} */ at) => [
    ...ephemerals.map((/** @type {string} */ path) => h("div", {}, h("a", { href: link({ view: "tree", path, at }) }, path))),
    ephemerals_count > ephemerals.length && h("small", {}, `and ${number(ephemerals_count - ephemerals.length)} more`),
  ];
  const rest = (/** @type {number} */ count) => count > 0 && h("p", { class: "quiet" }, `And ${number(count)} more; `, h("code", {}, "zkstore inspect PATH sessions"), " lists all.");
  const openRows = open.map((/** @type {any} */ row) => [who(row), row.timeout_ms === null ? "no such session" : duration(row.timeout_ms), owned(row, here().at)]);
  const endedRows = ended.map((/** @type {any} */ row) => [who(row), [row.ending, h("small", {}, `${exactTime(row.time_ms)} · ${row.zxid}`)], owned(row, zxidBefore(row.zxid))]);
  return [
    listed("Open", ["Session", "Timeout", "Ephemerals"], openRows, "No session is open."),
    rest(open_count - open.length),
    listed("Ended", ["Session", "End", "Deleted ephemerals"], endedRows, "No session has ended in these files."),
    rest(ended_count - ended.length),
  ];
}

/** @param {string} name */
const title = (name) => h("div", { class: "title" }, h("h1", {}, name), h("code", { class: "place" }, about.name));

export const filesViews = {
  overview: new FilesView("Overview", (at) => [title("Overview"), loaded("summary", at, summary), loaded("outline", at, outline), loaded("largest", at, largest), loaded("writers", at, writers)]),
  sessions: new FilesView("Sessions", (at) => [title("Sessions"), loaded("file-sessions", at, sessions)]),
};
