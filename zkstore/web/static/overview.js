import { about } from "./about.js";
import { apiGet } from "./api.js";
import { noChanges, txnsShown } from "./changes.js";
import { hourChart, meter, percent } from "./charts.js";
import { clientAddress, counted, duration, minute, number, passed, rate, size, time } from "./display.js";
import { button, fill, h, table } from "./dom.js";
import { closed, damageNotice, fillOrExplain } from "./fallbacks.js";
import { faultsShown, healthOf, withCode } from "./faults.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { largestOnRequest } from "./largest.js";
import { askLimits, clientActions, limitsShown } from "./limits.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";
import { silenceNotice, without } from "./unknown.js";

const ROWS = 5;
const MORE_ROWS = 50;
/** Reading the log of a busy server is expensive, and this view may stay open all day. */
const HISTORY_BACKOFF = 30;
/** A client that is too light to stand out is still named if it has this share of the work, and either of these rates. */
const DOMINANT = { share: 0.8, requests: 50, work_ms: 10 };
const CAUSES = /** @type {Record<string, string>} */ ({
  turn: "its turn, behind other work",
  disk: "the server's disk",
  quorum: "the other servers",
  socket: "the client, which does not read",
});

/** The first view: the ensemble's health, size and load, now or in a minute of the last hour. */
export class OverviewView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Overview" });
    this.minute = "";
    this.rows = ROWS;
    const ask = () => Promise.all([apiGet("overview", { minute: this.minute }), askLimits()]).then(([found, limits]) => ({ ...found, limits }));
    this.refresher = new Refresher(this.element, ask, (found) => this.draw(found), { health: healthOf });
    this.largest = largestOnRequest();
    this.txns = h("div", { class: "feed" }, h("p", { class: "quiet" }, "Reading the history …"));
    /** The last txn that `txns` covers. */
    this.zxid = "";
    this.news = new Refresher(this.txns, () => apiGet("txns", { path: "/", count: ROWS, stopped: "true" }), (found) => this.drawTxns(found), { backoff: HISTORY_BACKOFF });
  }

  /** @param {{zxid?: string}} facts */
  hear({ zxid }) {
    this.refresher.hear();
    this.news.hear(zxid === this.zxid ? Infinity : 0);
  }

  /** @param {any} found */
  drawTxns(found) {
    this.zxid = found.until;
    refill(this.txns, txnsShown(found.txns), damageNotice(found) || (!found.txns.length && h("p", { class: "quiet box" }, noChanges(found))));
  }

  /** @param {import("./router.js").Place} place its `tab` names the minute, in ms since 1970 */
  async show({ tab }) {
    this.minute = /^\d+$/.test(tab) ? tab : "";
    if (!this.element.childElementCount) fill(this.element, h("div", { class: "title" }, h("h1", {}, "Overview"), h("span", { class: "quiet" }, "Asking the servers …")));
    if (about.sees_past) fillOrExplain(this.txns, "the changes", () => this.news.learn());
    await fillOrExplain(this.element, "the overview", () => this.refresher.learn());
  }

  /** @param {any} found */
  draw(found) {
    const { load, limits } = found;
    const changes = about.sees_past && part("Latest changes", h("a", { href: link({ view: "changes", path: "/" }) }, "All changes"), this.txns);
    const warned = warnings(found);
    this.element.classList.toggle("is-past", Boolean(load?.minute_ms));
    refill(
      this.element,
      h("div", { class: "title" }, h("h1", {}, "Overview"), load && period(load)),
      tiles(found, warned.length),
      faultsShown(found),
      silenceNotice(found, "So its clients and its load are unknown, also for the past hour."),
      warned.length > 0 && h("div", { class: "alarm scrolled warnings" }, warned.map((line) => h("p", {}, line))),
      load ? [standout(load), peak(load), chart(load), limitsShown(limits), ...this.tables(load)] : closed("the load"),
      this.largest,
      changes,
    );
  }

  /** @param {any} load */
  tables(load) {
    const toggle = () => {
      this.rows = this.rows === ROWS ? MORE_ROWS : ROWS;
      this.draw(JSON.parse(this.refresher.drawn));
    };
    const more = (/** @type {any[]} */ rows) => rows.length > ROWS && button({ text: this.rows === ROWS ? "Show more" : "Show less", title: "Show more rows, or fewer", kind: "plain", onclick: toggle });
    const listed = (/** @type {string[]} */ heads, /** @type {any[]} */ rows, /** @type {(row: any) => any[]} */ cells, /** @type {string} */ none) =>
      [rows.length ? table(heads, rows.slice(0, this.rows).map(cells), "figures") : h("p", { class: "quiet box" }, none), load.silent?.length > 0 && h("small", {}, without(load))];
    const usage = (/** @type {any} */ row) => [meter(row.work_ms, load.total.work_ms), rate(row.requests), size(Math.round(row.bytes))];
    const heads = ["Time", "Requests/s", "Bytes/s"];
    const clients = ranked(load);
    const answered = load.servers.filter((/** @type {any} */ each) => !each.trouble);
    const isHidden = answered.some((/** @type {any} */ each) => !each.shows_paths);
    const hidden = "ACLs hide paths from you. Log in as super to see them.";
    const slowMs = Math.max(...answered.map((/** @type {any} */ each) => each.slow_ms));
    const clientCells = (/** @type {any} */ row) => [[clientName(row), details(request(row), row.identity, serverOf(row, load))], ...usage(row)];
    const pathCells = (/** @type {any} */ row) => [[pathName(row.path), details(row.operation, row.client && `mostly by ${clientAddress(row.client)}`)], ...usage(row)];
    const slowCells = (/** @type {any} */ row) => [
      [...request(row), details(time(row.time_ms), clientName(row), row.identity, serverOf(row, load), size(row.bytes))],
      row.duration_ms < 10_000 ? `${number(row.duration_ms)} ms` : duration(row.duration_ms),
      h("span", { title: Object.keys(CAUSES).map((cause) => `${cause} ${row[`${cause}_ms`]} ms`).join(", ") }, row.cause, h("small", {}, CAUSES[row.cause])),
    ];
    return [
      h(
        "div",
        { class: "halves" },
        part("Busiest clients", more(clients), listed(["Client", ...heads], clients, clientCells, "No client has sent a request.")),
        part("Busiest paths", more(load.paths), listed(["Path", ...heads], load.paths, pathCells, isHidden ? hidden : "No path was asked for."), isHidden && load.paths.length > 0 && h("small", {}, hidden)),
      ),
      part("Slow requests", more(load.slow), listed(["Request", "Took", "Waited for"], load.slow, slowCells, slowMs ? `No request took ${slowMs} ms or longer.` : "The slow log is off (zkstore.slowRequestMs).")),
    ];
  }
}

