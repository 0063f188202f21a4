import { apiGet } from "./api.js";
import { markFailure } from "./freshness.js";

/** Fetches the txns that are newer than a displayed list, for as long as the list is shown. */
export class TxnFeed {
  /** @param {number} pauseMs the pause after each request */
  constructor(pauseMs) {
    this.pauseMs = pauseMs;
    /** The list, the znode that it covers, and its newest zxid. @type {{list: HTMLElement, path: string, zxid: string} | null} */
    this.known = null;
    this.isAsking = false;
    /** Whether to include the writes of trials. */
    this.all = false;
  }

  /**
   * If the server's zxid is newer than the list, fetch the new txns and pass them to `take`.
   * @param {{zxid?: string}} facts @param {(found: any, known: {list: HTMLElement, path: string}) => Promise<void>} take
   */
  async hear({ zxid }, take) {
    const { known } = this;
    if (!known?.list.isConnected || this.isAsking || !zxid || BigInt(zxid) <= BigInt(known.zxid)) return;
    this.isAsking = true;
    try {
      const found = await apiGet("txns", { path: known.path, after: known.zxid, all: String(this.all) });
      if (this.known !== known) return; // the user has navigated away
      known.zxid = found.until;
      await take(found, known);
      markFailure(known.list, null);
    } catch (error) {
      markFailure(known.list, /** @type {Error} */ (error)); // the next status event retries
    } finally {
      setTimeout(() => (this.isAsking = false), this.pauseMs);
    }
  }
}
