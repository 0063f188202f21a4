import { apiGet } from "./api.js";
import { counted, duration, number, size } from "./display.js";
import { fill, h, svg } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";

const KEPT = 120;
const REFRESH_MS = 3000;

/** @typedef {{requests: number, latency: number, outstanding: number, connections: number}} Sample */

/** The status of this server and its ensemble, with graphs of the last two minutes. */
export class ServersView {
  constructor() {
    this.element = h("section", { class: "pane wide", "aria-label": "Servers" });
    /** @type {Sample[]} */
    this.samples = [];
    /** @type {any} */
    this.last = null;
    this.askedAt = 0;
    this.graphs = h("div", { class: "cards graphs" });
  }

  /** Add a sample from the status event that arrives every second. @param {any} facts */
  hear(facts) {
    if (facts.received === undefined) return;
    const at = performance.now();
    const before = this.last;
    if (before && at - before.at < 100) return; // delayed events arrive in a burst
    this.last = { ...facts, at };
    if (!before || facts.received < before.received) return;
    const writes = facts.writes - before.writes;
    this.samples.push({
      requests: ((facts.received - before.received) * 1000) / (at - before.at),
      latency: writes > 0 ? (facts.writes_ms - before.writes_ms) / writes : 0,
      outstanding: facts.outstanding,
      connections: facts.connections,
    });
    this.samples.splice(0, this.samples.length - KEPT);
    if (!this.graphs.isConnected) return;
    this.draw();
    if (at - this.askedAt > REFRESH_MS) this.learn().catch(() => {});
  }

  draw() {
    fill(
      this.graphs,
      graph("Requests per second", this.samples.map((sample) => sample.requests), (value) => number(Math.round(value))),
      graph("Write latency", this.samples.map((sample) => sample.latency), (value) => `${value.toFixed(1)} ms`),
      graph("Outstanding requests", this.samples.map((sample) => sample.outstanding), number),
      graph("Connections", this.samples.map((sample) => sample.connections), number),
    );
  }

  async show() {
    await fillOrExplain(this.element, "the servers", () => this.learn());
  }

  async learn() {
    this.askedAt = performance.now();
    const found = await apiGet("server");
    const figures = found.figures;
    const used = figures.history_used_bytes;
    const scrolled = this.element.querySelector(".scrolled")?.scrollLeft ?? 0;
    fill(
      this.element,
      h("div", { class: "title" }, h("h1", {}, found.members.length ? "Servers" : "Server"), h("span", { class: "tag" }, found.mode)),
      this.graphs,
      found.members.length ? h("div", { class: "scrolled" }, members(found.members)) : null,
      figures.digests_differing
        ? h("p", { class: "alarm", role: "alert" }, `This server's tree differed from the leader's after ${counted(figures.digests_differing, "txn")}. The server's log names the znodes; the leader's tree has replaced them.`)
        : null,
      !figures.digests_compared && found.members.some((/** @type {any} */ member) => member.is_in_step === null)
        ? h("p", { class: "quiet" }, `Only the leader, server ${found.leader}, knows the lag of the others. Open its page, or run `, h("code", {}, "zkstore status"), ".")
        : null,
      h("dl", { class: "facts" }, [
        ["Znodes", number(found.znodes ?? 0)],
        ["Last zxid", found.zxid],
        ["Uptime", duration(figures.uptime ?? 0)],
        ["On disk", found.log_bytes === undefined ? "" : onDisk(found.data_bytes, found.log_bytes)],
        ["History", used === undefined ? "" : `${size(used)} of ${size(figures.history_budget_bytes ?? 0)}`],
        ["Sync to disk", figures.avg_fsynctime === undefined ? "" : `${Number(figures.avg_fsynctime).toFixed(2)} ms on average, ${Math.round(figures.max_fsynctime)} ms at most`],
        ["Watches", number(figures.watch_count ?? 0)],
        ["Compared with the leader", figures.digests_compared && `${counted(figures.digests_compared, "txn")}, ${figures.digests_differing || "none"} with a different digest`],
        ["Digest of the tree", (found.digests ?? []).map((/** @type {string[]} */ each) => `${each[1]} at ${each[0]}`).at(-1)],
      ].filter(([, text]) => text).flatMap(([name, text]) => [h("dt", {}, name), h("dd", {}, text)])),
    );
    this.element.querySelector(".scrolled")?.scrollTo(scrolled, 0); // keep the scroll position across refreshes
    this.draw();
  }
}

/** Describe the disk usage. Until the first checkpoint, only the log holds the tree. @param {number} dataBytes @param {number} logBytes */
function onDisk(dataBytes, logBytes) {
  const parts = dataBytes ? `${size(logBytes)} of log, ${size(dataBytes)} of checkpoint and snapshots` : "all in the log, no checkpoint yet";
  return `${size(dataBytes + logBytes)} (${parts})`;
}

/** @param {any[]} found */
function members(found) {
  return h(
    "table",
    { class: "members" },
    h("thead", {}, h("tr", {}, ["Server", "Role", "Lag", "State", "Address"].map((name) => h("th", {}, name)))),
    h("tbody", {}, found.map((member) =>
      h(
        "tr",
        { class: member.is_this ? "this" : "" },
        h("th", { scope: "row" }, member.id, member.is_this ? " (this one)" : ""),
        h("td", {}, member.role),
        h("td", {}, member.lag === null ? "–" : counted(member.lag, "txn")),
        h("td", {}, member.is_in_step === null ? "–" : member.is_in_step ? "in step" : "away, or catching up"),
        h("td", { class: "quiet" }, member.line),
      ))),
  );
}

/** @param {string} name @param {number[]} values @param {(value: number) => string} said */
function graph(name, values, said) {
  const most = Math.max(...values, 1e-9);
  const points = values.map((value, index) => `${200 - ((values.length - 1 - index) * 200) / (KEPT - 1)},${38 - (34 * value) / most}`);
  const last = values.at(-1);
  return h(
    "figure",
    { class: "card graph" },
    h("figcaption", {}, name, h("strong", {}, last === undefined ? "…" : said(last))),
    svg("svg", { viewBox: "0 0 200 40", preserveAspectRatio: "none", role: "img", "aria-label": `${name}: the last two minutes, at most ${said(Math.max(...values, 0))}` }, svg("polyline", { points: points.join(" ") })),
  );
}
