import { about, learn, logIn, logOut } from "./about.js";
import { clearPreloaded } from "./api.js";
import { ChangesView } from "./changes.js";
import { create } from "./create.js";
import { attempt, dialog, leave, note } from "./dialog.js";
import { join, nameOf, parentOf, renewTimes, time } from "./display.js";
import { button, escaped, fill, h, icon } from "./dom.js";
import { edit } from "./edit_data.js";
import { showLimits } from "./fallbacks.js";
import { focusPane, refill, rememberFocus } from "./focus.js";
import { Freshness, markIfLate, markOld } from "./freshness.js";
import { LazyView } from "./lazy_view.js";
import { Live, reloadWhenReady } from "./live.js";
import { OverviewView } from "./overview.js";
import { markAbsentOld, renewShown } from "./refresh.js";
import { go, hasPast, here, HOME, link, ROOT_TAB } from "./router.js";
import { Search } from "./search.js";
import { remove } from "./subtrees.js";
import { Timeline } from "./timeline.js";
import { Tree } from "./tree.js";
import { doing, isEcho } from "./writes.js";
import { ZnodePane } from "./znode.js";

const VIEWS = /** @type {const} */ ([
  ["overview", "Overview"],
  ["tree", "Tree"],
  ["changes", "Changes"],
  ["gone", "Deleted"],
  ["sessions", "Sessions"],
  ["servers", "Servers"],
  ["recipes", "Locks"],
]);
const WHOLE_TREE = ["gone", "recipes"];
/** How long the previous znode or time may stand in for the one that is being read. */
const TURN_MS = 300;
/** A znode's watchers and its children's sizes change without an event, so it is read this often. */
const ZNODE_AGE_MS = 5000;
const KEYS = [
  ["/", "Search names and values"],
  ["Arrows", "Move, open and close in the tree"],
  ["Shift+A…Z", "In the tree, jump to a name; type on without Shift"],
  ["e", "Edit the data"],
  ["n", "Create a child"],
  ["Delete", "Delete the znode"],
  ["h", "Show the znode's history"],
  ["u", "Go up to the parent"],
  ["0 to 6", "Switch the view"],
  ["Escape", "Close a dialog, or go back to now"],
  ["?", "Show this list"],
];

/** @type {Live | null} */
let live = null;
const pane = new ZnodePane();
const tree = new Tree(() => watch());
let shown = Promise.resolve();
/** Whether the displayed znode changed while it could not be drawn. */
let isBehind = false;
/** The read of the displayed znode after a change, while it is under way. @type {Promise<void> | null} */
let reading = null;
let lostLogIn = "";
/** The server's last status. @type {{mode?: string, zxid?: string}} */
let status = {};
const freshness = new Freshness(readAgain, () => {
  showState();
  showLimits(freshness, lostLogIn);
});
const timeline = new Timeline(() => shown);
const search = new Search(() => tree.root.path);
const views = {
  overview: new OverviewView(),
  changes: new ChangesView(),
  gone: new LazyView(async () => new (await import("./deleted.js")).DeletedView()),
  sessions: new LazyView(async () => new (await import("./sessions.js")).SessionsView()),
  servers: new LazyView(async () => new (await import("./servers.js")).ServersView()),
  recipes: new LazyView(async () => new (await import("./locks.js")).LocksView()),
};
const filesViews = {
  overview: new LazyView(async () => (await import("./files.js")).filesViews.overview),
  sessions: new LazyView(async () => (await import("./files.js")).filesViews.sessions),
  servers: new LazyView(async () => (await import("./servers.js")).noServers()),
};
const state = h("span", { class: "state", role: "status" });
const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const treeView = h("div", { class: "split" }, h("aside", { "aria-label": "Tree" }, tree.element), pane.element);

/** Return the views that there are: files have no servers. */
const offered = () => VIEWS.filter(([name]) => about.is_live || name !== "servers");

