"""The web UI's JavaScript modules, each tested in a browser against a fake server."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

import zkstore.web
from tests.web.browsers import chromium
from zkstore.model.escaping import escape_line
from zkstore.web import assets

pytestmark = pytest.mark.thorough

CHILDREN = """
  const names = Array.from({ length: 2000 }, (_, number) => `n${String(number).padStart(4, "0")}`);
  let asked = 0;
  window.fetch = async (url) => {
    asked++;
    const query = new URL(url, "http://localhost").searchParams;
    const [around, count] = [query.get("around"), Number(query.get("count"))];
    const index = around ? names.indexOf(around) : null;
    const first = around ? Math.max(0, index - count / 2) : Number(query.get("first"));
    const rows = names.slice(first, first + count).map((name) => ({ name, num_children: 0 }));
    const { length } = names;
    return new Response(JSON.stringify({ mark: null, total: length, matching: length, first, index, rows }));
  };
"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as found:
        yield found


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    page = browser.new_page()
    yield page
    page.close()


def test_what_was_read_of_a_long_list_is_not_taken_for_what_is_there_now(page: Page) -> None:
    script = f"""async () => {{{assets.script("child_pages")}{CHILDREN}
      const folder = new $child_pages.ChildPages("/many", "", () => {{}});
      await folder.need(0, names.length);
      names.unshift("first");
      names.pop();
      await folder.refresh();
      const found = await folder.find("n1998");
      for (const index of [0, 1000, 1999]) await folder.need(index, index + 1);
      return [found, ...[0, 1000, 1999].map((index) => folder.row(index)?.name)];
    }}"""
    assert page.evaluate(script) == [1999, "first", "n0999", "n1998"]


def test_a_click_counts_though_the_list_is_drawn_anew_meanwhile(page: Page) -> None:
    script = f"""() => {{{assets.script("virtual_list")}
      window.heard = [];
      const row = () => Object.assign(document.createElement("div"), {{
        textContent: "row", onclick: () => heard.push("click"), ondblclick: () => heard.push("dblclick")
      }});
      window.list = new $virtual_list.VirtualList({{ height: 20, row }});
      document.body.append(list.element);
      list.setCount(3);
    }}"""
    page.evaluate(script)
    page.mouse.move(20, 18)
    for count in (1, 2):
        page.mouse.down(click_count=count)
        page.evaluate("list.draw()")
        page.mouse.up(click_count=count)
    assert page.evaluate("heard") == ["click", "click", "dblclick"]
    page.evaluate("list.setCount(1)")
    expect(page.get_by_text("row")).to_have_count(1)


def test_a_row_stays_under_a_second_press_that_comes_before_the_first_has_been_let_go(page: Page) -> None:
    """A busy browser delivers input before its timers."""
    script = f"""async () => {{{assets.script("virtual_list")}
      const list = new $virtual_list.VirtualList({{ height: 20, row: () => document.createElement("div") }});
      document.body.append(list.element);
      list.setCount(1);
      const row = list.rows.firstChild;
      const isKeptAfter = async (...events) => {{
        for (const name of events) row.dispatchEvent(new PointerEvent(name, {{ bubbles: true }}));
        list.draw();
        await new Promise((done) => setTimeout(done));
        return row.isConnected;
      }};
      return [await isKeptAfter("pointerdown", "pointerup", "pointerdown"), await isKeptAfter("pointerup")];
    }}"""
    assert page.evaluate(script) == [True, False]


def test_a_zxid_is_shown_with_its_own_time_not_that_of_the_last_mark_before_it(page: Page) -> None:
    script = f"""async () => {{{assets.script("timeline")}
      document.body.innerHTML = '<footer id="time"></footer>';
      const begin = new Date(2020, 1, 3, 8).getTime();
      const answers = {{
        reach: {{
          first_zxid: "0x0", first_ms: begin, last_ms: begin + 7200_000,
          ticks: [["0x10", begin], ["0x20", begin + 7200_000]],
        }},
        moment: {{ zxid: "0x1f", time_ms: begin + 7140_000 }},
      }};
      window.fetch = async (url) => new Response(JSON.stringify(answers[/api.(\\w+)/.exec(url)[1]]));
      location.hash = "#/tree?at=0x1f";
      const timeline = new $timeline.Timeline(async () => {{}});
      await timeline.learn();
      await new Promise((done) => setTimeout(done, 100));
      return document.querySelector("output").textContent;
    }}"""
    assert page.evaluate(script) == "As of 3 Feb 2020 09:59:00"