/** @param {string} name @param {any} beside @param {...any} content */
function part(name, beside, ...content) {
  return h("section", { class: "part", "aria-label": name }, h("div", { class: "title" }, h("h2", {}, name), beside), ...content);
}

/** Say which time is shown, with links to the minutes around it. @param {any} load */
function period({ minutes, minute_ms }) {
  const times = minutes.map((/** @type {any} */ each) => each.time_ms);
  const earlier = times.findLast((/** @type {number} */ each) => !minute_ms || each < minute_ms);
  const later = minute_ms && times.find((/** @type {number} */ each) => each > minute_ms);
  const step = (/** @type {string} */ text, /** @type {number | string} */ to) => h("a", { class: "button", href: link({ tab: String(to) }) }, text);
  const said = minute_ms ? h("strong", {}, `The minute from ${minute(minute_ms)}${times.includes(minute_ms) ? "" : " is not recorded"}`) : h("span", { class: "quiet now" }, "The last 10 seconds");
  return h("div", { class: "actions period" }, said, earlier && step("Earlier", earlier), later && step("Later", later), minute_ms && step("Back to now", ""));
}

/** @param {any} found @param {number} warningCount */
function tiles({ mode, doubt, zxid, znodes, connections, data_bytes, disk_bytes, backup_ms, snapshot, load, health: judged }, warningCount) {
  const tile = (/** @type {string} */ name, /** @type {string} */ view, /** @type {any} */ value, /** @type {any[]} */ ...more) =>
    h("a", { class: "card tile", href: link({ view, path: "/" }) }, h("small", {}, name), h("strong", {}, value), details(...more));
  const now = load?.minute_ms ? " now" : ""; // only the load is that of the chosen minute
  const servers = load?.servers ?? [];
  const up = judged.members_in_sync + judged.members_unchecked;
  const trouble = up < judged.members && judged.summary ? `${up} of ${judged.members} servers` : judged.faults.length && counted(judged.faults.length, "fault");
  const health = !zxid ? "Not serving" : mode === "read-only" ? "Read-only" : doubt ? "No quorum" : trouble || (warningCount ? counted(warningCount, "warning") : "Serving");
  const spare = judged.summary && judged.failures_tolerated !== null && judged.failures_tolerated >= 0 && `${judged.failures_tolerated || "no"} more may fail`;
  const leader = servers.find((/** @type {any} */ each) => each.mode === "leader");
  const roles = leader && servers.length > 1 ? `${servers.length} servers · leader: ${leader.name}` : `mode: ${mode}`;
  const [clients, watches] = load ? [counted(load.total.connections, "connection"), counted(Math.round(load.total.watches), "watch", "watches")] : [counted(connections, "connection"), "to this server"];
  const dot = h("span", { class: `dot ${health === "Serving" ? "good" : "bad"}` });
  return h(
    "div",
    { class: "cards graphs" },
    tile(`Health${now}`, "servers", doubt ? [dot, health] : claim(dot, health), !doubt && claim(dotted(roles, spare)), load && (backup_ms ? ["backup ", passed(backup_ms), `, at ${time(backup_ms)}`] : "no backup")),
    tile(`Size${now}`, "tree", zxid ? counted(znodes, "znode") : "–", load && zxid && `${size(data_bytes)} of data`, load && `${size(disk_bytes)} on disk`, load && (snapshot ? ["last snapshot ", passed(snapshot.time_ms)] : "no snapshot yet")),
    load && tile("Load", "servers", `${rate(load.total.requests)} requests/s`, `${rate(load.total.writes)} writes/s`, `${number(load.total.slow_requests)} slow`, without(load)),
    tile("Clients", "sessions", zxid ? clients : "–", zxid && watches, load && without(load)),
  );
}

