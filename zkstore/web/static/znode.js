import { about } from "./about.js";
import { address, apiGet, bytes, saveFile } from "./api.js";
import { ChildPages } from "./child_pages.js";
import { serverNow } from "./clock.js";
import { create } from "./create.js";
import { attempt, dialog, note } from "./dialog.js";
import { ago, counted, duration, join, nameOf, number, passed, size, time } from "./display.js";
import { button, fill, h, icon } from "./dom.js";
import { edit } from "./edit_data.js";
import { closed, fillOrExplain } from "./fallbacks.js";
import { redraw, refill } from "./focus.js";
import { FORMATS, recognise, show } from "./formats.js";
import { markFailure } from "./freshness.js";
import { panel } from "./recipes.js";
import { roleMembers } from "./roles.js";
import { here, link, ROOT_TAB } from "./router.js";
import { copy, importFile, remove, undo } from "./subtrees.js";
import { pastLink } from "./timeline.js";
import { VirtualList } from "./virtual_list.js";
import { doing, isPushedFolder, LISTING, RIGHTS } from "./writes.js";

/** @typedef {import("./writes.js").Znode} Znode */
/** @typedef {import("./router.js").Place} Place */
/** @typedef {{path: string, format: import("./formats.js").Format | ""}} Chosen "" means the detected format */

