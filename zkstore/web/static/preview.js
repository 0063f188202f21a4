/** The one dialog that shows a write of many znodes before it is made, and the report that follows it. */
import { about } from "./about.js";
import { confirmDialog, note } from "./dialog.js";
import { aclDifference, rowsShown } from "./diff.js";
import { counted, number, size } from "./display.js";
import { button, fill, h } from "./dom.js";
import { Questions } from "./questions.js";
import { aclLines, doing, ownWrite } from "./writes.js";

/** @typedef {Record<string, string>} Answers the parameters that answer a preview's questions */

/**
 * @typedef {object} Action
 * @property {string} title
 * @property {(answers: Answers) => Promise<any>} plan fetches the preview
 * @property {(mark: string, answers: Answers) => Promise<any>} write makes the writes of the preview with this fingerprint
 * @property {(count: number) => string} does the label of the button, for so many writes
 * @property {(count: number) => string} did the report, for the count in the server's reply
 * @property {() => void} showResult
 * @property {string} [hint]
 * @property {boolean} [isDangerous]
 */

/** @type {Record<string, string>} */
const VERBS = { create: "Create", set: "Set", delete: "Delete", setAcl: "Change the ACL of", advance: "Advance the sequential names below" };

/** Show an action's preview, and write if the user confirms. @param {Action} action @returns {Promise<boolean>} whether it has written */
export async function review(action) {
  /** @type {Answers} */
  let answers = {};
  let plan = await action.plan(answers);
  let renewals = Promise.resolve(); // One follows the other, so that the last answer's preview is the one that stays.
  const questions = new Questions((chosen) => {
    answers = chosen;
    content.ariaBusy = "true";
    fill(content.closest("form").querySelector(":scope > [role=alert]")); // It may have asked for this choice.
    renewals = renewals
      .then(renew)
      .catch((error) => questions.refuse(error.message))
      .then(() => {
        if (answers === chosen) content.ariaBusy = "false";
      });
  });
  if (about.may_write) questions.add(plan);
  /** Return the steps from an index on. They must be those of the preview that the user will confirm. @param {number} first */
  const stepsFrom = async (first) => {
    const { mark, count, steps: found } = await action.plan({ ...answers, first_step: String(first) });
    if (mark === plan.mark && count === plan.count) return found;
    await renew();
    throw new Error("These znodes have changed since the preview, so it begins anew.");
  };
  const steps = h("div", { class: "plan" }, planShown(plan, stepsFrom));
  const content = h("div", { class: "preview", tabindex: "0" }, questions.element, steps);
  const renew = async () => {
    plan = await action.plan(answers);
    questions.add(plan);
    fill(steps, planShown(plan, stepsFrom));
    content.scrollTop = 0;
    fill(content.closest("form").querySelector("[type=submit]"), action.does(plan.count));
  };
  let reply;
  const act = async () => {
    if (content.ariaBusy === "true") throw new Error("The preview of your choice is not shown yet. Review it first.");
    if (!questions.areAnswered) throw new Error("Nothing was written. First make the choice at the top of the preview.");
    try {
      reply = await ownWrite(action.write(plan.mark, answers));
    } catch (/** @type {any} */ error) {
      if (error.kind === "StalePreview") {
        await renew();
        throw new Error("These znodes have changed since the preview, so this attempt wrote nothing. Review the new preview above.");
      }
      if (!error.reply?.omitted) throw error;
      reply = error.reply;
    }
  };
  const readOnly = about.is_live ? "This is only a preview. Log in to make these writes." : "This is only a preview: you are looking at files, not at a running server.";
  const hint = about.may_write ? action.hint : readOnly;
  const hasWritten = await confirmDialog({
    title: action.title,
    does: action.does(plan.count),
    isDangerous: action.isDangerous,
    isWide: true,
    body: [content, hint ? h("p", { class: "quiet" }, hint) : null],
    act: about.may_write && plan.count ? act : undefined,
  });
  if (hasWritten) await report(action, reply);
  return hasWritten;
}

/** A notification would vanish unread, so warnings get a dialog. @param {Action} action @param {any} reply */
async function report(action, { count, omitted, warnings }) {
  const title = action.did(count) + (omitted ? `, but left out ${number(omitted)}` : "");
  if (warnings) await confirmDialog({ title, isWide: true, body: [h("div", { class: "preview" }, section("Check these", warnings, true))] });
  else note(title);
  action.showResult();
}

/** @param {any} plan @param {(first: number) => Promise<any[]>} stepsFrom */
function planShown(plan, stepsFrom) {
  const access = [...plan.access, ...plan.new_access];
  const ephemerals = plan.ephemerals ? [`${counted(plan.ephemerals, "ephemeral znode")}, because ephemerals belong to their sessions`] : [];
  const steps = h("div", { class: "steps" }, plan.steps.map(stepShown));
  const rest = h("p", { class: "quiet" });
  const showMore = doing(async () => {
    steps.append(...(await stepsFrom(steps.childElementCount)).map(stepShown));
    showRest();
  });
  const showRest = () => {
    const left = plan.count - steps.childElementCount;
    rest.hidden = left <= 0;
    fill(rest, left > 0 && [`and ${counted(left, "more write")} `, about.may_write && button({ text: "Show more", onclick: showMore })]);
  };
  showRest();
  const manner = plan.is_at_once ? "all at once" : "in several steps, which other clients can see";
  return [
    section("Access", access.length ? access : ["Nobody gains or loses access."], plan.access.length > 0),
    section("Live ephemerals", plan.live_ephemerals, true),
    section("Take care", plan.cautions, true),
    section("Left out", [...plan.omissions, ...ephemerals], plan.omissions.length > 0),
    h("h3", {}, plan.count ? `${counted(plan.count, "write")}, ${manner}` : "There is nothing to write."),
    steps,
    rest,
  ];
}

/** @param {string} title @param {string[]} sentences @param {boolean} isAlarming */
function section(title, sentences, isAlarming) {
  if (!sentences.length) return null;
  const items = sentences.map((sentence) => h("li", {}, sentence));
  return h("section", { "aria-label": title, class: isAlarming ? "alarm" : null }, h("h3", {}, title), h("ul", {}, items));
}

/** @param {any} step */
function stepShown(step) {
  const head = [VERBS[step.do], " ", h("code", {}, step.path), step.is_listing && ", a pushed folder's listing", step.do === "create" ? h("small", {}, aclLines(step.acl).join("\n")) : null];
  if (step.do === "setAcl") {
    return h("details", { open: true }, h("summary", {}, head), aclDifference(step.acl_was, step.acl));
  }
  const { difference: rows, bytes_left_out: left } = step;
  if (!rows.length && !left) return h("p", {}, head);
  return h(
    "details",
    { open: step.do === "set" && !step.is_listing },
    h("summary", {}, head),
    rows.length > 0 && rowsShown(rows),
    left > 0 && h("p", { class: "quiet" }, rows.length ? `Only the beginning is shown, without ${size(left)}.` : "This preview has too much data to compare this value too."),
  );
}
