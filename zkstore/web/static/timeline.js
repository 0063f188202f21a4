import { about } from "./about.js";
import { apiGet } from "./api.js";
import { serverNow } from "./clock.js";
import { attempt, note } from "./dialog.js";
import { duration, exactTime, time } from "./display.js";
import { button, fill, h, icon, svg } from "./dom.js";
import { momentOf } from "./parse_time.js";
import { go, here, link } from "./router.js";

const WIDTH = 1000;
const BARS = 100;

/** Files may be years old, so their newest tree is not that of now. */
const latest = () => (about.is_live ? "Now" : "End of the files");

/** The oldest zxid that has a tree, once it is known. */
let firstZxid = 0n;

/** Turn a link to a tree that the history no longer has into text. @param {HTMLElement} anchor */
function checked(anchor) {
  if (BigInt(anchor.dataset.at ?? 0) < firstZxid) {
    anchor.removeAttribute("href");
    anchor.title = "The history does not reach back to this tree";
    anchor.hidden = anchor.matches(".button, .before");
  }
  return anchor;
}

/** Return a link to the tree as of a zxid. @param {Partial<import("./router.js").Place>} place @param {string} text @param {object} [props] */
export const pastLink = (place, text, props) => checked(h("a", { href: link({ view: "tree", ...place }), "data-at": place.at, ...props }, text));

/**
 * A slider over the whole history, with bars that show the write rate. Busy periods get more width than quiet ones,
 * so that a busy minute can be found in a month.
 */
