/** What the page says in place of something that it cannot show or do. */
import { about, logIn, ownersWay } from "./about.js";
import { button, fill, h, icon } from "./dom.js";

/**
 * Fill a part of the page, or show there why that failed. A note would disappear and leave the part empty.
 * @param {HTMLElement} element @param {string} what the part shows, as in "Log in to see ..." @param {() => any} act
 */
export async function orWhyNot(element, what, act) {
  try {
    await act();
  } catch (error) {
    const { status, message } = /** @type {import("./api.js").ApiError} */ (error);
    fill(element, status === 403 ? closed(what) : h("div", { class: "empty" }, icon("gone"), h("h1", {}, "This cannot be shown"), h("p", {}, message)));
  }
}

/** Says what is closed to this visitor, and how to open it. @param {string} what @param {string} [why] @returns {HTMLElement} */
export function closed(what, why) {
  const reason = why ?? (about.who.length ? `You are logged in as ${about.who.join(", ")}, and that user has no access here.` : "");
  return h(
    "div",
    { class: "empty" },
    icon("lock"),
    h("h1", {}, `Log in to see ${what}`),
    reason ? h("p", {}, reason) : null,
    about.is_super ? null : h("p", {}, ...ownersWay()),
    button({ text: "Log in", kind: "main", onclick: logIn }),
  );
}

/**
 * Say in the bar at the bottom what the whole page cannot do at present; the bar is hidden when there is nothing to say.
 * @param {{isOffline: boolean, lostLogIn: string}} state `lostLogIn` names the user whom the server has forgotten
 */
export function tellLimits({ isOffline, lostLogIn }) {
  const bar = /** @type {HTMLElement} */ (document.getElementById("limits"));
  const say = (/** @type {string} */ head, /** @type {(string | Node)[]} */ ...rest) =>
    fill(bar, icon(isOffline ? "servers" : "lock"), h("p", {}, h("strong", {}, head), " ", rest));
  const openLink = ["run ", h("code", {}, "zkstore link"), " on the server's machine and open the link it prints"];
  const state = about.demands_log_in ? "closed" : about.may_write ? "anonymous" : "read-only";
  document.body.classList.toggle("is-offline", isOffline);
  if (isOffline) say("The server does not answer.", "What you see may be out of date. The page reconnects by itself.");
  else if (!about.is_live) fill(bar);
  else if (about.has_old_token && !about.who.length) say(`The server has restarted, so this view is ${state}.`, "Its link changes with each start: ", ...openLink, ".");
  else if (lostLogIn) say(`Your log-in has ended, so this view is ${state}.`, `A restart of the server ends all log-ins. Log in again as ${lostLogIn}.`);
  else if (about.may_write && about.sees_past) fill(bar);
  else if (about.may_write) say("The history is closed to you.", "To go back in time, log in as a user that the ACL of / names, or ", ...openLink, ".");
  else if (about.demands_log_in) say("This server requires a log-in.", "Log in, or ", ...openLink, ".");
  else say("This view is read-only.", `To edit${about.sees_past ? "" : " and to go back in time"}, log in, or `, ...openLink, ".");
}