def test_a_znode_that_is_chosen_while_a_point_in_time_loads_stays_chosen(page: Page) -> None:
    script = f"""async () => {{{assets.script("tree")}{CHILDREN}
      const quick = window.fetch;
      const tree = new $tree.Tree(() => {{}});
      await tree.show("/", "");
      window.fetch = async (url) => {{
        await new Promise((done) => setTimeout(done, 100));
        return quick(url);
      }};
      const first = tree.show("/n0001", "0x1");
      window.fetch = quick;
      await Promise.all([first, tree.show("/n0002", "0x1")]);
      return tree.path;
    }}"""
    assert page.evaluate(script) == "/n0002"


def test_the_end_key_leads_to_the_last_of_many_znodes(page: Page) -> None:
    script = f"""async () => {{{assets.script("tree")}{CHILDREN}
      const tree = new $tree.Tree(() => {{}});
      await tree.show("/n0001", "");
      let address = "";
      history.replaceState = (_, __, wanted) => (address = wanted);
      await tree.press(new KeyboardEvent("keydown", {{ key: "End" }}));
      await new Promise((done) => setTimeout(done, 100));
      return address;
    }}"""
    assert page.evaluate(script) == "#/tree/n1999"


def test_data_that_changes_while_children_are_counted_is_shown(page: Page) -> None:
    script = f"""async () => {{{assets.script("znode")}
      const znode = (data, mzxid) => ({{
        path: "/a", data: btoa(data), size: 3, is_whole: true, kind: "persistent", acl: [], may: [],
        stat: {{ czxid: "0x1", mzxid, pzxid: mzxid, version: 0, acl_version: 0, num_children: 0, children_version: 0 }},
      }});
      let now = znode("old", "0x1");
      window.fetch = async () => new Response(JSON.stringify(now));
      location.hash = "#/tree/a";
      const pane = new $znode.ZnodePane();
      document.body.append(pane.element);
      await pane.show({{ path: "/a", at: "", tab: "", view: "tree" }});
      now = znode("new", "0x2");
      await pane.renew();
      await new Promise((done) => setTimeout(done, 100));
      return document.querySelector("pre").textContent;
    }}"""
    assert page.evaluate(script) == "new"


def test_an_export_that_the_server_refuses_is_no_download_but_says_why(page: Page) -> None:
    script = f"""async () => {{{assets.script("znode")}
      document.body.innerHTML = '<div id="notes"></div>';
      const znode = {{ path: "/a", data: "", size: 0, kind: "persistent", is_whole: 1, acl: [], may: [], stat: {{}} }};
      window.fetch = async (url, {{ method }}) =>
        url.startsWith("/api/znode")
          ? new Response(JSON.stringify(znode))
          : new Response(method === "HEAD" ? null : JSON.stringify({{ error: "too many znodes" }}), {{ status: 400 }});
      const pane = new $znode.ZnodePane();
      document.body.append(pane.element);
      await pane.show({{ path: "/a", at: "", tab: "", view: "tree" }});
    }}"""
    page.evaluate(script)
    page.on("request", lambda request: pytest.fail(f"the browser itself asks for {request.url}"))
    for item in ("Export the subtree", "Save data as a file"):
        page.get_by_role("button", name="More").click()
        page.get_by_role("link", name=item).click()
        expect(page.locator(".note.wrong").last).to_have_text("Too many znodes")
    expect(page.locator(".note.wrong")).to_have_count(2)


