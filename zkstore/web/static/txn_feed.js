import { apiGet } from "./api.js";
import { button, h } from "./dom.js";
import { markFailure, markIfLate } from "./freshness.js";
import { REFUSED_MS_MAX } from "./refresh.js";
import { rerender } from "./router.js";

/** Fetches the txns that are newer than a displayed list, for as long as the list is shown. */
export class TxnFeed {
  /** @param {number} pauseMs the pause after each request */
  constructor(pauseMs) {
    this.pauseMs = pauseMs;
    /**
     * The list, the znode that it covers, and its newest zxid. A pinned list cannot take new txns, and gets `outdate`.
     * A request belongs to its list, so that one that hangs does not hold up the next list.
     * @type {{list: HTMLElement, path: string, zxid: string, isPinned?: boolean, isAsking?: boolean} | null}
     */
    this.known = null;
    /** Whether to include the writes of trials. */
    this.all = false;
  }

  /**
   * If the server's zxid is newer than the list, fetch the new txns and pass them to `take`.
   * @param {{zxid?: string}} facts @param {(found: any, known: {list: HTMLElement, path: string, isPinned?: boolean}) => Promise<void>} take
   */
  async hear({ zxid }, take) {
    const { known } = this;
    if (!known?.list.isConnected || known.isAsking || !zxid || BigInt(zxid) <= BigInt(known.zxid)) return;
    known.isAsking = true;
    let { pauseMs } = this;
    try {
      const found = await markIfLate(known.list, apiGet("txns", { path: known.path, after: known.zxid, all: String(this.all), stopped: "true" }));
      if (this.known !== known) return; // the user has navigated away
      await markIfLate(known.list, take(found, known));
      known.zxid = found.until; // not earlier, or a failure would lose these txns
      markFailure(known.list, null);
    } catch (error) {
      markFailure(known.list, /** @type {Error} */ (error)); // the next status event retries
      if (/** @type {import("./api.js").ApiError} */ (error).status === 403) pauseMs = REFUSED_MS_MAX;
    } finally {
      setTimeout(() => (known.isAsking = false), pauseMs);
    }
  }

  /** Say that the list lacks newer changes, and stop asking. */
  outdate() {
    this.known?.list.prepend(h("div", { class: "notice outdated" }, h("p", {}, "There are newer changes, which this list lacks."), button({ text: "Read it again", onclick: rerender })));
    this.known = null;
  }
}
