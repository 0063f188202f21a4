import { ChildPages } from "./child_pages.js";
import { counted, join, nameOf, parentOf } from "./display.js";
import { h, icon } from "./dom.js";
import { go, ROOT_TAB } from "./router.js";
import { VirtualList } from "./virtual_list.js";

const HEIGHT = 28;

/**
 * An expanded znode.
 * @typedef {object} Branch
 * @property {string} path
 * @property {ChildPages} folder
 * @property {Promise<void>} loaded resolves when the first children, or an error, have arrived
 * @property {Map<string, {index: number, branch: Branch}>} open its expanded children
 */

/** The tree view, which loads children as znodes are expanded. */
export class Tree {
  /** @param {() => void} changed is called when the set of visible znodes changes */
  constructor(changed) {
    this.changed = changed;
    this.at = "";
    this.isOld = false;
    this.path = "/";
    this.turn = 0;
    /** @type {Map<string, string>} */
    this.marks = new Map();
    this.list = new VirtualList({
      height: HEIGHT,
      row: (index) => this.row(index),
      seen: (first, last) => {
        this.seen = Array.from({ length: last - first }, (_, at) => first + at - 1).filter((index) => index >= 0);
        this.changed();
      },
      props: { role: "tree", "aria-label": "Znodes", "aria-activedescendant": "selected-znode", class: "long-list tree" },
    });
    this.list.element.addEventListener("keydown", (event) => this.press(event));
    /** @type {number[]} */
    this.seen = [];
    this.refreshing = new Set();
    /** @type {Set<string>} the paths that the user expanded, including those that do not exist at this point in time */
    this.unfolded = new Set();
    this.root = this.branch("/");
    this.typed = "";
    this.typedAt = -Infinity;
  }

  get element() {
    return this.list.element;
  }

  /** @param {string} path @returns {Branch} */
  branch(path) {
    const folder = new ChildPages(path, this.at, () => this.draw());
    return { path, folder, open: new Map(), loaded: folder.need(0, 1) };
  }

  draw() {
    this.list.setCount(1 + this.length(this.root));
  }

  /** Return the number of rows below an expanded znode. @param {Branch} branch @returns {number} */
  length(branch) {
    let found = branch.folder.isKnown ? branch.folder.matching : 1;
    if (branch.folder.error) found = 1;
    for (const { branch: inner } of branch.open.values()) found += this.length(inner);
    return found;
  }

  /**
   * Return the znode at a row index below `branch`.
   * @param {Branch} branch @param {number} index @param {number} depth
   * @returns {{parent: Branch, index: number, depth: number, path: string | null}}
   */
  find(branch, index, depth = 1) {
    const opened = [...branch.open].sort(([, one], [, other]) => one.index - other.index);
    let before = 0;
    for (const [, { index: at, branch: inner }] of opened) {
      if (index - before <= at) break;
      const length = this.length(inner);
      if (index - before <= at + length) return this.find(inner, index - before - at - 1, depth + 1);
      before += length;
    }
    const row = branch.folder.row(index - before);
    return { parent: branch, index: index - before, depth, path: row ? join(branch.path, row.name) : null };
  }

  /** @param {Branch} [branch] @returns {Generator<Branch>} */
  *branches(branch = this.root) {
    yield branch;
    for (const { branch: inner } of branch.open.values()) yield* this.branches(inner);
  }

  /** Return the expanded and visible znodes, each with its last known Stat fields. @returns {Record<string, any>} */
  shown() {
    /** @type {Record<string, any>} */
    const found = {};
    for (const index of this.seen) {
      const { parent, index: at, path } = this.find(this.root, index);
      if (path) found[path] = parent.folder.row(at)?.mark ?? null;
    }
    for (const branch of this.branches()) if (branch.folder.mark) found[branch.path] = branch.folder.mark;
    return found;
  }

  /** @param {string} path @returns {Branch | null} */
  openBranch(path) {
    const names = this.namesDownTo(path);
    if (!names) return null;
    let branch = this.root;
    for (const name of names) {
      const next = branch.open.get(name);
      if (!next) return null;
      branch = next.branch;
    }
    return branch;
  }

  /** Return the names that lead from the first row to a znode, or null if it is elsewhere. @param {string} path */
  namesDownTo(path) {
    const top = this.root.path;
    if (top !== "/" && !`${path}/`.startsWith(`${top}/`)) return null;
    return path.slice(top.length).split("/").filter(Boolean);
  }

