/** The controls for an ACL's entries. */
import { choice } from "./dialog.js";
import { button, fill, h } from "./dom.js";
import { roleChoice } from "./roles.js";
import { RIGHTS } from "./writes.js";

/** @typedef {import("./writes.js").Entry} Entry */

const SCHEMES = { world: "world", role: "role", auth: "auth", digest: "digest", sasl: "sasl", ip: "ip", x509: "x509", super: "super" };

/** Return the controls for an ACL. They change `entries` in place. @param {Entry[]} entries @returns {HTMLElement} */
export function aclEditor(entries) {
  const list = h("div", { class: "acl-edit" });
  const hint = "For digest, enter a user and a password (only a hash is stored), or user:hash. For auth, leave the field empty: it means your own login.";
  const add = button({ icon: "add", text: "Add an entry", onclick: () => change(() => entries.push({ scheme: "world", id: "anyone", may: ["read"] })) });
  const draw = () => {
    const rows = entries.map((entry, index) => entryShown(entry, () => change(() => entries.splice(index, 1))));
    fill(list, rows, add, h("small", {}, hint));
  };
  const change = (/** @type {() => any} */ edit) => {
    edit();
    draw();
    add.focus(); // the focused button was just replaced
    list.dispatchEvent(new Event("input", { bubbles: true }));
  };
  draw();
  return list;
}

/** @param {Entry} entry @param {() => void} remove */
function entryShown(entry, remove) {
  const scheme = choice(SCHEMES, entry.scheme, "scheme");
  const first = { scheme: entry.scheme, id: entry.id };
  const who = h("input", { "aria-label": "Who", value: entry.id, oninput: () => (entry.id = withoutOldHash(who.value, first)) });
  const password = h("input", {
    type: "password",
    "aria-label": "New password",
    placeholder: "New password",
    autocomplete: "new-password",
    value: entry.password,
    hidden: entry.scheme !== "digest",
    oninput: () => (entry.password = password.value),
  });
  const role = roleChoice(entry);
  const holder = h("span", { class: "holder" });
  const showHolder = () => {
    if (entry.scheme !== "role") return fill(holder, who);
    fill(holder, role.select);
    role.load();
  };
  showHolder();
  scheme.addEventListener("change", () => {
    entry.scheme = scheme.value;
    // An id means nothing in another scheme: "anyone" would become the name of a user.
    entry.id = who.value = entry.scheme === first.scheme ? first.id : entry.scheme === "world" ? "anyone" : "";
    entry.password = password.value = "";
    password.hidden = entry.scheme !== "digest";
    showHolder();
  });
  const rights = RIGHTS.map((right) => {
    const box = h("input", { type: "checkbox", checked: entry.may.includes(right), onchange: () => toggle(entry, right) });
    return h("label", { class: "check" }, box, right);
  });
  return h("fieldset", {}, scheme, holder, password, rights, button({ icon: "close", label: "Remove this entry", onclick: remove }));
}

/**
 * Drop the hash of a renamed digest user, so that the server asks for a password. The hash fits only the old name.
 * @param {string} id @param {{scheme: string, id: string}} first the entry before it was edited
 */
function withoutOldHash(id, first) {
  const [user, hash] = id.split(":");
  return first.scheme === "digest" && id !== first.id && hash === first.id.split(":")[1] ? user : id;
}

/** @param {Entry} entry @param {string} right */
function toggle(entry, right) {
  entry.may = entry.may.includes(right) ? entry.may.filter((each) => each !== right) : [...entry.may, right];
}
