import { apiGet, apiPost } from "./api.js";
import { choice, dialog, field } from "./dialog.js";
import { h } from "./dom.js";

/**
 * The server's name and release, and the current user's identity and rights.
 * @typedef {{name: string, release: string, is_live: boolean, zxid: string | null, may_write: boolean, sees_past: boolean, has_old_token: boolean,
 *   demands_log_in: boolean, is_super: boolean, who: string[], light: string, import_bytes_max: number, warnings: string[]}} About
 */

/** @type {About} */
export const about = {
  name: "",
  release: "",
  is_live: false,
  zxid: null,
  may_write: false,
  sees_past: true,
  has_old_token: false,
  demands_log_in: false,
  is_super: false,
  who: [],
  light: "",
  import_bytes_max: 0,
  warnings: [],
};

export async function learn() {
  Object.assign(about, await apiGet("about"));
}

/** @param {object} who */
async function become(who) {
  await apiPost("login", who);
  const openDialogs = () => document.querySelectorAll("dialog[open]").length;
  if (openDialogs() === 1) return location.reload();
  // A reload now would lose what the user has entered. The timer lets one dialog follow another.
  document.addEventListener("close", () => setTimeout(() => openDialogs() || location.reload()), true);
  for (const refusal of document.querySelectorAll("dialog [role=alert]")) refusal.replaceChildren();
  await learn();
}

/** The instructions for logging in as the server's owner. */
export const ownerHint = () => ["If you run this server, open the link that ", h("code", {}, "zkstore link"), " prints on its machine."];

/** Show the login dialog. After a login, the page reloads with the new user's rights. */
export function logIn() {
  const name = h("input", { name: "user", autocomplete: "username" });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password" });
  const schemes = { digest: "digest (a user and password, as in addauth)", sasl: "sasl (a user configured on the server)" };
  const scheme = choice(schemes, "digest", "scheme");
  dialog({
    title: "Log in",
    does: "Log in",
    isDraft: false,
    body: [
      h("p", { class: "box" }, ...ownerHint()),
      field("Method", scheme),
      field("User", name),
      field("Password", password),
    ],
    act: () => become({ scheme: scheme.value, user: name.value, password: password.value }),
  });
}

export async function logOut() {
  await apiPost("logout");
  location.reload();
}