  /** For a user who may not list the root, begin the tree at the highest znode of `path` that it may list. @param {string} path */
  async beginAtReadable(path) {
    const { turn } = this;
    let top = "/";
    for (const name of path.split("/").filter(Boolean)) {
      top = join(top, name);
      const branch = this.branch(top);
      await branch.loaded;
      if (turn !== this.turn) return;
      if (branch.folder.error) continue;
      this.root = branch;
      return this.draw();
    }
  }

  /** Mark the tree as stale, so that the next `show` reloads all expanded znodes. */
  forget() {
    this.isOld = true;
    this.refreshing.clear(); // a request of before may hang for good
  }

  /** Show the tree at a point in time, and select a znode. @param {string} path @param {string} at */
  async show(path, at) {
    const turn = ++this.turn;
    if (at !== this.at || this.isOld) {
      this.at = at;
      this.isOld = false;
      const root = (this.root = this.branch("/"));
      await root.folder.need(0, 1);
      for (const each of [...this.unfolded].sort()) if (this.root === root) await this.open(each);
    }
    if (turn !== this.turn) return; // the user has navigated away
    this.path = path;
    this.list.draw();
    let index = await this.place(path);
    if (turn === this.turn && (this.root.folder.error?.status === 403 || !this.namesDownTo(path))) {
      await this.beginAtReadable(path);
      index = await this.place(path);
    }
    if (turn !== this.turn) return;
    if (index !== null) this.list.reveal(index);
    this.list.draw();
  }

  /** Expand a znode's ancestors, and return its row index. @param {string} path @returns {Promise<number | null>} */
  async place(path) {
    const names = this.namesDownTo(path);
    if (!names) return null;
    if (!names.length) return 0;
    let branch = this.root;
    let row = 1;
    for (const [depth, name] of names.entries()) {
      const known = branch.open.get(name);
      const index = known ? known.index : await branch.folder.find(name);
      if (index < 0) return null;
      for (const other of branch.open.values()) if (other.index < index) row += this.length(other.branch);
      row += index;
      if (depth === names.length - 1) return row;
      if (!known) this.openChild(branch, name, index);
      branch = /** @type {any} */ (branch.open.get(name)).branch;
      await branch.folder.need(0, 1);
      row += 1;
    }
    return row;
  }

  /** @param {string} path */
  async open(path) {
    const branch = this.openBranch(parentOf(path));
    const name = nameOf(path);
    if (path === "/" || !branch || branch.open.has(name)) return;
    const index = await branch.folder.find(name);
    if (index < 0) return;
    this.openChild(branch, name, index);
    await branch.open.get(name)?.branch.folder.need(0, 1);
  }

  /** @param {Branch} branch @param {string} name @param {number} index */
  openChild(branch, name, index) {
    const path = join(branch.path, name);
    this.unfolded.add(path);
    branch.open.set(name, { index, branch: this.branch(path) });
    this.draw();
  }

  /** @param {string} path */
  close(path) {
    for (const each of this.unfolded) if (each === path || each.startsWith(`${path}/`)) this.unfolded.delete(each);
    this.openBranch(parentOf(path))?.open.delete(nameOf(path));
    this.draw();
  }

  /** Handle a change to a znode. @param {string} path @param {string} what */
  async hear(path, what) {
    this.marks.set(path, what);
    if ((what === "deleted" || what === "closed") && path !== "/") this.close(path);
    try {
      await Promise.all([this.refresh(path), path === "/" ? null : this.refresh(parentOf(path))]);
      this.draw();
    } finally {
      // Start the timer only now, so that the highlight is visible on a slow connection too.
      setTimeout(() => {
        this.marks.delete(path);
        this.list.draw();
      }, 2500);
    }
  }

  /** Reload an expanded znode's children, at most once per second. @param {string} path */
  async refresh(path) {
    const branch = this.openBranch(path);
    if (!branch || this.refreshing.has(path)) return;
    this.refreshing.add(path);
    await branch.folder.refresh();
    for (const [name, opened] of [...branch.open]) {
      const index = await branch.folder.find(name);
      if (index < 0) branch.open.delete(name);
      else opened.index = index;
    }
    setTimeout(() => this.refreshing.delete(path), 1000);
  }

  // --- rows -----------------------------------------------------------------------------------

  /** @param {number} index @returns {HTMLElement} */
  row(index) {
    if (index === 0) return this.line(this.root.path, this.root.path, { num_children: 1 }, 0, true);
    const { parent, index: at, depth, path } = this.find(this.root, index - 1);
    const { folder } = parent;
    if (folder.error) return h("div", { class: "tree-row quiet", "data-depth": depth }, h("span", { class: "name", title: folder.error.message }, folder.error.status === 403 ? "Log in, or type a path into Search" : folder.error.message));
    const row = folder.row(at);
    if (!folder.rows.has(at)) folder.need(at, at + 1);
    if (!row || !path) return h("div", { class: "tree-row quiet", "data-depth": Math.min(depth, 12) }, "…");
    return this.line(path, row.name, row, depth, parent.open.has(row.name));
  }

