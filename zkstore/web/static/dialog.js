import { button, fill, h } from "./dom.js";
import { focusPane, rememberFocus } from "./focus.js";

/**
 * Open a modal form. If `act` fails, the dialog stays open and shows the error.
 * @param {object} what
 * @param {string} what.title
 * @param {(Element | null)[]} what.body
 * @param {string} [what.does] the label of the submit button
 * @param {boolean} [what.isDangerous]
 * @param {string} [what.declines] the label of the cancel button
 * @param {boolean} [what.isWide]
 * @param {boolean} [what.isDraft] ask for confirmation before discarding typed input
 * @param {() => Promise<any>} [what.act] runs on submit, and returns false to keep the dialog open; without it, there is only Close
 * @returns {HTMLDialogElement}
 */
export function dialog({ title, body, does = "Save", declines = "Cancel", isDangerous = false, isWide = false, isDraft = true, act }) {
  const restoreFocus = rememberFocus(document.body); // the browser cannot do that once the view has been redrawn
  const wrong = h("p", { class: "wrong", role: "alert" });
  const yes = button({ text: does, kind: isDangerous ? "danger" : "main", type: "submit" });
  const dismiss = (/** @type {Event} */ event) => {
    event.preventDefault();
    event.stopPropagation();
    if (!element.classList.contains("written")) return element.close();
    const body = [h("p", {}, "What you have entered is not saved yet.")];
    dialog({ title: "Discard your changes?", body, does: "Discard", declines: "Keep editing", isDangerous: true, act: async () => element.close() });
  };
  /** @type {HTMLDialogElement} */
  const element = h(
    "dialog",
    {
      class: isWide ? "wide" : "",
      "aria-label": title,
      onclose: () => {
        element.remove();
        restoreFocus();
        if (document.activeElement === document.body) focusPane();
      },
      oninput: () => element.classList.toggle("written", isDraft),
      // A page may block `cancel` only once in a row, so handle the key too. File inputs also fire `cancel`.
      onkeydown: (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && !event.isComposing && dismiss(event),
      oncancel: (/** @type {Event} */ event) => event.target === element && event.cancelable && dismiss(event),
    },
    h(
      "form",
      {
        method: "dialog",
        onsubmit: async (/** @type {SubmitEvent} */ event) => {
          event.preventDefault();
          if (yes.ariaDisabled) return;
          yes.ariaDisabled = "true"; // a button with `disabled` would lose the focus
          fill(wrong);
          try {
            if ((await act?.()) !== false) element.close();
          } catch (error) {
            const { message, kind } = /** @type {import("./api.js").ApiError} */ (error);
            if (!element.open) note(message, true);
            fill(wrong, message);
            // A modal dialog blocks the page's own button.
            if (kind === "NoAuth") wrong.append(" ", button({ text: "Log in", onclick: () => dispatchEvent(new Event("loginwanted")) }));
          } finally {
            yes.ariaDisabled = null;
          }
        },
      },
      h("h2", {}, title),
      body,
      wrong,
      h("div", { class: "buttons" }, button({ text: act ? declines : "Close", onclick: dismiss }), act ? yes : null),
    ),
  );
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * Open a confirmation dialog on top of another one, which keeps its input in the meantime.
 * @param {Parameters<typeof dialog>[0]} what @returns {Promise<boolean>} whether the user confirmed and `act` succeeded
 */
export function confirmDialog(what) {
  return new Promise((resolve) => {
    // The user may close the dialog while `act` runs, and the caller must still learn the result.
    let done = Promise.resolve(false);
    const { act } = what;
    const tracked = act && (() => (done = act().then((result) => result !== false)));
    dialog({ ...what, act: tracked }).addEventListener("close", () => resolve(done.catch(() => false)));
  });
}

/** Close the open dialogs after a navigation, except those with unsaved input. */
export function leave() {
  for (const element of document.querySelectorAll("dialog[open]:not(.written)")) /** @type {HTMLDialogElement} */ (element).close();
}

/** @param {string} label @param {HTMLElement} control @param {string} [hint] */
export function field(label, control, hint) {
  return h("label", { class: "field" }, h("span", {}, label), control, hint ? h("small", {}, hint) : null);
}

/**
 * @param {Record<string, string>} choices the labels, by value @param {string} name
 * @param {string} chosen is added if it is not a choice, because the browser would otherwise select the first one
 */
export function choice(choices, chosen, name) {
  const all = Object.hasOwn(choices, chosen) ? choices : { ...choices, [chosen]: chosen };
  return h(
    "select",
    { name, "aria-label": name },
    Object.entries(all).map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
  );
}

/** Show a notification for a few seconds. @param {string} text @param {boolean} [isWrong] */
export function note(text, isWrong = false) {
  const element = h("div", { class: `note ${isWrong ? "wrong" : ""}` }, text);
  document.getElementById("notes")?.append(element);
  setTimeout(() => element.remove(), isWrong ? 9000 : 4000);
}

/** Run an action, and show its error as a notification. @param {() => Promise<any>} act */
export async function attempt(act) {
  try {
    return await act();
  } catch (error) {
    note(/** @type {Error} */ (error).message, true);
  }
}