const FEW_CHILDREN = 1000;
const COLOURED_MAX = 50_000;
const JSON_TOKEN = /("(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*|true|false|null)/;
const TABS = { "": "Value", children: "Children", access: "Access", history: "History" };

/** A browser never repeats a failed import. @returns {never} */
function lacksScript() {
  throw new Error("The server has not sent this part of the page. Reload the page.");
}

/** Most visits need neither the history nor the ACL's dialog, so they are not part of the first load. @type {any} */
let historyScript = null;

/** Once its script is there, this must draw at once, or a redraw would lose the user's place. @param {HTMLElement} body @param {string} path */
async function versions(body, path, asOf = "") {
  historyScript ??= await import("./versions.js").catch(lacksScript);
  return historyScript.versions(body, path, asOf);
}

/** @param {Znode} znode */
const editAcl = async (znode) => (await import("./edit_acl.js").catch(lacksScript)).editAcl(znode);

/** The pane that shows one znode: its value, children, ACL and history. */
export class ZnodePane {
  constructor() {
    this.element = h("section", { class: "pane", "aria-label": "Znode" });
    /** @type {Znode | null} */
    this.znode = null;
    /** The path of the requested znode, if it does not exist or the user may not read it. */
    this.missing = "";
    this.asked = 0;
    /** When `znode` was requested. */
    this.readAt = 0;
    this.count = h("span", { class: "count" });
    /** @type {((znode: Znode) => any) | null} updates the open tab when only the children have changed */
    this.renewed = null;
    this.isRenewing = false;
    this.use = panel();
    this.hosts = h("div", { class: "uses hosts" });
    this.hostsPath = "";
    /** @type {import("./hosts.js").HostsPanel | null} */
    this.hostsPanel = null;
    /** @type {Chosen} the user's selection, which is kept when the znode changes */
    this.chosen = { path: "/", format: "" };
  }

  /** @param {Place} place */
  async show(place) {
    const turn = ++this.asked;
    const askedAt = performance.now();
    try {
      const znode = await apiGet("znode", { path: place.path, at: place.at });
      if (turn !== this.asked) return;
      this.znode = znode;
      this.readAt = askedAt;
      redraw(this.element, () => this.draw(place, znode));
    } catch (error) {
      if (turn !== this.asked) return;
      this.znode = null;
      redraw(this.element, () => this.drawMissing(place, /** @type {any} */ (error)));
    }
    markFailure(this.element, null);
  }

  /**
   * Update the counts and the list after a change to the children, keeping the user's selection, input and scroll position.
   * This runs at most once per second, because listing many children is expensive for the server.
   */
  async renew() {
    const { znode: old, asked } = this;
    if (!old || this.isRenewing) return;
    this.isRenewing = true;
    setTimeout(() => (this.isRenewing = false), 1000);
    const askedAt = performance.now();
    const znode = await apiGet("znode", { path: old.path }).catch((error) => error);
    if (asked !== this.asked || old !== this.znode) return; // another znode is shown by now, or is about to be
    if (znode.status === 404 || znode.status === 403) return; // a deletion and a new ACL have their own events
    if (znode instanceof Error) return markFailure(this.element, znode);
    const isOther = ["czxid", "mzxid", "acl_version"].some((name) => znode.stat[name] !== old.stat[name]);
    if (isOther) return this.show(here()); // no event would follow once we register this Stat
    markFailure(this.element, null);
    this.znode = znode;
    this.readAt = askedAt;
    fill(this.count, number(znode.stat.num_children));
    await this.renewed?.(znode);
  }

  /** Few znodes have hosts, so their script is not part of the first load. @param {string} path "" for none */
  async showHosts(path) {
    this.hostsPath = path;
    if (path && !this.hostsPanel) {
      const script = await import("./hosts.js").catch(() => null);
      if (script) this.hostsPanel ??= new script.HostsPanel(this.hosts);
    }
    if (this.hostsPanel) this.hostsPanel.turnTo(this.hostsPath);
    else fill(this.hosts, this.hostsPath && "To see the hosts, reload the page.");
  }

  /** Keep the panels up to date. A znode with few children may become a lock or a service. @param {{zxid?: string}} facts */
  hear(facts) {
    this.hostsPanel?.hear(facts);
    const count = this.znode?.stat.num_children ?? 0;
    if (this.use.element.childElementCount || (count && count <= FEW_CHILDREN)) this.use.hear(facts);
  }

  /** @param {Place} place @param {Znode} znode */
  draw(place, znode) {
    this.missing = "";
    this.renewed = null;
    if (this.chosen.path !== znode.path) this.chosen = { path: znode.path, format: "" };
    fill(this.count, number(znode.stat.num_children));
    const [name] = place.tab.split("-"); // A zxid may follow.
    const tab = name in TABS ? name : "";
    const body = h("div", { class: "tab-body", role: "tabpanel" });
    // The hosts stay in the page, because moving them would drop their focus and selection whenever a push arrives.
    const hosts = this.hosts;
    for (const each of [...this.element.children]) if (each !== hosts) each.remove();
    if (!hosts.parentNode) this.element.append(hosts);
    this.showHosts(znode.has_hosts && !tab ? znode.path : "");
    hosts.after(body);
    hosts.before(
      crumbs(place.path),
      h("div", { class: "title" }, h("h1", { tabindex: "-1", title: znode.path }, nameOf(znode.path)), tags(znode), this.actions(place, znode)),
      h(
        "nav",
        { class: "tabs", role: "tablist" },
        Object.entries(TABS).map(([name, label]) =>
          h(
            "a",
            { role: "tab", href: link({ tab: name || (place.path === "/" ? ROOT_TAB : "") }), "aria-selected": name === tab },
            label,
            name === "children" ? " " : null,
            name === "children" ? this.count : null,
          ),
        ),
      ),
    );
    const draw = /** @type {Record<string, () => any>} */ ({
      "": () => {
        const figures = facts(znode);
        this.renewed = (now) => refill(figures, ...facts(now).children);
        this.use.turnTo(znode.path, place.at);
        if (znode.stat.num_children || znode.session || this.use.element.childElementCount) this.use.refresher.renew();
        const done = value(body, znode, place.at, figures, this.chosen);
        body.prepend(this.use.element);
        return done;
      },
      children: () => {
        const reload = children(body, place);
        let { zxid } = znode;
        this.renewed = async (now) => {
          if (now.zxid === zxid) return;
          zxid = now.zxid;
          await reload();
        };
      },
      access: () => access(body, znode, place),
      history: () => versions(body, znode.path, place.at && znode.zxid),
    });
    fillOrExplain(body, tab === "history" ? "this znode's history" : "this znode", draw[tab]);
  }

  /** @param {Place} place @param {Znode} znode */
  actions(place, znode) {
    const { path, at } = place;
    const bringBack = doing(() => undo(`${path} as it was`, { what: "since", path, at }));
    const may = (/** @type {string} */ right) => !at && about.may_write && znode.may.includes(right);
    const edits = doing(() => edit(znode));
    const isFolder = isPushedFolder(znode);
    const menu = h(
      "div",
      { class: "menu", popover: "", id: "more" },
      may("write") && isFolder ? button({ text: "Edit the listing", onclick: edits }) : null,
      may("create") ? button({ text: "Import", onclick: () => importFile(znode.path) }) : null,
      fileLink("Export the subtree", "export", { path: znode.path, at }, "", "button"),
      fileLink("Save data as a file", "data", { path: znode.path, at }, nameOf(znode.path), "button"),
      button({ text: "Copy the path", onclick: () => copyText(znode.path) }),
      button({ text: "Copy a link", onclick: () => copyText(location.href) }),
      !at && about.may_write && znode.path !== "/" ? button({ text: "Copy to …", onclick: () => copy(znode, false) }) : null,
      may("delete") ? button({ text: "Move to …", onclick: () => copy(znode, true) }) : null,
      may("delete") ? button({ text: "Delete", kind: "danger", onclick: doing(() => remove(znode)) }) : null,
    );
    const more = button({ icon: "more", label: "More" });
    menu.addEventListener("click", () => menu.hidePopover(), true); // first, so that a dialog returns the focus to "More"
    menu.addEventListener("beforetoggle", () => {
      const { bottom, right } = more.getBoundingClientRect();
      menu.style.top = `${bottom + 4}px`;
      menu.style.right = `${document.body.clientWidth - right}px`;
    });
    more.setAttribute("popovertarget", "more");
    return h(
      "div",
      { class: "actions" },
      at && (!about.is_live || (about.may_write && znode.may_restore)) ? button({ icon: "undo", text: "Bring this back", kind: "main", onclick: bringBack }) : null,
      may("write") && !isFolder ? button({ icon: "edit", text: "Edit", kind: "main", title: "Edit (e)", onclick: edits }) : null,
      may("create") && znode.kind !== "ephemeral"
        ? button({ icon: "add", text: "New", title: "New child (n)", onclick: () => create(znode) })
        : null,
      more,
      menu,
    );
  }

  /** @param {Place} place @param {{status: number, message: string}} error */
  drawMissing(place, error) {
    this.missing = place.at ? "" : place.path;
    this.showHosts("");
    const isGone = error.status === 404;
    if (error.status === 403) {
      const why = closed(place.at && !about.sees_past ? "the past" : "this znode");
      if (place.at) why.append(h("a", { href: link({ at: "" }) }, "Show it as it is now"));
      return fill(this.element, crumbs(place.path), why);
    }
    fill(
      this.element,
      crumbs(place.path),
      h("div", { class: "empty" }, [
        icon("gone"),
        h("h1", {}, isGone ? "There is no such znode" : "This cannot be shown"),
        h("p", {}, isGone ? (place.at ? "It did not exist at this moment." : "It may have been deleted, or never existed.") : error.message),
        isGone ? h("a", { class: "button", href: link({ view: "gone", path: place.path, at: "" }) }, "Look for it under Deleted") : null,
        isGone && about.is_super ? h("a", { class: "button", href: link({ view: "changes", path: place.path, at: "" }) }, "What happened here?") : null,
        isGone && about.is_super && !place.tab.startsWith("history") ? h("a", { class: "button", href: link({ tab: "history", at: "" }) }, "See its history") : null,
      ]),
    );
    if (!isGone || !about.is_super || !place.tab.startsWith("history")) return;
    const past = h("div", { class: "tab-body" });
    this.element.append(past);
    versions(past, place.path).catch(() => past.remove()); // the znode never existed
  }
}

/**
 * Return a download link that shows a server error as a notification.
 * @param {string} text @param {string} question @param {Record<string, string>} query @param {string} name the file name @param {string} [kind]
 */
function fileLink(text, question, query, name, kind) {
  const href = address(question, query);
  const start = doing(async () => {
    try {
      await saveFile(href, name);
    } catch (error) {
      if (/** @type {import("./api.js").ApiError} */ (error).kind !== "PartialExport") throw error;
      offerPart(query.path, address(question, { ...query, partial: "true" }));
    }
  });
  return h("a", { class: kind, href, download: name, onclick: (/** @type {Event} */ event) => (event.preventDefault(), start()) }, text);
}

/** @param {string} path @param {string} href the address of the partial export */
function offerPart(path, href) {
  dialog({
    title: `Export only a part of ${path}?`,
    body: [h("p", {}, "You may not read some of its znodes, so the file would lack them. To export everything, log in as a user who may read them.")],
    does: "Export the part",
    act: () => saveFile(href, ""),
  });
}

/** @param {string} text */
async function copyText(text) {
  await attempt(async () => {
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else copyBySelection(text);
    note("Copied");
  });
}

/** Copy via a selection, because the Clipboard API is unavailable to remote pages without TLS. @param {string} text */
function copyBySelection(text) {
  const area = h("textarea", { value: text });
  document.body.append(area);
  area.select();
  const isDone = document.execCommand("copy");
  area.remove();
  if (!isDone) throw new Error(`The browser does not let this page copy: ${text}`);
}

/** @param {string} path */
export function crumbs(path) {
  const names = path.split("/").filter(Boolean);
  const paths = names.map((_, index) => `/${names.slice(0, index + 1).join("/")}`);
  return h(
    "nav",
    { class: "crumbs", "aria-label": "Path" },
    h("a", { href: link({ view: "tree", path: "/", tab: "" }) }, "/"),
    names.map((name, index) => [
      index ? h("span", { "aria-hidden": "true" }, "/") : null,
      h("a", { href: link({ view: "tree", path: paths[index] }), "aria-current": index === names.length - 1 ? "page" : null, title: paths[index] }, name),
    ]).flat(),
  );
}

/** @param {Znode} znode */
function tags(znode) {
  if (znode.kind === "persistent") return null;
  const session = znode.session;
  return session
    ? h("a", { class: "tag", href: link({ view: "sessions", path: "/", at: "", tab: session }), title: "Its session" }, `ephemeral of ${session}`)
    : h("span", { class: "tag" }, znode.kind === "ttl" ? `TTL ${duration(znode.ttl_ms ?? 0)}` : znode.kind);
}

/** @param {HTMLElement} body @param {Znode} znode @param {string} at @param {HTMLElement} figures @param {Chosen} chosen */
async function value(body, znode, at, figures, chosen) {
  const data = bytes(znode.data);
  const recognised = recognise(data);
  const shown = h("pre", { class: "value", tabindex: "0" });
  const formats = h("div", { class: "formats", role: "group", "aria-label": "Shown as" });
  const choose = async (/** @type {import("./formats.js").Format} */ format) => {
    shown.classList.toggle("hex", format === "hex");
    for (const each of formats.children) each.setAttribute("aria-pressed", String(each.textContent === format));
    try {
      const text = await show(data, format);
      // Plain text is not escaped, so that it can be copied. In JSON, an escape means the same.
      fill(shown, format === "json" && text.length < COLOURED_MAX ? coloured(text) : new Text(text));
      shown.classList.remove("wrong");
    } catch (error) {
      fill(shown, /** @type {Error} */ (error).message);
      shown.classList.add("wrong");
    }
  };
  fill(formats, FORMATS.map((format) => h("button", { type: "button", onclick: () => choose((chosen.format = format)) }, format)));
  fill(
    body,
    isPushedFolder(znode) && h("p", { class: "quiet" }, LISTING, " The files are under ", h("a", { href: link({ tab: "children" }) }, "Children"), "."),
    znode.size > 0 && formats,
    znode.size > 0 ? shown : h("p", { class: "quiet box" }, znode.size < 0 ? "This znode has no data (null)." : "The data is empty."),
    znode.is_whole ? null : h("p", {}, "Only the beginning is shown. ", fileLink("Save all of it", "data", { path: znode.path, at }, nameOf(znode.path))),
    figures,
  );
  await choose(chosen.format || recognised);
}

/** Mark the keys, strings and other values of a JSON text. @param {string} text */
function coloured(text) {
  return text.split(JSON_TOKEN).map((piece, index, pieces) =>
    index % 2 ? h("span", { class: piece[0] !== '"' ? "json-value" : pieces[index + 1][0] === ":" ? "json-key" : "json-string" }, piece) : piece);
}

/** @param {Znode} znode @returns {HTMLElement} */
function facts(znode) {
  const stat = znode.stat;
  return h("dl", { class: "facts" }, [
    fact("Size", size(znode.size)),
    fact("Changed", stat.changed_ms ? passed(stat.changed_ms) : "never", time(stat.changed_ms), moment("mzxid", stat.mzxid)),
    fact("Created", stat.created_ms ? passed(stat.created_ms) : "with the tree", time(stat.created_ms), moment("czxid", stat.czxid)),
    fact("Version", number(stat.version), stat.acl_version > 0 ? `ACL version ${number(stat.acl_version)}` : ""),
    // These versions are not always change counts: for the root and /zookeeper they start below zero.
    fact("Children", number(stat.num_children), stat.children_version > 0 ? `cversion ${number(stat.children_version)}` : "", moment("pzxid", stat.pzxid)),
    znode.watched_by ? fact("Watched by", "", h("a", { href: link({ view: "sessions", path: "/", at: "", tab: znode.watched_by.first }) }, counted(znode.watched_by.count, "session")), "of this server") : [],
  ].flat());
}

/** @param {string} name @param {string | Element} text @param {...(string | Element)} more */
function fact(name, text, ...more) {
  return [h("dt", {}, name), h("dd", {}, text, more.map((each) => (each instanceof Element ? each : each && h("small", {}, each))))];
}

/** Render a Stat's zxid as a link to the tree at that zxid. @param {string} name @param {string} zxid */
function moment(name, zxid) {
  return h("small", {}, `${name} `, about.sees_past ? pastLink({ at: zxid }, zxid, { title: "See the tree as of this zxid" }) : zxid);
}

/** @param {HTMLElement} body @param {Place} place @returns {() => Promise<void>} a function that reloads the list */
function children(body, place) {
  /** @type {ChildPages} */
  let folder;
  const count = h("span", { class: "quiet" });
  const none = h("p", { class: "quiet box", hidden: true });
  const list = new VirtualList({
    height: 34,
    props: { role: "list", "aria-label": "Children", class: "long-list children" },
    seen: (first, last) => void (folder?.isKnown && last && folder.need(first, last)),
    row: (index) => {
      const row = folder.row(index);
      if (!row) return h("div", { class: "child quiet" }, "…");
      return h(
        "a",
        { role: "listitem", class: "child", href: link({ path: join(place.path, row.name), tab: "" }) },
        h("span", { class: "name" }, row.name),
        h("span", { class: "quiet" }, row.num_children ? counted(row.num_children, "child", "children") : ""),
        h("span", { class: "quiet" }, row.size < 0 ? "" : size(row.size)),
        h("span", { class: "quiet" }, ago(row.changed_ms)),
      );
    },
  });
  const look = (/** @type {string} */ name) => {
    const next = new ChildPages(place.path, place.at, () => {
      if (folder !== next) return;
      list.setCount(next.matching);
      fill(none, next.error?.message ?? (name ? "No child matches." : "This znode has no children."));
      none.hidden = next.matching > 0;
      list.element.hidden = !next.matching;
      fill(count, name ? `${number(next.matching)} of ${number(next.total)}` : counted(next.total, "child", "children"));
    }, name);
    folder = next;
    next.need(0, 1);
  };
  const filter = h("input", {
    type: "search",
    placeholder: "Filter by name",
    "aria-label": "Filter by name",
    oninput: (/** @type {any} */ event) => look(event.target.value),
  });
  look("");
  fill(body, h("div", { class: "value-head" }, filter, count), none, list.element);
  return () => folder.refresh();
}

const EXPLAINED = /** @type {Record<string, string>} */ ({ read: "read its data and list its children", write: "change its data", create: "create children", delete: "delete children", admin: "change its ACL" });

/** @param {import("./writes.js").Entry[]} acl */
function aclTable(acl) {
  const said = (/** @type {import("./writes.js").Entry} */ entry) => {
    if (entry.scheme === "world") return "Everybody";
    if (entry.scheme !== "ip") return `${entry.id.split(":")[0] || entry.scheme} (${entry.scheme})`;
    if (entry.id.startsWith("0.") && !entry.may.length) return `A mark of zkstore access (${entry.id})`;
    return `Clients from ${entry.id}`;
  };
  return h(
    "table",
    { class: "access" },
    h("thead", {}, h("tr", {}, h("th", {}, "Who"), RIGHTS.map((right) => h("th", { title: EXPLAINED[right] }, right)))),
    h("tbody", {}, acl.map((entry) =>
      h("tr", {}, h("th", { scope: "row" }, said(entry)), RIGHTS.map((right) =>
        h("td", { class: entry.may.includes(right) ? "yes" : "quiet" }, entry.may.includes(right) ? "yes" : "–"))))),
  );
}

/** Return an element that comes to show the other ACLs in a znode's subtree. @param {Znode} znode */
function aclsBelow({ path, acl: own }) {
  const element = h("section", { class: "part", "aria-label": "Other ACLs below" }, h("p", { class: "quiet" }, "Reading the ACLs below …"));
  const title = h("h2", {}, "Other ACLs below ", h("small", {}, `at ${time(serverNow())}`));
  const group = (/** @type {any} */ { acl, count, tops, top_count }) => [
    h("p", { class: "paths scrolled" }, h("strong", {}, counted(count, "znode")), " at or below ", tops.flatMap((/** @type {string} */ each) => [", ", h("a", { href: link({ path: each }) }, each)]).slice(1), top_count > tops.length && ` and ${counted(top_count - tops.length, "other")}`),
    acl ? aclTable(acl) : h("p", { class: "quiet box" }, "You may not read these ACLs, or list the znodes below."),
  ];
  fillOrExplain(element, "this znode", async () => {
    const { acls, is_cut } = await apiGet("acls", { path });
    const isNew = (/** @type {import("./writes.js").Entry} */ { scheme, id }) => !own.some((each) => each.scheme === scheme && each.id === id);
    const end = is_cut ? ["This subtree is too large to show here, so there may be others. ", h("code", {}, "zkstore access PATH"), " lists all."] : !acls.length && "All znodes below have the same ACL.";
    fill(element, title, acls.flatMap(group), roleMembers(acls.flatMap((/** @type {any} */ each) => each.acl ?? []).filter(isNew)), end && h("p", { class: "quiet" }, end));
  });
  return element;
}

/** @param {HTMLElement} body @param {Znode} znode @param {Place} place */
function access(body, znode, place) {
  fill(
    body,
    aclTable(znode.acl),
    roleMembers(znode.acl),
    h("p", {}, about.may_write ? "You may " : "The ACL lets you ", sentence(znode.may.map((right) => (right === "delete" ? "delete it" : EXPLAINED[right]))), about.may_write ? "." : ", but this view is read-only."),
    h("p", { class: "quiet" }, "The parent's ACL decides who may delete a znode. An ACL does not protect the znodes below. A super user may do everything."),
    about.may_write && !place.at && znode.may.includes("admin") ? button({ icon: "edit", text: "Change", onclick: doing(() => editAcl(znode)) }) : null,
    !place.at && znode.stat.num_children > 0 && aclsBelow(znode),
  );
}

/** @param {string[]} parts */
function sentence(parts) {
  if (!parts.length) return "do nothing here";
  return parts.length === 1 ? parts[0] : `${parts.slice(0, -1).join(", ")} and ${parts.at(-1)}`;
}

