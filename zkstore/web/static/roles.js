/** Roles in an ACL: the choice of one in the editor, and the list of their members. */
import { apiGet } from "./api.js";
import { serverNow } from "./clock.js";
import { counted, time } from "./display.js";
import { fill, h } from "./dom.js";

/** @typedef {import("./writes.js").Entry} Entry */
/** @typedef {{members: string[], managers: string[]}} Role */

const OPEN_LOGINS_MAX = 20;

/** Return a control that chooses the role of `entry`, and a function that fills it. @param {Entry} entry */
export function roleChoice(entry) {
  const select = h("select", { "aria-label": "Role", onchange: () => (entry.id = select.value) });
  const draw = (/** @type {string[]} */ names, /** @type {string} */ prompt) => {
    const chosen = entry.id;
    const options = [...new Set([chosen, ...names])];
    fill(select, options.map((name) => h("option", { value: name, selected: name === chosen }, name || prompt)));
  };
  const load = async () => {
    draw([], "Loading …");
    try {
      const { names } = await apiGet("roles");
      draw(names, names.length ? "Choose a role …" : "No roles yet: see zkstore access --help");
    } catch (error) {
      draw([], `Cannot list the roles: ${/** @type {Error} */ (error).message}`);
    }
  };
  return { select, load };
}

/** Return an element that comes to show today's members of the roles that an ACL names. @param {Entry[]} acl */
export function roleMembers(acl) {
  const named = [...new Set(acl.filter((entry) => entry.scheme === "role").map((entry) => entry.id))];
  if (!named.length) return null;
  const element = h("section", { class: "roles", "aria-label": "Roles" });
  const when = h("p", { class: "quiet" }, `The roles are shown as they were at ${time(serverNow())}, when this tab was opened.`);
  apiGet("roles", { names: named.join(",") }).then(
    ({ names, roles }) => fill(element, named.map((name) => roleShown(name, names.includes(name), new Map(Object.entries(roles)).get(name))), when),
    (error) => fill(element, h("p", { class: "alarm" }, `Cannot show the members of the roles: ${error.message}`)),
  );
  return element;
}

/** @param {string} name @param {boolean} exists @param {Role} [role] absent if the user may not see it */
function roleShown(name, exists, role) {
  if (!exists) return h("p", {}, `There is no role ${name}, so its entry admits nobody.`);
  if (!role) return h("p", { class: "quiet" }, `Only the members and managers of the role ${name} may see who is in it.`);
  return h(
    "details",
    { open: role.members.length <= OPEN_LOGINS_MAX },
    h("summary", {}, `The role ${name} has ${counted(role.members.length, "member")}`),
    h("ul", {}, role.members.map((login) => h("li", {}, login))),
    h("p", { class: "quiet" }, `Managed by ${[...role.managers, "super"].join("; ")}.`),
  );
}
