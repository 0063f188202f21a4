import { about } from "./about.js";
import { apiGet } from "./api.js";
import { counted, exactTime, number, time } from "./display.js";
import { h, table } from "./dom.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";
import { stopShown } from "./stopped_push.js";

const TAGS = /** @type {Record<string, string>} */ ({ current: "created", failed: "deleted", behind: "deleted" });

/** @typedef {{zxid: string | null, past: object}} Told what the history has last told, and for which `history_zxid` */
const NOTHING_TOLD = /** @type {Told} */ ({ zxid: null, past: {} });

/** The hosts of a pushed folder or file, and the version that each runs. It is empty and idle at any other znode. */
export class HostsPanel {
  /** @param {HTMLElement} element */
  constructor(element) {
    this.element = element;
    this.path = this.drawn = "";
    /** The zxid of the table, or "" if the table may change without a txn. */
    this.zxid = "";
    this.told = NOTHING_TOLD;
    this.isReadingPast = false;
    this.refresher = new Refresher(this.element, () => this.ask(), (answer) => this.draw(answer), {
      pauseMs: 0,
      health: ({ lines, head_count, past }) => [lines?.filter((/** @type {any} */ each) => TAGS[each.state] === "deleted"), head_count, past],
    });
  }

  /** @param {string} path "" for none */
  turnTo(path) {
    if (path !== this.path) {
      this.path = path;
      this.drawn = this.zxid = "";
      this.told = NOTHING_TOLD;
      this.refresher.clear();
    }
    this.renew();
  }

  renew() {
    return this.path && this.refresher.renew();
  }

  /** @param {{zxid?: string}} facts */
  hear({ zxid }) {
    if (this.path) this.refresher.hear(zxid !== this.zxid || this.element.matches(".is-stale") ? 0 : Infinity);
  }

  /** A refusal takes the table's place, and so does any failure while there are no rows to turn grey. */
  async ask() {
    const { path } = this;
    const { history_zxid, ...found } = await apiGet("hosts", { path }).catch((error) => {
      if (this.drawn && error.status !== 403) throw error;
      return { error: error.message, status: error.status };
    });
    return { ...found, past: found.group && about.sees_past ? this.pastAt(history_zxid) : {} };
  }

  /** Return what the history has told so far. The table does not wait for it, since a large log is slow to read. @param {string} zxid */
  pastAt(zxid) {
    if (zxid === this.told.zxid) return this.told.past;
    if (!this.isReadingPast) this.readPast(zxid);
    return { ...this.told.past, left: [], left_count: 0 }; // A missing host may have returned.
  }

  /** @param {string} zxid */
  async readPast(zxid) {
    const { path } = this;
    this.isReadingPast = true;
    const past = await apiGet("deploys", { path }).catch((error) => ({ error: error.message, mayPass: !error.status || error.status === 503 }));
    this.isReadingPast = false;
    if (path === this.path) this.told = { zxid: past.mayPass ? null : zxid, past };
    if (past.mayPass) this.zxid = ""; // Ask again at the next heartbeat, and not at once.
    else this.renew();
  }

  /** @param {any} answer */
  draw({ zxid, changes_soon, ...found }) {
    this.zxid = changes_soon ? "" : zxid;
    const said = JSON.stringify(found);
    if (said !== this.drawn) refill(this.element, found.error ? remark(`The hosts cannot be shown: ${found.error}`) : found.group && shown(found));
    this.drawn = said;
  }
}

const when = (/** @type {number} */ ms) => h("time", { title: exactTime(ms) }, time(ms));
const remark = (/** @type {string} */ text) => h("p", { class: "quiet" }, text);

/** @param {any} found */
function shown({ group, lines, line_count, head_count, unreadable_count, fleet, past }) {
  const to = (/** @type {string} */ path) => h("a", { href: link({ view: "tree", path }) }, path);
  const rows = lines.map((/** @type {any} */ each) => [
    [each.host, each.members > 1 && ` (${each.members} times)`],
    each.path && to(each.path),
    h("span", { class: `tag ${TAGS[each.state] ?? ""}` }, claim(each.state)),
    each.version,
    each.problem,
  ]);
  const isShort = fleet.head_count < fleet.expected_count && !unreadable_count;
  const heads = isShort ? h("strong", { class: "warned" }, `${number(fleet.head_count)} of ${counted(fleet.expected_count, "host")}`, fleet.path && ` of ${fleet.path}`) : number(head_count);
  const missing = (past.left ?? []).map((/** @type {any} */ each) => [
    each.host,
    to(each.path),
    h("span", { class: "tag deleted" }, claim("missing")),
    "",
    ["missing since ", when(each.time_ms)],
  ]);
  return [
    past.stopped && h("div", { class: "box stopped" }, h("div", { class: "quiet" }, "The last trial ended at ", when(past.stopped.time_ms), ":"), stopShown(past.stopped)),
    h("h2", {}, "Hosts ", h("small", {}, claim(heads), " in ", to(group))),
    rows.length + missing.length > 0 && table(["Host", "Path", "State", "Version", "Problem"], [...missing, ...rows]),
    past.left_count > missing.length && remark(`and ${counted(past.left_count - missing.length, "other missing host")}`),
    past.error && remark(`Stopped pushes and missing hosts cannot be shown: ${past.error}`),
    line_count > rows.length && remark(`and ${counted(line_count - rows.length, "other")}, which "zkstore hosts" lists`),
    unreadable_count > 0 && remark(`You may not read ${counted(unreadable_count, "report")}.`),
  ];
}