/** Return where the link to a view leads. Deleted and Locks begin with the whole tree, and Tree returns to its znode. @param {string} view */
function entrance(view) {
  const { path, view: from } = here();
  if (WHOLE_TREE.includes(view)) return { view, path: "/" };
  return { view, path: view === "tree" && path === "/" && WHOLE_TREE.includes(from) ? tree.path : path };
}

/** Register the visible znodes for live updates. */
function watch() {
  const { at, view } = here();
  if (!live) return;
  const znodes = at || view !== "tree" ? {} : tree.shown();
  const { znode, missing } = pane;
  if (missing && view === "tree" && !at) znodes[missing] = null;
  else if (znode && !at) znodes[znode.path] = [znode.stat.czxid, znode.stat.mzxid, znode.stat.pzxid, znode.stat.acl_version];
  live.show(znodes);
}

function top() {
  const { view } = here();
  refill(
    /** @type {HTMLElement} */ (document.getElementById("top")),
    h("a", { class: "brand", href: link({ view: HOME, path: "/", at: "", tab: "" }), title: about.name }, icon("logo"), h("span", {}, "zkstore")),
    h("nav", { "aria-label": "Views" }, offered().map(([name, text]) =>
      h("a", { href: link(entrance(name)), "aria-current": name === view ? "page" : null, title: text }, icon(name), h("span", {}, text)))),
    search.element,
    state,
    button({ icon: "sun", label: "Light or dark", onclick: toggleTheme }),
    !about.is_live ? null : about.who.length ? button({ text: about.who[0], kind: "who", title: `Log out ${about.who.join(", ")}`, onclick: () => attempt(logOut) }) : button({ text: "Log in", kind: "who", onclick: logIn }),
  );
}

/** Put a view on the page, unless it is there. It gets the focus, and looks old until it has been read again. @param {HTMLElement} element */
function enter(element) {
  if (main.firstElementChild === element) return;
  if (element === treeView && pane.znode) markOld(pane.element);
  const isFirst = !main.querySelector(".pane");
  fill(main, element);
  if (isFirst) return; // a ring around the tree would greet every visitor
  focusPane();
  if (element === treeView) tree.element.focus({ preventScroll: true });
}

async function show() {
  const place = here();
  const restoreFocus = rememberFocus(document.body);
  reading = null; // it may hang for good, and this read replaces it
  isBehind = false;
  markAbsentOld();
  top();
  search.follow(place.at);
  if (!about.is_live) showFiles(place.at);
  showLimits(freshness, lostLogIn);
  timeline.draw();
  timeline.element.hidden = !hasPast(place.view);
  document.title = `${place.view === "tree" ? escaped(place.path) : VIEWS.find(([name]) => name === place.view)?.[1]} – zkstore ${about.name}`;
  main.classList.toggle("has-znode", place.path !== "/" || Boolean(place.tab));
  if (place.view === "tree") {
    enter(treeView);
    await Promise.all([markIfLate(pane.element, pane.show(place), TURN_MS), tree.show(place.path, place.at)]);
  } else {
    const view = { ...views, ...(about.is_live ? {} : filesViews) }[/** @type {keyof typeof views} */ (place.view)];
    enter(view.element);
    await view.show(place);
  }
  restoreFocus();
  if (!about.is_live && place.at) {
    await learn(); // a past tree may come with a warning of its own
    showLimits(freshness, lostLogIn);
  }
  watch();
}

/** Return whether drawing the znode would disturb a dialog, close its menu, or swallow a click on a button. */
const isInUse = () => document.querySelector("dialog[open], .menu:popover-open, .actions:active") !== null;

/** @param {{path: string, what: string}} change */
async function hear({ path, what }) {
  markIfLate(treeView, tree.hear(path, what));
  await reading;
  if (reading) return; // that read has begun after this change
  if (here().view === "tree" && !here().at && (pane.missing || pane.znode?.path) === path) {
    const isNews = what === "data" && !isBehind && !isEcho(pane.readAt);
    const tell = () => note(`${nameOf(path)} has changed`);
    isBehind = isInUse();
    if (isBehind) return isNews ? tell() : undefined; // registering the stale Stat would repeat the event
    const known = pane.znode?.stat.mzxid; // it may have been read after the change, and then needs no notice
    await readZnode(what === "children" ? pane.renew() : pane.show(here()));
    if (isNews && pane.znode?.stat.mzxid !== known) tell();
  }
  watch();
}