@pytest.mark.parametrize(
    "view", ["overview.OverviewView", "changes.ChangesView", "sessions.SessionsView", "servers.ServersView"]
)
def test_a_view_that_is_closed_to_a_user_keeps_saying_so(page: Page, view: str) -> None:
    module, _, name = view.partition(".")
    script = f"""async () => {{{assets.script(module)}
      window.fetch = async () => new Response('{{"error": "no"}}', {{ status: 403 }});
      const view = new ${module}.{name}();
      document.body.append(view.element);
      await view.show({{ path: "/", at: "", tab: "", view: "" }});
    }}"""
    page.evaluate(script)
    expect(page.get_by_role("heading", name="Log in to see")).to_be_visible()
    expect(page.get_by_role("button", name="Log in")).to_be_visible()
    expect(page.get_by_text("Reading the history")).to_have_count(0)


def test_enter_leads_to_nothing_that_was_found_for_an_earlier_text(page: Page) -> None:
    script = f"""async () => {{{assets.script("search")}
      window.fetch = async (url) => {{
        const path = `/${{new URL(url, "http://localhost").searchParams.get("text")}}`;
        return new Response(JSON.stringify({{ found: [{{ path, part: "" }}], looked_at: 1, is_cut: false }}) + "\\n");
      }};
      const search = new $search.Search();
      document.body.append(search.element);
      const wait = (ms) => new Promise((done) => setTimeout(done, ms));
      const write = (text) => {{
        search.input.value = text;
        search.input.dispatchEvent(new Event("input"));
      }};
      const enter = () => search.input.dispatchEvent(new KeyboardEvent("keydown", {{ key: "Enter" }}));
      write("old");
      await wait(400);
      write("new");
      enter();
      await wait(400);
      const early = location.hash;
      enter();
      return [early, location.hash];
    }}"""
    assert page.evaluate(script) == ["", "#/tree/new"]


def test_enter_does_not_hide_a_search_that_has_found_nothing_yet(page: Page) -> None:
    script = f"""async () => {{{assets.script("search")}
      let answer;
      window.fetch = () => new Promise((done) => (answer = done));
      const search = new $search.Search();
      document.body.append(search.element);
      search.input.value = "x";
      const looked = search.look();
      search.input.dispatchEvent(new KeyboardEvent("keydown", {{ key: "Enter" }}));
      answer(new Response(JSON.stringify({{ found: [{{ path: "/x" }}], looked_at: 1 }}) + "\\n"));
      await looked;
      return [search.found.hidden, search.found.querySelector(".hit").textContent];
    }}"""
    assert page.evaluate(script) == [False, "/x"]


@pytest.mark.parametrize(
    ("at", "status", "counts"),
    [("", 200, [1, 2, 2, 3, 3]), ("0x1", 200, [1, 1, 1, 1, 1]), ("0x1", 503, [2, 3, 4, 4, 4])],
)
def test_a_focus_repeats_a_search_only_if_it_has_failed_or_the_tree_has_changed(
    page: Page, at: str, status: int, counts: list[int]
) -> None:
    script = f"""async ([at, status]) => {{{assets.script("search")}
      let asked = 0;
      window.fetch = async () => {{
        asked++;
        return new Response(JSON.stringify({{ found: [], looked_at: 1, error: "no leader" }}) + "\\n", {{ status }});
      }};
      const search = new $search.Search();
      document.body.append(search.element);
      const look = search.look.bind(search);
      let looking;
      search.look = () => (looking = look());
      const focus = () => {{
        search.input.blur();
        search.input.focus();
      }};
      search.follow(at);
      search.hear({{ zxid: "0x2" }});
      search.input.value = "x";
      await search.look();
      const steps = [
        focus,
        () => {{
          search.input.blur();
          search.hear({{ zxid: "0x3" }});
          focus();
        }},
        focus,
        () => search.hear({{ zxid: "0x4" }}),
        () => search.hear({{ zxid: "0x5" }}),
      ];
      const counts = [];
      for (const step of steps) {{
        step();
        await looking;
        counts.push(asked);
      }}
      return counts;
    }}"""
    assert page.evaluate(script, [at, status]) == counts


