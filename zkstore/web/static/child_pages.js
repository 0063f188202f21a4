import { apiGet } from "./api.js";

const PAGE = 200;

/** @typedef {{name: string, kind: string, size: number, num_children: number, changed_ms?: number, is_restricted?: boolean, mark?: any}} Row */

/** The children of one znode, fetched in pages as the user scrolls. */
export class ChildPages {
  /**
   * @param {string} path
   * @param {string} at the point in time
   * @param {() => void} changed is called when new rows have arrived
   * @param {string} [name] lists only the children whose names contain this
   */
  constructor(path, at, changed, name = "") {
    this.path = path;
    this.at = at;
    this.name = name;
    this.changed = changed;
    this.total = 0;
    this.matching = 0;
    this.isKnown = false;
    /** @type {import("./api.js").ApiError | null} */
    this.error = null;
    /** @type {any} */
    this.mark = null;
    /** @type {Map<number, Row>} */
    this.rows = new Map();
    /** Stale rows, shown until they are fetched again. Their positions may have changed. @type {Map<number, Row>} */
    this.old = new Map();
    this.refreshed = 0;
    /** @type {Set<number>} */
    this.asked = new Set();
  }

  /** @param {number} index @returns {Row | undefined} */
  row(index) {
    return this.rows.get(index) ?? this.old.get(index);
  }

  /** Fetch the pages that contain these rows. @param {number} first @param {number} last */
  async need(first, last) {
    const pages = [];
    for (let page = Math.floor(first / PAGE); page <= Math.floor(Math.max(first, last - 1) / PAGE); page++) {
      if (!this.asked.has(page)) pages.push(this.fetch(page));
    }
    await Promise.all(pages);
  }

  /** Find a child by name, and fetch its neighbours. @param {string} name @returns {Promise<number>} its index, or -1 */
  async find(name) {
    for (const [index, row] of this.rows) if (row.name === name) return index;
    const found = await this.take({ around: name });
    return found?.index ?? -1;
  }

  /** @param {number} page */
  async fetch(page) {
    this.asked.add(page);
    if (!(await this.take({ first: page * PAGE }))) this.asked.delete(page);
  }

  /** @param {Record<string, string | number>} which @returns {Promise<any>} the response, or null on an error */
  async take(which) {
    const { refreshed } = this;
    try {
      const found = await apiGet("children", { path: this.path, at: this.at, name: this.name, count: PAGE, ...which });
      if (refreshed !== this.refreshed) return this.take(which); // the response may predate the refresh
      this.mark = found.mark;
      this.total = found.total;
      this.matching = found.matching;
      found.rows.forEach((/** @type {Row} */ row, /** @type {number} */ index) => this.rows.set(found.first + index, row));
      this.isKnown = true;
      this.error = null;
      this.changed();
      return found;
    } catch (error) {
      this.error = /** @type {import("./api.js").ApiError} */ (error);
      if (this.error.status === 403) this.mark = null; // or the server would go on reporting that it is closed
      this.isKnown = true;
      this.changed();
      return null;
    }
  }

  /** Mark all rows as stale. They are fetched again when they become visible. */
  async refresh() {
    this.refreshed++;
    this.asked.clear();
    for (const [index, row] of this.rows) this.old.set(index, row);
    this.rows = new Map();
    await this.need(0, 1);
  }
}