/** Await a read of the displayed znode. No other begins meanwhile, or a busy znode on a slow link would never be drawn. @param {Promise<void>} read */
function readZnode(read) {
  /** @type {Promise<void>} */
  const own = markIfLate(pane.element, read).finally(() => {
    if (reading === own) reading = null;
  });
  return (reading = own);
}

/** Show the changes that arrived while the znode was in use, and those that have no event. */
async function catchUp() {
  const { at, path, view } = here();
  if (reading || isInUse() || view !== "tree" || at) return;
  if (isBehind) {
    isBehind = false;
    await readZnode(pane.show(here()));
  } else if (pane.znode?.path === path && performance.now() - pane.readAt > ZNODE_AGE_MS) await readZnode(pane.renew());
  else return;
  watch();
}

/**
 * Refresh after a reconnect. The server may have restarted, even while this tab was hidden, which can change the znodes
 * and ends all logins. @param {boolean} wasAway
 */
async function refreshAfterReconnect(wasAway) {
  const [who, { release }] = [about.who.join(", "), about];
  await learn();
  if (release !== about.release) reloadWhenReady(); // the API may differ from what this script expects
  if (who === about.who.join(", ") && !wasAway) return;
  lostLogIn = about.who.length ? "" : who || lostLogIn;
  tree.forget();
  shown = show();
  await shown;
  timeline.learn().catch(() => {});
}

/** Bring the view up to date after a doubt. Live updates do that for the tree and the history, unless the server was away. @param {boolean} wasAway */
async function readAgain(wasAway) {
  await refreshAfterReconnect(wasAway);
  if (!wasAway) await renewShown();
}

/** Name the files in the header, and the point in time that is shown. @param {string} at */
function showFiles(at) {
  const moment = at.startsWith("@") ? time(Number(at.slice(1))) : at || about.zxid;
  fill(state, h("span", { class: "tag files", title: `${about.name}, read-only` }, h("span", {}, about.name.split("/").slice(-2).join("/")), ` at ${moment}`));
}

/** Show in the header whether the page is current. */
function showState() {
  const { doubt } = freshness;
  const [colour, text] = { "": ["good", status.mode], behind: ["", "updating"], election: ["", "election"], silent: ["bad", "no connection"], "no quorum": ["bad", "no quorum"] }[doubt];
  fill(state, h("span", { class: `dot ${colour}` }), h("span", {}, text));
  state.title = `${about.name}, zkstore ${about.release}, ${status.zxid ?? ""}`;
}

/** @param {any} facts null if the server has failed to answer */
function learnFacts(facts) {
  status = facts ?? {};
  freshness.hear(facts);
  if (!facts) return;
  views.overview.hear(facts);
  views.changes.hear(facts);
  views.gone.hear(facts);
  views.sessions.hear(facts);
  views.recipes.hear(facts);
  search.hear(facts);
  pane.hear(facts);
  attempt(catchUp);
  views.servers.hear(facts);
  showState();
}

/** Toggle the theme. It is kept in a cookie, because reading browser storage would delay the first view. */
function toggleTheme() {
  const { light } = document.documentElement.dataset;
  const isDark = light ? light === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  const next = isDark ? "light" : "dark";
  document.documentElement.dataset.light = next;
  document.cookie = `light=${next}; path=/; max-age=31536000; samesite=strict`;
}

/** Return the key's Latin label, for layouts with another script or with digits only under Shift. @param {KeyboardEvent} event */
function latin({ key, code, shiftKey }) {
  const [, letter, digit] = /^(?:Key([A-Z])|Digit(\d))$/.exec(code) ?? [];
  return shiftKey ? "" : letter && key > "\x7f" ? letter.toLowerCase() : (digit ?? "");
}

