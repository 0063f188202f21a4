import { counted } from "./display.js";
import { h } from "./dom.js";
import { link } from "./router.js";

const SHOWN = 5;

/** Describe a push that its trial has stopped. @param {any} stopped */
export function stopShown({ path, label, hosts, host_count, has_failed, is_aborted }) {
  const reasons = hosts.map((/** @type {any} */ each) => h("div", has_failed ? {} : { class: "quiet" }, has_failed ? [each.host, ": ", each.reason] : ["It was waiting for ", each.host, "."]));
  return [
    h("strong", { class: "warned" }, label ? `Push ${label} stopped` : "Push stopped"),
    ". Nothing was written to ",
    h("a", { href: link({ view: "tree", path, at: "", tab: "" }) }, path),
    ".",
    is_aborted && h("div", {}, "Somebody else has ended the trial, as push --at-once does."),
    !is_aborted && !has_failed && h("div", {}, "No host has reported a failure. The push was interrupted, or gave up; its output says which."),
    reasons.slice(0, SHOWN),
    host_count > SHOWN &&
      h(
        "details",
        {},
        h("summary", {}, `and ${counted(host_count - SHOWN, "more host")}`),
        reasons.slice(SHOWN),
        host_count > hosts.length && h("div", { class: "quiet" }, `The pusher's output names the other ${counted(host_count - hosts.length, "host")}.`),
      ),
  ];
}