  /**
   * @param {string} path @param {string} name @param {{num_children: number, kind?: string, is_restricted?: boolean}} row
   * @param {number} depth @param {boolean} isOpen
   */
  line(path, name, row, depth, isOpen) {
    const isSelected = path === this.path;
    const mark = this.marks.get(path);
    const turn = (/** @type {Event} */ event) => {
      event.stopPropagation();
      isOpen ? this.close(path) : this.open(path);
    };
    return h(
      "div",
      {
        role: "treeitem",
        id: isSelected ? "selected-znode" : null,
        class: `tree-row ${isSelected ? "selected" : ""} ${mark ? `marked ${mark}` : ""}`,
        "data-depth": Math.min(depth, 12),
        "aria-level": depth + 1,
        "aria-selected": isSelected,
        "aria-expanded": row.num_children ? isOpen : null,
        title: path,
        onclick: () => go({ view: "tree", path, ...(path === "/" && { tab: ROOT_TAB }) }),
        ondblclick: turn,
      },
      row.num_children && depth
        ? h("span", { class: `turn opens ${isOpen ? "is-open" : ""}`, onclick: turn })
        : h("span", { class: "turn" }),
      h("span", { class: "name" }, name),
      row.kind && row.kind !== "persistent" ? h("span", { class: `kind ${row.kind}`, title: row.kind }, row.kind === "container" && icon("container")) : null,
      row.is_restricted ? icon("lock") : null,
      row.num_children && depth
        ? h("span", { class: "count", title: counted(row.num_children, "child", "children") }, short(row.num_children))
        : null,
    );
  }

  // --- keys -----------------------------------------------------------------------------------

  /** @param {KeyboardEvent} event */
  async press(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const index = await this.place(this.path);
    const to = async (/** @type {number} */ row) => {
      const wanted = Math.max(0, Math.min(this.list.count - 1, row));
      const { turn } = this;
      if (wanted) {
        const { parent, index: at } = this.find(this.root, wanted - 1);
        await parent.folder.need(at, at + 1); // the row may not be loaded yet
      }
      if (turn !== this.turn) return; // the user has navigated away
      const path = wanted === 0 ? this.root.path : this.find(this.root, wanted - 1).path;
      if (path) go({ view: "tree", path }, true);
    };
    const moves = /** @type {Record<string, () => any>} */ ({
      ArrowDown: () => to((index ?? -1) + 1),
      ArrowUp: () => to((index ?? 1) - 1),
      Home: () => to(0),
      End: () => to(this.list.count - 1),
      PageDown: () => to((index ?? 0) + 15),
      PageUp: () => to((index ?? 0) - 15),
      ArrowRight: () => (this.openBranch(this.path) ? to((index ?? 0) + 1) : this.open(this.path)),
      ArrowLeft: () =>
        this.path !== "/" && this.openBranch(this.path) ? this.close(this.path) : go({ path: parentOf(this.path) }, true),
    });
    if (moves[event.key]) {
      event.preventDefault();
      moves[event.key]();
    } else if (event.key.length === 1 && /[\p{L}\p{N}_-]/u.test(event.key) && this.typeAhead(event)) {
      event.preventDefault();
      event.stopPropagation();
    }
  }

  /** Jump to the first sibling whose name starts with the letters typed in quick succession. @param {KeyboardEvent} event */
  typeAhead(event) {
    if (!event.shiftKey && event.timeStamp - this.typedAt > 700) return false;
    this.typed = event.timeStamp - this.typedAt > 700 ? event.key.toLowerCase() : this.typed + event.key.toLowerCase();
    this.typedAt = event.timeStamp;
    const parent = this.openBranch(parentOf(this.path)) ?? this.root;
    const rows = [...parent.folder.rows].sort(([one], [other]) => one - other);
    const found = rows.find(([, row]) => row.name.toLowerCase().startsWith(this.typed));
    if (found) go({ path: join(parent.path, found[1].name) }, true);
    return true;
  }
}

/** @param {number} count */
function short(count) {
  return count < 10_000 ? String(count) : count < 1_000_000 ? `${Math.round(count / 1000)}k` : `${(count / 1e6).toFixed(1)}M`;
}