def test_two_clicks_on_older_show_each_txn_once(page: Page) -> None:
    script = f"""async () => {{{assets.script("changes")}
      const txn = (zxid) => ({{ zxid, time_ms: 1, count: 0, changes: [], session: "" }});
      window.fetch = async (url) => {{
        await new Promise((done) => setTimeout(done, 50));
        const isOlder = new URL(url, "http://localhost").searchParams.has("before");
        const found = {{ txns: [txn(isOlder ? "0x1" : "0x2")], before: "0x2", until: "0x2", is_all: false }};
        return new Response(JSON.stringify(found));
      }};
      const list = document.createElement("div");
      await new $changes.ChangesView().txns(list, "/", "");
      const older = list.querySelector("button.further");
      older.click();
      older.click();
      await new Promise((done) => setTimeout(done, 200));
      return [...list.querySelectorAll(".zxid")].map((link) => link.textContent);
    }}"""
    assert page.evaluate(script) == ["0x2", "0x1"]


def test_a_day_and_a_month_alone_are_a_point_in_time(page: Page) -> None:
    script = f"""(texts) => {{{assets.script("parse_time")}
      const now = new Date(2026, 2, 5, 12).getTime();
      const days = [new Date(2026, 1, 3), new Date(2026, 2, 1)].map((day) => `@${{day.getTime()}}`);
      return texts.map((text) => days.indexOf($parse_time.momentOf(text, now)));
    }}"""
    assert page.evaluate(script, ["3 Feb", "3 February", "1 mar", "3 moons"]) == [0, 0, 1, -1]


def test_the_keys_work_at_the_slider_and_lead_to_what_files_have(page: Page) -> None:
    script = f"""async () => {{
      const parts = ["top", "main", "limits", "time", "begin", "notes"];
      document.body.innerHTML = parts.map((id) => `<i id="${{id}}"></i>`).join("");
      window.fetch = async (url) => new Response(
        JSON.stringify(url.includes("about") ? {{ is_live: false, zxid: "0x2", who: [] }} : {{}}),
        {{ status: url.includes("about") ? 200 : 404 }},
      );
      location.hash = "#/changes/a?at=0x1";
      {assets.script("main")}
      const wait = () => new Promise((done) => setTimeout(done, 200));
      await wait();
      const slider = Object.assign(document.createElement("input"), {{ type: "range" }});
      document.body.append(slider);
      const places = [];
      for (const key of ["Escape", "3", "4", "5"]) {{
        slider.dispatchEvent(new KeyboardEvent("keydown", {{ key, bubbles: true }}));
        await wait();
        places.push(location.hash);
      }}
      return places;
    }}"""
    assert page.evaluate(script) == ["#/changes/a", "#/gone", "#/sessions", "#/recipes"]


def test_the_last_hour_is_the_one_before_the_click(page: Page) -> None:
    script = f"""async () => {{{assets.script("changes")}
      let asked = "";
      window.fetch = async (url) => {{
        asked = new URL(url, "http://localhost").searchParams.get("at");
        return new Response("{{}}", {{ status: 404 }});
      }};
      $about.about.may_write = true;
      Date.now = () => 10_000_000;
      const button = new $changes.ChangesView().undoHour({{ view: "changes", path: "/", at: "", tab: "" }});
      Date.now = () => 20_000_000;
      button.click();
      await new Promise((done) => setTimeout(done, 50));
      return asked;
    }}"""
    assert page.evaluate(script) == "@16400000"


def test_a_file_too_long_to_import_is_reported_and_not_sent(page: Page) -> None:
    script = f"""async () => {{{assets.script("subtrees")}
      document.body.innerHTML = "";
      let sent = 0;
      window.fetch = async () => (sent++, new Response("{{}}"));
      $about.about.import_bytes_max = 2 ** 20;
      $subtrees.importFile("/a");
      const chosen = new DataTransfer();
      chosen.items.add(new File(["x".repeat(3 * 2 ** 20)], "a.jsonl"));
      document.querySelector("input[type=file]").files = chosen.files;
      document.querySelector("button[type=submit]").click();
      await new Promise((done) => setTimeout(done, 50));
      return [sent, document.querySelector(".wrong").textContent.split(" Export")[0]];
    }}"""
    assert page.evaluate(script) == [0, "This file has 3.0 MB, but the limit is 1.0 MB."]