/** @param {KeyboardEvent} event */
function press(event) {
  const { target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if ((target instanceof HTMLInputElement && target.type !== "range") || target instanceof HTMLTextAreaElement || target instanceof HTMLSelectElement) return;
  // Only the panes scroll, so these keys would do nothing in the header.
  if (event.key.startsWith("Page") && !(target instanceof HTMLInputElement) && !main.querySelector(":focus")) focusPane();
  const place = here();
  const znode = pane.znode?.path === place.path ? pane.znode : null; // the pane may still show the previous znode
  const may = (/** @type {string} */ right) => about.may_write && freshness.doubt !== "silent" && !place.at && place.view === "tree" && znode?.may.includes(right);
  const acts = /** @type {Record<string, () => any>} */ ({
    "/": () => search.input.focus(),
    "?": () => dialog({ title: "Keyboard shortcuts", body: [h("dl", { class: "keys" }, KEYS.flatMap(([key, does]) => [h("dt", {}, h("kbd", {}, key)), h("dd", {}, does)]))] }),
    e: () => may("write") && znode && edit(znode),
    n: () => may("create") && znode && znode.kind !== "ephemeral" && create(znode),
    Delete: () => may("delete") && znode && remove(znode),
    h: () => go({ view: "tree", tab: "history" }),
    u: () => go({ path: parentOf(place.path) }),
    Escape: () => (place.view === "overview" ? go({ tab: "" }) : place.at && go({ at: "" })),
  });
  offered().forEach(([name], index) => (acts[index] = () => go(entrance(name))));
  const key = acts[event.key] ? event.key : latin(event);
  if (!acts[key]) return;
  event.preventDefault();
  doing(acts[key])();
}

async function begin() {
  try {
    await learn();
  } catch (error) {
    fill(main, h("div", { class: "empty" }, h("h1", {}, "The server does not answer"), h("p", {}, /** @type {Error} */ (error).message)));
    setTimeout(reloadWhenReady, 3000);
    return;
  }
  if (about.light) document.documentElement.dataset.light = about.light;
  if (!about.is_live && !about.zxid) {
    const how = ["Open the whole link that ", h("code", {}, "zkstore inspect --web"), " has printed, or has written to the file that it names."];
    return fill(main, h("div", { class: "empty" }, icon("lock"), h("h1", {}, "This address lacks its token"), h("p", {}, how)));
  }
  addEventListener("hashchange", ({ oldURL, newURL }) => {
    if (oldURL !== newURL) leave();
    shown = attempt(show);
  });
  addEventListener("keydown", press);
  document.querySelector(".skip")?.addEventListener("click", (event) => {
    event.preventDefault(); // the router would take its address for the overview
    focusPane();
  });
  addEventListener("loginwanted", logIn);
  addEventListener("beforeunload", (event) => document.querySelector("dialog[open].written") && event.preventDefault());
  setInterval(renewTimes, 5000);
  if (about.demands_log_in) logIn();
  shown = show();
  await shown;
  replayEarlyClick();
  clearPreloaded();
  await painted();
  if (about.demands_log_in) return; // the server would refuse live updates, which looks like a lost connection
  if (about.is_live) {
    live = new Live(hear, learnFacts, () => attempt(() => refreshAfterReconnect(false)));
    freshness.start();
    document.addEventListener("close", () => attempt(catchUp), true); // `close` does not bubble
    watch();
    setInterval(() => timeline.learn().catch(() => {}), 30_000);
  }
  await timeline.learn().catch(() => {});
}

/** Replay a click on a server-rendered row that happened before this script loaded. */
function replayEarlyClick() {
  const { goes, opens } = /** @type {HTMLElement} */ (document.getElementById("begin")).dataset;
  if (goes) go({ view: "tree", path: goes === "/" ? goes : join("/", goes), ...(goes === "/" && { tab: ROOT_TAB }) });
  if (opens) tree.open(join("/", opens));
}

/** Resolve after the next paint, so that invisible work does not delay it. */
function painted() {
  return new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
}

begin();
