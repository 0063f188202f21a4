import { apiPost } from "./api.js";

const HOLDS = "holds-ephemerals";

/** A browser allows six connections per server. These localStorage slots let its tabs keep four of them open. */
const PLACES = ["listener-1", "listener-2", "listener-3", "listener-4"];
/** A tab that has not renewed its slot for this long counts as closed. */
const GONE_MS = 5000;
/** How long a tab without a slot stays connected, and how long it then waits. */
const VISIT_MS = 500;
const REST_MS = 4000;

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
 * connected only while it is visible. If more than four are visible, the others connect briefly every few seconds.
 */
export class Live {
  /**
   * @param {(change: {path: string, what: string}) => void} onChange
   * @param {(facts: any) => void} onFacts
   * @param {(isConnected: boolean) => void} onState
   */
  constructor(onChange, onFacts, onState) {
    this.id = crypto.randomUUID?.() ?? Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16)).join("");
    /** @type {Record<string, any>} */
    this.known = {};
    this.waiting = 0;
    this.turns = 0;
    /** @type {EventSource | null} */
    this.source = null;
    this.hears = { onChange, onFacts, onState };
    this.leaving = 0;
    this.resting = 0;
    document.addEventListener("visibilitychange", () => this.takeTurns());
    addEventListener("pagehide", () => this.giveUpPlace());
    addEventListener("storage", () => this.resting && this.hasPlace() && this.takeTurns());
    this.takeTurns();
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

  /** Connect, or release the connection if the tab is hidden. */
  takeTurns() {
    if (document.hidden && !sessionStorage.getItem(HOLDS)) {
      this.stop();
      this.giveUpPlace();
    } else if (!this.source) {
      this.stop();
      this.source = this.listen();
    }
  }

  stop() {
    clearTimeout(this.leaving);
    clearTimeout(this.resting);
    this.leaving = this.resting = 0;
    this.source?.close();
    this.source = null;
  }

  rest() {
    this.stop();
    this.resting = window.setTimeout(() => this.takeTurns(), REST_MS);
  }

  listen() {
    const { onChange, onFacts, onState } = this.hears;
    const source = new EventSource(`/api/live?id=${this.id}`);
    source.addEventListener("open", () => {
      onState(true);
      this.say();
    });
    source.addEventListener("error", () => {
      onState(false);
      if (source.readyState === EventSource.CLOSED) setTimeout(reloadWhenReady, 3000);
    });
    source.addEventListener("change", (event) => onChange(JSON.parse(event.data)));
    source.addEventListener("facts", (event) => {
      onFacts(JSON.parse(event.data));
      if (!this.leaving && !this.hasPlace()) this.leaving = window.setTimeout(() => this.rest(), VISIT_MS);
    });
    return source;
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
