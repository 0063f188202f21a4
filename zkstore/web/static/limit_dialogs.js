/** The dialogs behind the buttons of `limits.js`. */
import { apiGet, apiPost } from "./api.js";
import { choice, dialog, field, note } from "./dialog.js";
import { clientAddress, counted, number } from "./display.js";
import { h } from "./dom.js";
import { rerender } from "./router.js";

/** @typedef {import("./limits.js").Client} Client */

const PATHS = 8;
const SIGN_MS = 250;
const DURATIONS = { 600: "10 minutes", 3600: "1 hour", 86400: "1 day", "": "until it is lifted" };
const RATE_HINT = "On each server. It replaces the target's earlier rate. Further requests wait.";

/** Name the other limits that apply to a target, as the end of a note. @param {any[]} others */
function stillInForce(others) {
  return others.map(({ action, target }) => `. ${target} is still ${action === "refuse" ? "refused" : "limited"}`).join("");
}

/** Ask for confirmation, and then send a command. @param {string} title @param {string} does @param {Element[]} body @param {() => Promise<string>} send */
function confirm(title, does, body, send) {
  const act = async () => {
    note(await send());
    rerender();
  };
  dialog({ title, does, body, act, isDangerous: true, isDraft: false });
}

/** @param {Client} client */
export function limit({ session, host, identity, path }) {
  const targets = [[session, "the session"], [host, "all clients at"], [identity, "all clients of"], [path?.includes("*") ? "" : path, "all requests at and below"]].filter(([target]) => target);
  const target = choice(Object.fromEntries(targets.map(([each, text]) => [each, `${text} ${each}`])), targets[0][0] ?? "", "target");
  const rate = h("input", { type: "number", min: 1, value: 100, required: true });
  const lasts = choice(DURATIONS, "3600", "duration");
  const body = [field("Limit", target), field("Requests per second", rate, RATE_HINT), field("For", lasts)];
  confirm("Limit a rate", "Limit", body, async () => {
    const { others } = await apiPost("limit", { target: target.value, rate: Number(rate.value), duration_s: Number(lasts.value) || null });
    return `${target.value} is limited to ${counted(Number(rate.value), "request")} a second${stillInForce(others)}`;
  });
}

/** @param {string} host */
export function refuse(host) {
  const lasts = choice(DURATIONS, "3600", "duration");
  const body = [h("p", {}, "All servers close the connections of every client at this address, and refuse new ones. Their sessions then expire."), field("For", lasts)];
  confirm(`Refuse ${host}?`, "Refuse", body, async () => {
    const { is_unchanged } = await apiPost("refuse", { target: host, duration_s: Number(lasts.value) || null });
    return is_unchanged ? `${host} is refused for longer already, and that refusal stays` : `${host} is refused`;
  });
}

/** @param {string} session */
export async function end(session) {
  const waiting = setTimeout(note, SIGN_MS, `Asking the servers about session ${session}`); // a silent member delays the answer
  const { selected, absence, troubles } = await apiGet("sessions", { session, count: 0 }).finally(() => clearTimeout(waiting));
  if (absence === "unknown") throw new Error(`${troubles.join(". ")}. So session ${session} cannot be ended now.`);
  if (!selected) throw new Error(`Session ${session} has ended already.`);
  const { names, address, ephemerals, ephemerals_count: count } = selected;
  const who = [names.join(", ") || "Its client", address && `at ${clientAddress(address)}`].filter(Boolean).join(" ");
  const paths = ephemerals.slice(0, PATHS).map((/** @type {string} */ path) => h("li", {}, h("code", {}, path)));
  const body = [
    h("p", {}, `${who} loses its watches. Most clients then open a new session.`),
    h("p", {}, count ? "These ephemeral znodes are deleted, which releases any locks among them:" : "It has no ephemeral znodes, and so no locks."),
    count > 0 && h("ul", {}, paths, count > PATHS && h("li", {}, `and ${number(count - PATHS)} more`)),
  ];
  confirm(`End session ${session}?`, "End the session", body, async () => {
    const { ephemerals } = await apiPost("end_session", { session });
    return `Session ${session} has ended, with ${counted(ephemerals, "ephemeral")}`;
  });
}

/** @param {string} target @param {string} action @param {string} does what is in force */
export function lift(target, action, does) {
  const name = action === "refuse" ? "refusal" : "limit";
  confirm(`Lift the ${name} of ${target}?`, "Lift", [h("p", {}, `Now: ${does}.`)], async () => {
    const { others } = await apiPost("lift", { target, action });
    return `The ${name} of ${target} is lifted${stillInForce(others)}`;
  });
}