def test_an_acl_of_an_unknown_scheme_is_shown_as_it_is(page: Page) -> None:
    script = f"""async () => {{{assets.script("edit_acl")}
      document.body.innerHTML = "";
      const acl = ["world", "kerberos"].map((scheme) => ({{ scheme, id: "anyone", may: ["read"] }}));
      $edit_acl.editAcl({{ path: "/a", acl, stat: {{}} }});
      return [...document.querySelectorAll("select")].map((select) => select.selectedOptions[0].text);
    }}"""
    assert page.evaluate(script) == ["world", "kerberos"]


def test_the_last_hour_is_the_servers_where_the_browsers_clock_is_wrong(page: Page) -> None:
    script = f"""async () => {{{assets.script("changes")}
      const asked = [];
      window.fetch = async (url) => {{
        asked.push(new URL(url, "http://localhost").searchParams.get("at"));
        return new Response("{{}}", {{ status: 404, headers: {{ Date: new Date(20_000_000).toUTCString() }} }});
      }};
      $about.about.may_write = true;
      Date.now = () => 10_000_000;
      await $about.learn().catch(() => {{}});
      new $changes.ChangesView().undoHour({{ view: "changes", path: "/", at: "", tab: "" }}).click();
      await new Promise((done) => setTimeout(done, 50));
      return [asked.at(-1), $display.ago(20_000_000 - 60_000)];
    }}"""
    assert page.evaluate(script) == ["@16400000", "1 minute ago"]


PREVIEW_TEXT = """
  async function previewText(open, is_at_once) {
    const lists = { access: [], new_access: [], live_ephemerals: [], cautions: [], omissions: [], steps: [] };
    window.fetch = async () => new Response(JSON.stringify({ ...lists, count: 2, is_at_once }));
    document.body.innerHTML = "";
    open();
    await new Promise((done) => new MutationObserver(done).observe(document.body, { childList: true }));
    return document.querySelector("dialog").textContent;
  }"""


def test_a_deletion_says_who_can_bring_it_back(page: Page) -> None:
    script = f"""async (is_super) => {{{assets.script("subtrees")}{PREVIEW_TEXT}
      Object.assign($about.about, {{ is_super, may_write: true }});
      return previewText(() => $subtrees.remove({{ path: "/a", stat: {{}} }}), true);
    }}"""
    assert ["a super user can" in page.evaluate(script, is_super) for is_super in (True, False)] == [False, True]


def test_an_undo_says_all_at_once_only_where_it_is(page: Page) -> None:
    script = f"""async (is_at_once) => {{{assets.script("subtrees")}{PREVIEW_TEXT}
      return previewText(() => $subtrees.undo("Undo", {{ what: "txn", at: "0x1" }}), is_at_once);
    }}"""
    assert ["all at once" in page.evaluate(script, is_at_once) for is_at_once in (True, False)] == [True, False]


def test_one_line_and_one_znode_are_in_the_singular(page: Page) -> None:
    script = f"""async () => {{{assets.script("diff")}
      return $diff.rowsShown([["+", "b"], ["more", 1]]).lastChild.textContent;
    }}"""
    assert page.evaluate(script) == "1 more line"
    script = f"""async () => {{{assets.script("search")}
      window.fetch = async () => new Response(JSON.stringify({{ found: [{{ path: "/x" }}], looked_at: 1 }}) + "\\n");
      const search = new $search.Search();
      search.input.value = "x";
      await search.look();
      return search.found.textContent;
    }}"""
    assert page.evaluate(script).replace("/x", "").endswith("1 match in 1 znode")


def test_the_keys_lead_through_what_was_found_and_back(page: Page) -> None:
    script = f"""async () => {{{assets.script("search")}
      const piece = {{ found: [{{ path: "/a" }}, {{ path: "/b" }}], looked_at: 2, is_cut: false }};
      window.fetch = async () => new Response(JSON.stringify(piece) + "\\n");
      const search = new $search.Search();
      document.body.append(search.element);
      search.input.value = "x";
      search.input.focus();
      await search.look();
      const places = [];
      for (const key of ["ArrowDown", "ArrowDown", "ArrowDown", "ArrowUp", "ArrowUp", "ArrowDown", "Escape"]) {{
        document.activeElement.dispatchEvent(new KeyboardEvent("keydown", {{ key, bubbles: true }}));
        places.push(document.activeElement.textContent);
      }}
      return [...places, search.found.hidden];
    }}"""
    assert page.evaluate(script) == ["/a", "/b", "/b", "/a", "", "/a", "", True]


