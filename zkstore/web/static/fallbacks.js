/** The messages that replace content which cannot be shown, and the status bar. */
import { about, logIn, ownerHint } from "./about.js";
import { time } from "./display.js";
import { button, fill, h, icon } from "./dom.js";

/**
 * Fill an element by running `act`, or show the error in it. A notification would disappear and leave the element empty.
 * @param {HTMLElement} element @param {string} what names the content, as in "Log in to see ..." @param {() => any} act
 */
export async function fillOrExplain(element, what, act) {
  try {
    await act();
  } catch (error) {
    const { status, message } = /** @type {import("./api.js").ApiError} */ (error);
    fill(element, status === 403 ? closed(what) : h("div", { class: "empty" }, icon("gone"), h("h1", {}, "This cannot be shown"), h("p", {}, message)));
  }
}

/** Only a super user is shown everything, so for others an empty list does not prove that there is nothing. */
export const thatYouMaySee = () => (about.is_super ? "" : " that you may see");

/** Warn that a list from the history may lack entries. @param {{is_damaged: boolean}} found */
export const damageNotice = ({ is_damaged }) => is_damaged && h("p", { class: "alarm" }, "A part of the log is damaged, so this list may lack entries.");

/** What ACLs close. All else is closed by the rule for history and sessions. */
const ZNODES = ["this znode", "locks and services", "the largest znodes"];
/** What is closed to a role's member too, although it may read the history. */
const STATUS = ["the load", "the servers", "the sessions"];

/** Say why a login does not help. @param {string} what */
function noAccess(what) {
  const who = about.who.join(", ");
  if (about.sees_past ? STATUS.includes(what) : !ZNODES.includes(what)) return `This is only for the owner and for the logins that the ACL of / names. Your login as ${who} is not one of them.`;
  if (about.is_super || !who.startsWith("digest:")) return `You are logged in as ${who}, and that user has no access here.`;
  return `Either ${who} has no access here, or the password was mistyped: the method digest accepts any password.`;
}

/** Return a panel that says what the user may not see, and how to log in. @param {string} what @param {string} [why] @returns {HTMLElement} */
export function closed(what, why) {
  const reason = why ?? (about.who.length ? noAccess(what) : "");
  return h(
    "div",
    { class: "empty" },
    icon("lock"),
    h("h1", {}, `Log in to see ${what}`),
    reason ? h("p", {}, reason) : null,
    about.is_super ? null : h("p", {}, ...ownerHint()),
    button({ text: "Log in", kind: "main", onclick: logIn }),
  );
}

/**
 * Show the current restrictions, such as offline or read-only, in the bottom bar. The bar is hidden if there are none.
 * @param {import("./freshness.js").Freshness} freshness @param {string} lostLogIn names the user whose login has ended
 */
export function showLimits({ doubt, heardMs }, lostLogIn) {
  const isOffline = doubt === "silent";
  const isAway = Boolean(doubt) && doubt !== "behind";
  const bar = /** @type {HTMLElement} */ (document.getElementById("limits"));
  const say = (/** @type {string} */ head, /** @type {(string | Node)[]} */ ...rest) =>
    fill(bar, icon(isAway ? "servers" : "lock"), h("p", {}, h("strong", {}, head), " ", rest));
  const openLink = ["run ", h("code", {}, "zkstore link"), " on the server's machine and open the link it prints"];
  const state = about.demands_log_in ? "closed" : about.may_write ? "anonymous" : "read-only";
  document.body.classList.toggle("is-offline", isOffline);
  bar.classList.toggle("is-fault", isOffline || doubt === "no quorum");
  if (isOffline) say("The server does not answer.", `Nothing here is newer than ${time(heardMs)}. The page reconnects by itself.`);
  else if (doubt === "no quorum") say("This server has no quorum.", "Its znodes, sessions, locks and figures may be out of date. Another server may know better.");
  else if (doubt === "election") say("The servers are electing a leader.", "The page goes on when they have one.");
  else if (about.warnings.length) say("Read these files with care:", about.warnings.join("; "));
  else if (!about.is_live) fill(bar);
  else if (about.has_old_token && !about.who.length) say(`The server has restarted, so this view is ${state}.`, "Its link changes with each start: ", ...openLink, ".");
  else if (lostLogIn) say(`Your login has ended, so this view is ${state}.`, `The server has restarted, or the user was changed. Log in again as ${lostLogIn}.`);
  else if (about.may_write && about.sees_past) fill(bar);
  else if (about.may_write) say("The history is closed to you.", "To go back in time, log in as a user that the ACL of / names, or ", ...openLink, ".");
  else if (about.demands_log_in) say("This server requires a login.", "Log in, or ", ...openLink, ".");
  else say("This view is read-only.", `To edit${about.sees_past ? "" : " and to go back in time"}, log in, or `, ...openLink, ".");
}