/** Return a line for each warning that is no fault. @param {any} found */
function warnings({ warnings, health }) {
  const isFault = (/** @type {(fault: any) => boolean} */ test) => health.faults.some(test);
  return [
    ...health.notes.map((/** @type {string} */ note) => ["Warning: ", withCode(note)]),
    ...warnings.filter((/** @type {any} */ { kind, message }) => !isFault((fault) => fault.cause === message || (kind === "fork" && fault.kind === kind))).map((/** @type {any} */ { message, path, server }) => [server ? `Server ${server}: ` : "Warning: ", message, " ", path && h("a", { href: link({ view: "tree", path }) }, "Show it")]),
  ];
}

/** Return the clients by their load. A sum of many light sessions must not hide the heaviest one. @param {any} load @returns {any[]} */
const ranked = (load) => load.clients.toSorted((/** @type {any} */ one, /** @type {any} */ other) => Number(one.kind === "others") - Number(other.kind === "others"));

/** Return the client that causes nearly all of the load, unless the servers are all but idle. @param {any} load */
function dominant(load) {
  const [first] = ranked(load);
  const isActive = first && first.kind !== "others" && (first.requests >= DOMINANT.requests || first.work_ms >= DOMINANT.work_ms);
  return isActive && first.work_ms >= DOMINANT.share * load.total.work_ms ? first : null;
}

/** Name the busiest client: as an alarm if the server found it to stand out, and calmly if it only dominates. @param {any} load */
function standout(load) {
  const first = load.standout ?? dominant(load);
  if (!first) return null;
  const share = ` ${load.minute_ms ? "caused" : "causes"} ${percent(first.work_ms, load.total.work_ms)} of the load`;
  return h("div", { class: load.standout ? "notice standout" : "notice" }, h("p", {}, h("strong", {}, clientName(first), share, ...lacking(load)), described(first, load)), clientActions(first));
}

/** Point to the minute with the busiest client of the hour, if that was far busier than any is in the time shown. @param {any} load */
function peak(load) {
  const [top] = load.minutes.filter((/** @type {any} */ each) => each.busiest?.is_busy).sort((/** @type {any} */ one, /** @type {any} */ other) => other.busiest.work_ms - one.busiest.work_ms);
  const [first] = ranked(load);
  if (!top || top.time_ms === load.minute_ms || top.busiest.work_ms < 2 * (first?.work_ms ?? 0)) return null;
  const share = ` caused ${percent(top.busiest.work_ms, top.work_ms)} of the load`;
  const said = h("p", {}, h("strong", {}, `At ${minute(top.time_ms)}, `, clientName(top.busiest), share, ...lacking(top)), described(top.busiest, load));
  return h("div", { class: "notice peak" }, said, h("a", { class: "button", href: link({ tab: String(top.time_ms) }) }, "Show that minute"));
}

/** @param {any} period */
const lacking = (period) => (period.silent?.length ? [", ", without(period)] : []);

/** @param {any} client @param {any} load */
const described = (client, load) => h("span", {}, dotted(`${rate(client.requests)} requests/s`, client.operation && ["mostly ", ...request(client)], client.identity, serverOf(client, load)));

/** @param {any} load */
function chart(load) {
  const how = { value: (/** @type {any} */ row) => row.requests, said: rate, part: (/** @type {any} */ row) => row.busiest?.requests ?? 0, href: (/** @type {any} */ row) => link({ tab: String(row.time_ms) }) };
  return h("div", { class: "hour" }, hourChart("Requests per second", load, how, h("small", {}, h("span", { class: "dot" }), " busiest client · choose a minute")));
}

/** @param {any} row */
function clientName({ kind, session, host, address, is_delayed }) {
  const limited = is_delayed ? [" ", h("span", { class: "tag deleted" }, "limited")] : [];
  if (session) return h("span", {}, h("a", { href: link({ view: "sessions", path: "/", tab: session }), title: `Session ${session}` }, clientAddress(address)), limited);
  return host ? `${clientAddress(host)} (${kind === "short" ? "short" : "other"} sessions)` : "all other clients";
}

/** A pattern stands for many znodes, so it is no link. @param {string | null} path */
function pathName(path) {
  if (!path) return "all other paths";
  return path.includes("*") ? path : h("a", { href: link({ view: "tree", path }) }, path);
}

/** @param {any} row */
const request = ({ operation, path }) => (path ? [operation, " ", pathName(path)] : [operation]);

/** @param {any} row @param {any} load */
const serverOf = (row, load) => load.servers.length > 1 && `on server ${row.server}`;

/** @param {...any} parts empty ones are omitted */
const dotted = (...parts) => parts.filter((each) => [each].flat().some(Boolean)).flatMap((each, index) => [index ? " · " : "", each].flat());

/** @param {...any} parts */
const details = (...parts) => h("small", {}, dotted(...parts));