def test_yaml_may_have_keys_of_any_script(page: Page) -> None:
    texts = ["имя: 1\nразмер: 2\n", "имя: 1\nимя: 2\n", "run: | # all\n  a: 1\n  a: 2\n", "---\na: 1\n"]
    script = f"""(texts) => {{{assets.script("formats")}
      return texts.map((text) => $formats.recognise(new TextEncoder().encode(text)));
    }}"""
    assert page.evaluate(script, texts) == ["yaml", "text", "yaml", "yaml"]


def test_a_value_saved_from_history_is_the_historical_one(page: Page) -> None:
    script = f"""() => {{{assets.script("znode")}
      $about.about.may_write = true;
      const znode = {{ path: "/a", may: ["read", "write", "create", "delete", "admin"] }};
      const place = {{ view: "tree", path: "/a", tab: "", at: "0x5" }};
      const actions = new $znode.ZnodePane().actions(place, znode);
      return [
        [...actions.querySelectorAll("a")].map((link) => link.getAttribute("href")),
        [...actions.querySelectorAll("button")].map((button) => button.textContent),
      ];
    }}"""
    assert page.evaluate(script) == [
        ["/api/export?path=%2Fa&at=0x5", "/api/data?path=%2Fa&at=0x5"],
        ["Bring this back", "", "Copy the path", "Copy a link"],
    ]


def test_a_path_is_copied_where_the_browser_has_no_clipboard_for_the_page(page: Page) -> None:
    script = f"""() => {{{assets.script("znode")}
      Object.defineProperty(navigator, "clipboard", {{ value: undefined }});
      const place = {{ view: "tree", path: "/a/ж", tab: "", at: "" }};
      const actions = new $znode.ZnodePane().actions(place, {{ path: "/a/ж", may: [] }});
      const notes = Object.assign(document.createElement("div"), {{ id: "notes" }});
      const field = document.createElement("input");
      document.body.replaceChildren(actions.querySelectorAll("button")[1], notes, field);
    }}"""
    page.evaluate(script)
    page.get_by_text("Copy the path").click()
    expect(page.get_by_text("Copied")).to_be_visible()
    page.locator("input").press("Control+v")
    expect(page.locator("input")).to_have_value("/a/ж")


def test_another_view_takes_no_tab_of_a_znode_along(page: Page) -> None:
    script = f"""() => {{{assets.script("router")}
      location.hash = "#/tree/a?at=0x1&tab=history";
      const changes = [{{ view: "changes" }}, {{ at: "0x2" }}, {{ path: "/b" }}, {{ view: "gone", tab: "x" }}];
      return changes.map($router.link);
    }}"""
    assert page.evaluate(script) == [
        "#/changes/a?at=0x1",
        "#/tree/a?at=0x2&tab=history",
        "#/tree/b?at=0x1",
        "#/gone/a?tab=x",
    ]


def test_what_a_session_owns_is_shown_as_it_is_now(page: Page) -> None:
    script = f"""async () => {{{assets.script("sessions")}
      const session = {{ session: "0x1", names: [], latency_ms: 1, ephemerals: ["/a"], ephemerals_count: 1 }};
      window.fetch = async () => new Response(JSON.stringify({{ sessions: [], selected: session, troubles: [] }}));
      location.hash = "#/sessions?at=0x1";
      const view = new $sessions.SessionsView();
      await view.show({{ tab: "" }});
      return view.element.querySelector("a.line").getAttribute("href");
    }}"""
    assert page.evaluate(script) == "#/tree/a"


def test_what_is_shown_for_long_says_how_long_ago_it_was(page: Page) -> None:
    script = f"""async () => {{{assets.script("changes")}
      Date.now = () => 10_000_000;
      const txn = {{ zxid: "0x1", time_ms: 10_000_000, count: 0, changes: [], session: "" }};
      window.fetch = async () => new Response(JSON.stringify({{ txns: [txn], until: "0x1", is_all: true }}));
      const view = new $changes.ChangesView();
      document.body.replaceChildren(view.element);
      await view.show({{ view: "changes", path: "/", at: "", tab: "" }});
      const said = () => view.element.querySelector("time small").textContent;
      const first = said();
      Date.now = () => 10_000_000 + 3600_000;
      $display.renewTimes();
      return [first, said()];
    }}"""
    assert page.evaluate(script) == ["just now", "1 hour ago"]


