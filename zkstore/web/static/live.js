import { apiPost } from "./api.js";
import { since } from "./freshness.js";

const HOLDS = "holds-ephemerals";

/** A browser allows six connections per server. These localStorage slots let its tabs keep four of them open. */
const PLACES = ["listener-1", "listener-2", "listener-3", "listener-4"];
/** A tab that has not renewed its slot for this long counts as closed. */
const GONE_MS = 5000;
/** The server sends its status every second. After this long without one, the tab asks for it. */
const QUIET_MS = 1500;
const POLL_TIMEOUT_MS = 8000;
/** A stream that has been quiet for this long is replaced, because a connection can die without an error. */
const DEAD_MS = 30_000;
const TICK_MS = 500;

/** The storage that all tabs share, or null if the browser blocks it. */
const shared = (() => {
  try {
    return localStorage;
  } catch {
    return null;
  }
})();

/** Keep this tab connected even when hidden, because the ephemeral znode that it created needs an open stream. */
export const hold = () => sessionStorage.setItem(HOLDS, "yes");

/**
 * Receives live updates as server-sent events. After a reconnect, it resends what it knows and gets the missed changes.
 *
 * All tabs share the browser's six connections to a server, and a seventh request would wait forever. So a tab stays
 * connected only while it is visible, and only four tabs do. A visible tab polls whenever no stream brings it news: it
 * may have no slot, the server may refuse the stream, or a proxy may buffer it.
 */
export class Live {
  /**
   * @param {(change: {path: string, what: string}) => void} onChange
   * @param {(facts: any) => void} onFacts gets null if the server has failed to answer
   * @param {() => void} onReconnect
   */
  constructor(onChange, onFacts, onReconnect) {
    this.id = crypto.randomUUID?.() ?? Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16)).join("");
    /** @type {Record<string, any>} */
    this.known = {};
    this.waiting = 0;
    this.turns = 0;
    /** @type {EventSource | null} */
    this.source = null;
    this.hears = { onChange, onFacts, onReconnect };
    this.streamedMs = this.heardMs = Date.now();
    this.isPolling = this.wasOpen = this.isReloading = false;
    document.addEventListener("visibilitychange", () => this.tick());
    addEventListener("pagehide", () => this.giveUpPlace());
    setInterval(() => this.tick(), TICK_MS);
    this.tick();
  }

  /** Claim or renew a slot. @returns {boolean} whether this tab has one */
  hasPlace() {
    if (!shared) return true;
    const taken = PLACES.map((place) => (shared.getItem(place) ?? "").split(" "));
    const own = taken.findIndex(([id]) => id === this.id);
    const place = own >= 0 ? own : taken.findIndex(([, said]) => !(Date.now() - Number(said ?? 0) < GONE_MS));
    if (place >= 0) shared.setItem(PLACES[place], `${this.id} ${Date.now()}`);
    return place >= 0;
  }

  giveUpPlace() {
    for (const place of PLACES) if (shared?.getItem(place)?.startsWith(this.id)) shared.removeItem(place);
  }

  /** Connect or poll as needed, or release the connection if the tab is hidden. */
  tick() {
    if (document.hidden && !sessionStorage.getItem(HOLDS)) {
      this.stop();
      return this.giveUpPlace();
    }
    const hasPlace = this.hasPlace();
    if (!hasPlace || since(this.streamedMs) > DEAD_MS) this.stop();
    if (hasPlace) this.source ??= this.listen();
    if (since(this.heardMs) > QUIET_MS) this.poll();
  }

  stop() {
    this.source?.close();
    this.source = null;
  }

  listen() {
    const { onChange, onFacts, onReconnect } = this.hears;
    const source = new EventSource(`/api/live?id=${this.id}`);
    this.streamedMs = Date.now();
    source.addEventListener("open", () => {
      if (this.wasOpen) onReconnect();
      this.wasOpen = true;
      this.say();
    });
    source.addEventListener("error", () => this.poll()); // a proxy may end the stream of a sound server
    source.addEventListener("change", (event) => onChange(JSON.parse(event.data)));
    source.addEventListener("facts", (event) => {
      this.streamedMs = this.heardMs = Date.now();
      this.hasPlace(); // the timers of a hidden tab are too slow to renew its slot
      onFacts(JSON.parse(event.data));
    });
    return source;
  }

  async poll() {
    if (this.isPolling) return;
    this.isPolling = true;
    const { heardMs } = this;
    const found = await apiPost("poll", { znodes: this.known }, AbortSignal.timeout(POLL_TIMEOUT_MS)).catch((error) => ({ error }));
    this.isPolling = false;
    if (heardMs !== this.heardMs) return; // the stream has said something newer
    this.heardMs = Date.now();
    this.hears.onFacts(found.facts ?? null);
    for (const change of found.changes ?? []) this.hears.onChange(change);
    const isRefused = found.error && (found.error.kind === "NoAuth" || this.source?.readyState === EventSource.CLOSED);
    if (isRefused && !this.isReloading) {
      this.isReloading = true;
      setTimeout(reloadWhenReady, 3000);
    }
  }

  /** Set the watched znodes. @param {Record<string, any>} znodes each path's last known Stat fields, or null if it is missing */
  show(znodes) {
    this.known = znodes;
    clearTimeout(this.waiting);
    this.waiting = window.setTimeout(() => this.say(), 50);
  }

  async say() {
    if (this.source?.readyState !== EventSource.OPEN) return;
    try {
      await apiPost("show", { id: this.id, znodes: this.known, turn: ++this.turns });
    } catch {
      // The list is sent again on the next connection.
    }
  }
}

/**
 * Reload the page once the server answers, because a proxy's error page would stay forever. Also wait until no dialog is
 * open, so that the user's input is not lost. A proxy's redirect to its login page counts as an answer.
 */
export async function reloadWhenReady() {
  const response = await fetch("/api/about", { redirect: "manual" }).catch(() => null);
  if (response && response.status < 500 && !document.querySelector("dialog[open]")) location.reload();
  else setTimeout(reloadWhenReady, 1000);
}