export class Timeline {
  /** @param {() => Promise<any>} settled resolves when the last navigation has been rendered */
  constructor(settled) {
    this.settled = settled;
    this.element = /** @type {HTMLElement} */ (document.getElementById("time"));
    this.first = 0;
    this.last = 0;
    /** @type {number[]} */
    this.times = [];
    /** The time of each zxid, or null if it is unknown. @type {Map<string, number | null>} */
    this.told = new Map();
    /** @type {number | null} the slider position that has not been navigated to yet */
    this.wanted = null;
    this.isFollowing = false;
    this.learntFor = "";
    this.moment = h("output");
    this.bars = h("div", { class: "bars", "aria-hidden": "true" });
    this.more = h("div", { class: "actions" });
    /** @type {HTMLInputElement} */
    this.slider = h("input", { type: "range", min: 0, max: WIDTH, step: 1, "aria-label": "Moment", oninput: () => this.move() });
    /** @type {HTMLInputElement} */
    this.exact = h("input", {
      class: "exact",
      "aria-label": "Go to a time or zxid",
      enterkeyhint: "go",
      placeholder: "2h ago, 14:30, 0x2a",
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        if (event.key === "Enter" && this.exact.value.trim()) attempt(() => this.goTo(this.exact.value));
        if (event.key !== "Escape") return;
        if (!this.exact.value) go({ at: "" });
        this.exact.value = "";
      },
    });
  }

  /** Go to a point in time that the user typed. If it is invalid, stay and show the error. @param {string} text */
  async goTo(text) {
    let at = momentOf(text, serverNow());
    if (at.startsWith("@") && Number(at.slice(1)) < this.first) {
      at = `@${this.first}`;
      note(`History begins at ${time(this.first)}, so that moment is shown`);
    }
    try {
      await apiGet("znode", { path: "/", at });
    } catch (error) {
      if (/** @type {import("./api.js").ApiError} */ (error).status !== 403) throw error;
    }
    this.exact.value = "";
    this.slider.focus(); // keyboard shortcuts do not work in a text field
    go({ at });
  }

  /** Fetch the range of the retained history. */
  async learn() {
    if (!about.sees_past) return;
    const reach = await apiGet("reach");
    firstZxid = BigInt(reach.first_zxid);
    for (const anchor of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-at]"))) checked(anchor);
    this.times = reach.ticks.map((/** @type {[string, number]} */ tick) => tick[1]).sort((/** @type {number} */ one, /** @type {number} */ other) => one - other);
    this.zxids = new Map(reach.ticks);
    this.first = reach.first_ms ?? 0;
    this.last = Math.max(reach.last_ms ?? 0, this.first + 1);
    fill(this.bars, this.drawn());
    this.draw();
  }

  draw() {
    const { at } = here();
    document.body.classList.toggle("is-past", Boolean(at));
    if (!(this.first || at) || !about.sees_past) {
      const isDated = !about.is_live && this.last > 1;
      return fill(this.element, isDated && [h("span", { class: "moment" }, icon("clock"), `As of ${exactTime(this.last)}`), h("span", { class: "quiet" }, "These files have no history.")]);
    }
    if (!this.first && at !== this.learntFor) {
      this.learntFor = at; // a new server had no history when the page last asked
      this.learn().catch(() => {});
    }
    this.slider.disabled = !this.first;
    if (!this.element.contains(this.slider)) {
      fill(this.element, h("span", { class: "moment" }, icon("clock"), this.moment), h("div", { class: "strip" }, this.bars, this.slider), this.exact, this.more);
    }
    const chosen = at ? this.timeOf(at) : this.last;
    const isThere = this.wanted !== null || (at && this.timeAt(Number(this.slider.value)) === chosen);
    if (!isThere) this.slider.value = String(this.position(chosen ?? this.near(at)));
    this.say(at ? `As of ${chosen ? time(chosen) : at}` : latest());
    fill(
      this.more,
      at
        ? [
            h("a", { class: "button since", href: link({ view: "changes" }), title: "What changed since", "aria-label": "What changed since" }, icon("changes"), h("span", {}, "What changed since")),
            button({ text: about.is_live ? "Back to now" : "Back to the end", kind: "main", onclick: () => go({ at: "" }) }),
          ]
        : h("span", { class: "quiet reach" }, `${duration(this.last - this.first)} of history`),
    );
  }

  /** @param {string} text */
  say(text) {
    fill(this.moment, text);
    this.slider.setAttribute("aria-valuetext", text);
  }

  /** Navigate to the slider's position. While one navigation is in flight, only the latest position is kept. */
  async move() {
    this.wanted = Number(this.slider.value);
    this.say(this.wanted === WIDTH ? latest() : `As of ${time(this.timeAt(this.wanted))}`);
    if (this.isFollowing) return;
    this.isFollowing = true;
    try {
      while (this.wanted !== null) {
        const place = this.wanted;
        this.wanted = null;
        go({ at: place === WIDTH ? "" : `@${this.timeAt(place)}` }, true);
        await this.settled();
      }
    } finally {
      this.isFollowing = false;
    }
  }

  /** Return the slider position for a time. @param {number} ms */
  position(ms) {
    return Math.round((WIDTH * ((ms - this.first) / (this.last - this.first) + this.written(ms))) / 2);
  }

  /** Return the fraction of all writes that had happened by this time, from 0 to 1. @param {number} ms */
  written(ms) {
    const { times } = this;
    const next = times.findIndex((time) => time > ms);
    if (next < 0) return 1;
    if (!next) return 0;
    return (next - 1 + (ms - times[next - 1]) / (times[next] - times[next - 1])) / (times.length - 1);
  }

  /** @param {number} place */
  timeAt(place) {
    let [low, high] = [this.first, this.last];
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.position(middle) < place) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Return the time of a URL's `at` value. For a zxid, return null until the server has resolved it. @param {string} at @returns {number | null} */
  timeOf(at) {
    if (at.startsWith("@")) return Number(at.slice(1));
    if (!this.told.has(at)) {
      this.told.set(at, null);
      this.learnTime(at).catch(() => this.told.delete(at));
    }
    return this.told.get(at) ?? null;
  }

  /** @param {string} at */
  async learnTime(at) {
    this.told.set(at, (await apiGet("moment", { at })).time_ms);
    if (here().at === at) this.draw();
  }

  /** Estimate a zxid's time from the known ticks. @param {string} at */
  near(at) {
    const zxid = /^0x[0-9a-f]+$/i.test(at) ? BigInt(at) : null;
    if (zxid === null) return this.last;
    let found = this.first;
    for (const [known, ms] of this.zxids ?? []) if (BigInt(known) <= zxid) found = ms;
    return found;
  }

  /** @returns {SVGElement} */
  drawn() {
    const counts = new Array(BARS).fill(0);
    for (const ms of this.times) counts[Math.min(BARS - 1, Math.floor((this.position(ms) / WIDTH) * BARS))]++;
    const most = Math.max(...counts, 1);
    const bars = counts.map((count, index) => {
      const height = count ? 4 + 20 * Math.sqrt(count / most) : 1;
      return svg("rect", { x: index * 10 + 1, y: 26 - height, width: 8, height, rx: 1 });
    });
    return svg("svg", { viewBox: `0 0 ${WIDTH} 26`, preserveAspectRatio: "none" }, ...bars);
  }
}