def test_the_focus_stays_on_its_row_when_a_long_list_scrolls(page: Page) -> None:
    script = f"""() => {{{assets.script("virtual_list")}
      const row = (index) => Object.assign(document.createElement("a"), {{ href: "#", textContent: index }});
      const list = new $virtual_list.VirtualList({{ height: 30, row }});
      document.body.replaceChildren(list.element);
      list.setCount(1000);
      list.rows.children[12].focus();
      list.scrolled = 300;
      list.draw();
      return document.activeElement.textContent;
    }}"""
    assert page.evaluate(script) == "12"


def test_changes_appear_in_the_list_that_is_shown_also_where_an_earlier_one_came_later(page: Page) -> None:
    script = f"""async () => {{{assets.script("changes")}
      const asked = [];
      window.fetch = async (url) => {{
        const path = new URL(url, "http://localhost").searchParams.get("path");
        asked.push(path);
        await new Promise((done) => setTimeout(done, path === "/slow" ? 100 : 0));
        return new Response(JSON.stringify({{ txns: [], until: "0x1", is_all: true }}));
      }};
      const view = new $changes.ChangesView();
      document.body.replaceChildren(view.element);
      await Promise.all(["/slow", "/quick"].map((path) => view.show({{ view: "changes", path, at: "", tab: "" }})));
      await view.hear({{ zxid: "0x2" }});
      return asked;
    }}"""
    assert page.evaluate(script) == ["/slow", "/quick", "/quick"]


def test_a_long_user_name_stays_in_its_card_on_a_phone(page: Page) -> None:
    dress(page, width=360)
    script = f"""async () => {{{assets.script("sessions")}
      const session = {{ session: "0x1", names: ["x509:" + "N".repeat(90)], latency_ms: 1 }};
      window.fetch = async () => new Response(JSON.stringify({{ sessions: [], selected: session, troubles: [] }}));
      const view = new $sessions.SessionsView();
      document.body.replaceChildren(view.element);
      await view.show({{ tab: "" }});
      const card = document.querySelector(".card");
      return card.scrollWidth <= card.clientWidth;
    }}"""
    assert page.evaluate(script)


def test_a_long_name_in_the_tree_ends_within_its_row(page: Page) -> None:
    dress(page, width=360)
    script = f"""() => {{{assets.script("tree")}
      window.fetch = () => new Promise(() => {{}});
      const row = new $tree.Tree(() => {{}}).line("/a", "long".repeat(50), {{ num_children: 1 }}, 1, false);
      document.body.replaceChildren(row);
      return row.querySelector(".count").getBoundingClientRect().right;
    }}"""
    assert page.evaluate(script) <= 360


def test_a_tree_that_is_only_in_the_log_is_not_said_to_take_no_disk(page: Page) -> None:
    script = f"""async () => {{{assets.script("servers")}
      const found = {{ figures: {{}}, members: [], data_bytes: 0, log_bytes: 2048 }};
      window.fetch = async () => new Response(JSON.stringify(found));
      const view = new $servers.ServersView();
      await view.show();
      return view.element.textContent;
    }}"""
    assert "On disk2.0 KB (all in the log, no checkpoint yet)" in page.evaluate(script)


def test_the_graphs_of_an_idle_server_are_read_aloud_as_0(page: Page) -> None:
    script = f"""() => {{{assets.script("servers")}
      const view = new $servers.ServersView();
      const total = {{ time_ms: 0, requests: 0, write_latency_ms: 0, outstanding: 0, connections: 0 }};
      view.draw({{ figures: {{}}, members: [] }}, {{ load: {{ time_ms: 0, total, minutes: [total] }} }});
      const said = [...view.element.querySelectorAll("svg")].map((graph) => graph.getAttribute("aria-label"));
      return said.map((text) => text.split("at most ")[1]);
    }}"""
    assert page.evaluate(script) == ["0", "0.0 ms", "0", "0"]


