import { fill, h } from "./dom.js";

/** Holds an editor's control. After a conflict, it shows the other version beside it, and what has changed. */
export class Conflict {
  /** @param {HTMLElement} control */
  constructor(control) {
    this.changes = h("div", { class: "part", hidden: true });
    this.label = h("h3", { hidden: true }, "Your version");
    this.theirs = h("div", { hidden: true });
    this.element = h("div", { class: "conflict" }, this.changes, h("div", { class: "sides" }, h("div", {}, this.label, control), this.theirs));
    this.count = 0;
  }

  /** Earlier changes stay, because the next writer may have dropped them. @param {HTMLElement} change @param {HTMLElement[]} version */
  add(change, ...version) {
    const again = this.count++ ? " again" : "";
    const news = h("p", { class: "alarm", tabindex: "-1" }, `Somebody else has changed this znode${again}, so nothing was saved. Take what you need from their version into yours, and save again.`);
    this.changes.querySelector(".alarm")?.remove();
    for (const earlier of this.changes.querySelectorAll("details")) earlier.open = false;
    this.changes.prepend(news, h("details", { open: true }, h("summary", {}, again ? `Their change ${this.count}` : "Their change"), change));
    fill(this.theirs, h("h3", {}, "Their version, as stored now"), version);
    this.changes.hidden = this.label.hidden = this.theirs.hidden = false;
    news.focus();
  }
}
