import { apiGet } from "./api.js";
import { hourChart, percent } from "./charts.js";
import { counted, duration, exactTime, number, passed, rate, size, time } from "./display.js";
import { h, icon, table } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { faultsShown, healthOf, sentence } from "./faults.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { Refresher } from "./refresh.js";
import { silenceNotice, without } from "./unknown.js";

const milliseconds = (/** @type {number} */ value) => `${value.toFixed(1)} ms`;
const EVENTS = 12;
const GRAPHS = /** @type {const} */ ([
  ["Requests per second", "requests", rate],
  ["Write latency", "write_latency_ms", milliseconds],
  ["Outstanding requests", "outstanding", number],
  ["Connections", "connections", number],
]);

/** The status of this server and its ensemble, with graphs of the last hour. */
export class ServersView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Servers" }, h("p", { class: "quiet" }, "Asking the servers …"));
    const ask = () => Promise.all([apiGet("server"), apiGet("overview")]).then(([own, overview]) => ({ ...overview, own }));
    this.refresher = new Refresher(this.element, ask, (overview) => this.draw(overview.own, overview), { health: healthOf });
  }

  hear() {
    this.refresher.hear();
  }

  async show() {
    await fillOrExplain(this.element, "the servers", () => this.refresher.learn());
  }

  /** @param {any} found @param {any} overview */
  draw(found, overview) {
    const { load, health, states = {}, events = [] } = overview;
    const figures = found.figures;
    const used = figures.history_used_bytes;
    refill(
      this.element,
      h("div", { class: "title" }, h("h1", {}, found.mode === "standalone" ? "Server" : "Servers"), h("span", { class: "tag" }, found.zxid ? claim(found.mode) : found.mode)),
      faultsShown(overview) ?? (health?.summary && h("p", { class: "quiet" }, claim(sentence(health.summary)))),
      silenceNotice(overview, "So its state, its events and its load are unknown, also for the past hour."),
      found.members.length ? h("div", { class: "scrolled" }, members(found.members, load?.servers ?? [], health?.faults ?? [], states)) : null,
      load && h("div", { class: "cards graphs" }, GRAPHS.map(([name, field, said]) => hourChart(name, load, { value: (row) => row[field], said }, h("strong", {}, said(load.total[field]))))),
      figures.digests_differing
        ? h("p", { class: "alarm", role: "alert" }, `This server's tree differed from the leader's after ${counted(figures.digests_differing, "txn")}. The server's log names the znodes; the leader's tree has replaced them.`)
        : null,
      events.length > 0 && recent(events, overview),
      found.members.length ? h("h2", {}, "This server") : null,
      h("dl", { class: "facts" }, [
        ["Znodes", found.znodes && number(found.znodes)],
        ["Last zxid", found.zxid],
        ["Uptime", figures.uptime && duration(figures.uptime)],
        ["On disk", found.log_bytes === undefined ? "" : onDisk(found.data_bytes, found.log_bytes)],
        ["Last snapshot", found.snapshot ? h("span", {}, passed(found.snapshot.time_ms), `, at ${time(found.snapshot.time_ms)}, of zxid ${found.snapshot.zxid}`) : found.zxid && "none yet"],
        ["Last backup", overview.backup_ms && h("span", {}, passed(overview.backup_ms), `, at ${exactTime(overview.backup_ms)}`)],
        ["History", used === undefined ? "" : `${size(used)} of ${size(figures.history_budget_bytes ?? 0)}`],
        ["Sync to disk", figures.avg_fsynctime === undefined ? "" : `${Number(figures.avg_fsynctime).toFixed(2)} ms on average, ${Math.round(figures.max_fsynctime)} ms at most`],
        ["Watches", found.zxid && number(figures.watch_count ?? 0)],
        ["Compared with the leader", figures.digests_compared && `${counted(figures.digests_compared, "txn")}, ${figures.digests_differing || "none"} with a different digest`],
        ["Digest of the tree", (found.digests ?? []).map((/** @type {string[]} */ each) => `${each[1]} at ${each[0]}`).at(-1)],
      ].filter(([, text]) => text).flatMap(([name, text]) => [h("dt", {}, name), h("dd", {}, text)])),
    );
  }
}

/** What a link to this view shows of files. */
export const noServers = () => ({
  element: h("section", { class: "pane wide" }, h("div", { class: "empty" }, icon("servers"), h("h1", {}, "Files have no servers"), h("p", {}, "To see the servers, open the web UI of one that is running."))),
  show() {},
});

/** @param {any[]} events @param {import("./unknown.js").Silence} silence */
function recent(events, silence) {
  const rows = events.slice(-EVENTS).reverse().map((each) => [time(each.time_ms), each.server_id, String(each.epoch), each.kind, each.text]);
  return h("section", { class: "part", "aria-label": "Recent events" }, h("div", { class: "title" }, h("h2", {}, "Recent events"), without(silence)), table(["Time", "Server", "Epoch", "Event", "What happened"], rows, "events"));
}

/** Describe the disk usage. Until the first checkpoint, only the log holds the tree. @param {number} dataBytes @param {number} logBytes */
function onDisk(dataBytes, logBytes) {
  const parts = dataBytes ? `${size(logBytes)} of log, ${size(dataBytes)} of checkpoint and snapshots` : "all in the log, no checkpoint yet";
  return `${size(dataBytes + logBytes)} (${parts})`;
}

/** @param {any[]} found @param {any[]} loads @param {any[]} faults @param {any} states */
function members(found, loads, faults, states) {
  const row = (/** @type {any} */ member) => {
    const load = loads.find((each) => each.name === member.id);
    const isInStep = member.is_in_step ?? (load?.mode ? load.mode !== "not serving" : null);
    const fault = faults.find((each) => each.server_id === member.id);
    const state = states[member.id]; // null if the member has not answered, and undefined if it was not asked
    const lag = state?.lag ?? member.lag;
    const blank = () => (load?.trouble || state === null ? h("span", { class: "unknown" }, "unknown") : "–");
    const cells = [
      claim(state === null || (!state && isInStep === false) ? blank() : state?.mode || member.role),
      state?.epoch || blank(),
      claim(fault ? `fault: ${fault.kind.replace("_", " ")}` : isInStep === null || state === null ? blank() : isInStep ? "in step" : "away, or catching up"),
      claim(lag === null || state === null ? blank() : counted(lag, "txn")),
      ...(load?.mode ? [number(load.connections), rate(load.requests), milliseconds(load.write_latency_ms), percent(load.cpu, 1)] : Array.from({ length: 4 }, blank)),
      [member.client_address, member.peer_address && h("small", {}, `peers: ${member.peer_address}`)],
    ];
    return h("tr", { class: fault ? "faulty" : member.is_this ? "this" : "" }, h("th", { scope: "row" }, member.id, member.is_this ? " (this one)" : ""), cells.map((cell) => h("td", {}, cell)));
  };
  const heads = ["Server", "Role", "Epoch", "State", "Lag", "Clients", "Requests/s", "Write latency", "CPU", "Addresses"];
  return h("table", { class: "members" }, h("thead", {}, h("tr", {}, heads.map((name) => h("th", {}, name)))), h("tbody", {}, found.map(row)));
}