def test_the_table_of_servers_keeps_its_scroll_position(page: Page) -> None:
    dress(page, width=360)
    script = f"""async () => {{{assets.script("servers")}
      const member = {{ id: "1", role: "leader", lag: 0, is_in_step: true, peer_address: "host-of-itself:2888" }};
      window.fetch = async () => new Response(JSON.stringify({{ figures: {{}}, members: [member] }}));
      const view = new $servers.ServersView();
      document.body.replaceChildren(view.element);
      await view.show();
      document.querySelector(".scrolled").scrollLeft = 100;
      await view.show();
      return document.querySelector(".scrolled").scrollLeft;
    }}"""
    assert page.evaluate(script) == 100


def test_a_flood_that_has_stopped_is_pointed_out_and_its_minute_can_be_shown(page: Page) -> None:
    script = f"""async () => {{{assets.script("overview")}
      const usage = (requests) => ({{ requests, work_ms: requests / 100, bytes: 0, watches: 0 }});
      const client = (port, requests, path) =>
        ({{ session: `0x${{port}}`, address: `a:${{port}}`, operation: "getData", path, ...usage(requests) }});
      const others = Array.from({{ length: 99 }}, (_, number) => client(number + 2, 200, "/calm"));
      const flood = {{ ...client(1, 5000, "/<b>hot</b>"), is_busy: true }};
      const minutes = [flood, others[0]].map((busiest, at) =>
        ({{ time_ms: 60_000 + at * 600_000, busiest, ...usage(at ? 19_800 : 24_800) }}));
      window.fetch = async (url) => {{
        const isPast = url.includes("minute=60000");
        const load = {{
          time_ms: 670_000, minute_ms: isPast ? 60_000 : null, minutes, servers: [], paths: [], slow: [],
          total: {{ ...minutes[isPast ? 0 : 1], writes: 0 }}, clients: isPast ? [flood, ...others] : others,
          standout: isPast ? flood : null,
        }};
        const health = {{ faults: [], notes: [] }};
        return new Response(JSON.stringify({{ load, health, warnings: [], txns: [], data_bytes: 0, disk_bytes: 0 }}));
      }};
      $about.about.is_live = true;
      const view = new $overview.OverviewView();
      const notices = () => [...view.element.querySelectorAll(".notice p")].map((each) => each.textContent);
      await view.show({{ tab: "" }});
      const now = notices();
      location.hash = view.element.querySelector(".notice .button").getAttribute("href");
      await view.show($router.here());
      return [now, notices()];
    }}"""
    [now], [then] = page.evaluate(script)
    assert now.startswith("At ") and now.endswith(then)
    assert then == "a:1 caused 20% of the load5,000 requests/s · mostly getData /<b>hot</b>"


def test_names_are_escaped_as_in_a_terminal(page: Page) -> None:
    name = "".join(chr(code) for code in range(0x2100) if chr(code) not in "\t\n\r\\") + "👩‍💻"
    script = f"""(name) => {{{assets.script("dom")} return $dom.h("a", {{}}, name).textContent; }}"""
    assert page.evaluate(script, name) == escape_line(name)


@pytest.mark.parametrize("width", [390, 900])
def test_a_locks_long_name_takes_one_line_and_keeps_its_number(page: Page, width: int) -> None:
    dress(page, width=width)
    script = f"""(paths) => {{{assets.script("changes")}
      const changes = paths.map((path) => ["created", path]);
      document.body.replaceChildren(...$changes.txnsShown([{{ changes, count: 2, time_ms: 1, zxid: "0x1" }}]));
      return [...document.querySelectorAll(".change")].map((each) => each.offsetHeight);
    }}"""
    short, long = page.evaluate(script, ["/a", f"/locks/_c_{'0f-' * 40}-lock-0000000007"])
    assert short == long
    expect(page.get_by_text("-lock-0000000007", exact=True)).to_be_in_viewport(ratio=0.99)


def dress(page: Page, *, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 740})
    for name in ("critical", "layout", "components"):
        page.add_style_tag(path=Path(zkstore.web.__file__).with_name("static") / f"{name}.css")
