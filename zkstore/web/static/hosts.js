import { apiGet } from "./api.js";
import { counted, number } from "./display.js";
import { h, table } from "./dom.js";
import { refill } from "./focus.js";
import { claim } from "./freshness.js";
import { Refresher } from "./refresh.js";
import { link } from "./router.js";

const TAGS = /** @type {Record<string, string>} */ ({ current: "created", failed: "deleted", behind: "deleted" });

/** The hosts of a pushed folder or file, and the version that each runs. It is empty and idle at any other znode. */
export class HostsPanel {
  constructor() {
    this.element = h("div", { class: "uses hosts" });
    this.path = this.drawn = "";
    /** The zxid of the table, or "" if the table may change without a txn. */
    this.zxid = "";
    this.refresher = new Refresher(this.element, () => this.ask(), (answer) => this.draw(answer), {
      pauseMs: 0,
      health: ({ lines }) => lines?.filter((/** @type {any} */ each) => TAGS[each.state] === "deleted") ?? null,
    });
  }

  /** @param {string} path "" for none */
  turnTo(path) {
    if (path !== this.path) {
      this.path = path;
      this.drawn = this.zxid = "";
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
  ask() {
    return apiGet("hosts", { path: this.path }).catch((error) => {
      if (this.drawn && error.status !== 403) throw error;
      return { error: error.message };
    });
  }

  /** @param {any} answer */
  draw({ zxid, changes_soon, ...found }) {
    this.zxid = changes_soon ? "" : zxid;
    const said = JSON.stringify(found);
    if (said !== this.drawn) refill(this.element, found.error ? remark(`The hosts cannot be shown: ${found.error}`) : found.group && shown(found));
    this.drawn = said;
  }
}

const remark = (/** @type {string} */ text) => h("p", { class: "quiet" }, text);

/** @param {any} found */
function shown({ group, lines, line_count, head_count, unreadable_count }) {
  const to = (/** @type {string} */ path) => h("a", { href: link({ view: "tree", path }) }, path);
  const rows = lines.map((/** @type {any} */ each) => [
    [each.host, each.members > 1 && ` (${each.members} times)`],
    each.path && to(each.path),
    h("span", { class: `tag ${TAGS[each.state] ?? ""}` }, claim(each.state)),
    each.version,
    each.problem,
  ]);
  return [
    h("h2", {}, "Hosts ", h("small", {}, claim(number(head_count)), " in ", to(group))),
    rows.length > 0 && table(["Host", "Path", "State", "Version", "Problem"], rows),
    line_count > rows.length && remark(`and ${counted(line_count - rows.length, "other")}`),
    unreadable_count > 0 && remark(`You may not read ${counted(unreadable_count, "report")}.`),
  ];
}
