import { about } from "./about.js";
import { apiGet, bytes, wholeData } from "./api.js";
import { difference } from "./diff.js";
import { ago, clientAddress, exactTime, time } from "./display.js";
import { button, fill, h } from "./dom.js";
import { comparable } from "./formats.js";
import { aclDifference } from "./preview.js";
import { link } from "./router.js";
import { undo } from "./subtrees.js";
import { doing } from "./writes.js";

const DONE = /** @type {Record<string, string>} */ ({
  found: "oldest known version",
  created: "created",
  data: "changed",
  acl: "ACL changed",
  deleted: "deleted",
});

/**
 * The format and version that the user selected for a znode. "" means the detected format, or the newest version.
 * @typedef {{path: string, format: import("./formats.js").Format | "", version: string}} Chosen
 */

/** Render a znode's versions on the left, and the selected one's diff on the right. @param {HTMLElement} body @param {Chosen} chosen */
export async function versions(body, chosen) {
  const { path } = chosen;
  fill(body, h("p", { class: "quiet" }, "Reading the history …"));
  const { versions: found, is_cut: isCut } = await apiGet("versions", { path });
  if (!found.length) return fill(body, h("p", { class: "quiet box" }, "You may not see this znode's history, because its earlier ACL did not let you read it."));
  const compared = h("div", { class: "compared" });
  const items = found.map((/** @type {any} */ version, /** @type {number} */ index) =>
    h(
      "button",
      {
        type: "button",
        class: `version ${version.what.replace(" ", "-")}`,
        onclick: () => {
          chosen.version = index || version.is_trial ? version.zxid : "";
          choose(index);
        },
      },
      h("strong", {}, version.what === "data" ? `Version ${version.version}${version.is_trial ? ", by a trial" : ""}` : (DONE[version.what] ?? version.what)),
      h("time", { title: exactTime(version.time_ms) }, version.time_ms ? `${time(version.time_ms)} · ${ago(version.time_ms)}` : "before the history begins"),
      who(version),
    ),
  );
  let chosenNow = -1;
  const choose = async (/** @type {number} */ index) => {
    chosenNow = index;
    items.forEach((/** @type {Element} */ item, /** @type {number} */ at) => item.setAttribute("aria-pressed", String(at === index)));
    const version = found[index];
    const before = found[index + 1];
    const old = before && before.czxid === version.czxid ? before : null;
    const change = version.what === "acl" ? [aclDifference(old?.acl ?? [], version.acl)] : await changeShown(path, old, version);
    if (chosenNow !== index) return; // another version was chosen meanwhile
    fill(
      compared,
      h("div", { class: "value-head" }, [
        h("span", {}, old ? "What changed" : "As it was"),
        h(
          "div",
          { class: "actions" },
          h("a", { class: "button", href: link({ at: version.what === "deleted" ? before?.zxid : version.zxid, tab: "" }) }, "See the tree then"),
          about.may_write && version.what !== "found" && !version.is_trial
            ? button({ icon: "undo", text: "Undo this", onclick: doing(() => undo("Undo this change", { what: "txn", path, at: version.zxid })) })
            : null,
        ),
      ]),
      change,
    );
  };
  fill(
    body,
    h("div", { class: "versions" }, h("div", { class: "version-list", role: "group", "aria-label": "Versions" }, items), compared),
    isCut ? h("p", { class: "quiet" }, "There are older versions. ", h("code", {}, "zkstore inspect DIR history PATH"), " lists them all.") : null,
  );
  await choose(Math.max(0, found.findIndex((/** @type {any} */ version) => (chosen.version ? version.zxid === chosen.version : !version.is_trial))));
}

/** Render a version's diff. @param {string} path @param {any} old the previous version, or null @param {any} version */
async function changeShown(path, old, version) {
  const nothing = { data: "", is_whole: true };
  const both = /** @type {const} */ ([old ?? nothing, version]);
  const isLong = both.some((each) => !each.is_whole);
  const whole = isLong && (await Promise.all(both.map((each) => (each.is_whole ? bytes(each.data) : wholeData(path, each.zxid)))).catch(() => null));
  const [before, after] = whole || both.map((each) => bytes(each.data));
  return [
    difference(...(await comparable(before, after))),
    isLong && !whole ? h("p", { class: "quiet" }, "Only the beginning is compared, because the history no longer has the whole value.") : null,
  ];
}

/** Render the author of a write, as far as the user may see it. @param {{session: string, origin?: {address: string, names: string[]} | null}} what */
export function who({ session, origin }) {
  if (session === "server") return h("small", {}, "by the server itself");
  if (!session) return null;
  const names = origin?.names.length ? origin.names.join(", ") : "";
  const from = origin?.address ? `from ${clientAddress(origin.address)}` : `session ${session}`;
  return h("small", { title: `session ${session}` }, [names, from].filter(Boolean).join(" "));
}
