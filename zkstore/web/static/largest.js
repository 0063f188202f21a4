import { apiGet } from "./api.js";
import { serverNow } from "./clock.js";
import { size, time } from "./display.js";
import { button, fill, h, table } from "./dom.js";
import { fillOrExplain } from "./fallbacks.js";
import { link } from "./router.js";
import { doing } from "./writes.js";

/** @param {any} found */
export function largestShown({ znodes, is_cut }) {
  const rows = znodes.map((/** @type {any} */ { path, bytes }) => [h("a", { href: link({ view: "tree", path }) }, path), size(bytes)]);
  return [
    rows.length ? table(["Znode", "Data"], rows, "figures") : h("p", { class: "quiet box" }, "No znode that you may read has data."),
    is_cut && h("small", {}, "The search stops after two million znodes. ", h("code", {}, "zkstore inspect DIR top --by data"), " reads all."),
  ];
}

/** Return a server's section of the largest znodes. It searches only on request, because that reads the whole tree. */
export function largestOnRequest() {
  const list = h("div", { class: "part" });
  const when = h("small");
  const find = async () => {
    const beginMs = serverNow();
    fill(when, "Searching …");
    fill(list);
    await fillOrExplain(list, "the largest znodes", async () => {
      fill(list, largestShown(await apiGet("largest", { path: "/" }).finally(() => fill(when))));
      fill(when, `at ${time(beginMs)}, of those that you may read`);
    });
  };
  const title = h("div", { class: "title" }, h("h2", {}, "Largest znodes"), when, button({ text: "Find the largest", onclick: doing(find) }));
  return h("section", { class: "part", "aria-label": "Largest znodes" }, title, list);
}
