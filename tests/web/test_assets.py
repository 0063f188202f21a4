"""The web UI's JavaScript modules: their type check, their bundling, and the HTML page that loads them."""

import gzip
import html
import json
import re
import secrets
import subprocess
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
import trio

import zkstore.web
from tests import npm
from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.web import assets

COMPILER = "typescript@7.1.2"
MODULES = Path(zkstore.web.__file__).with_name("static")
FLAGS = (
    "--allowJs --checkJs --noEmit --strict --skipLibCheck --target esnext --module esnext --moduleResolution bundler"
    " --lib dom,dom.iterable,dom.asynciterable,esnext"
)


@pytest.mark.thorough
def test_every_module_is_typed(pytestconfig: pytest.Config) -> None:
    modules = npm.install(pytestconfig, COMPILER)
    checked = subprocess.run(
        [modules / ".bin/tsc", *FLAGS.split(), *MODULES.glob("*.js")],
        capture_output=True,
        text=True,
        check=False,
    )
    assert not checked.stdout


def test_the_page_loads_nothing_from_other_hosts() -> None:
    for file in MODULES.iterdir():
        text = file.read_text().replace("http://www.w3.org/2000/svg", "")
        assert "http://" not in text and "https://" not in text and "innerHTML" not in text, file


def test_the_script_has_every_module_once_after_those_that_it_imports() -> None:
    script = "".join(assets.scripts().values())
    names = re.findall(r"^const \$(\w+) = \(\(\) => \{$", script, re.MULTILINE)
    assert sorted([*names, "loader", "prelude"]) == sorted(module.stem for module in MODULES.glob("*.js"))
    assert not re.search(r"^(import|export) (?!default)", script, re.MULTILINE)
    for name, text in zip(names, script.split("\n})();\n"), strict=False):
        assert all(
            names.index(used) < names.index(name) for used in re.findall(r"^const \{.*\} = \$(\w+);$", text, re.M)
        )


def _answer(address: str, responses: dict[str, bytes], **headers: str) -> Response:
    path, _, query = address.partition("?")

    async def preloaded_responses(_: Request) -> dict[str, bytes]:
        return responses

    routes = {route.path: route for route in assets.routes(preloaded_responses)}
    named = {name.replace("_", "-"): text for name, text in headers.items()}
    request = Request("GET", path, dict(parse_qsl(query)), named, None, "127.0.0.1")  # type: ignore[arg-type]
    return trio.run(routes[path].handle, request)


def _text(response: Response) -> str:
    assert isinstance(response.content, bytes)
    return response.content.decode()


def test_the_page_embeds_its_first_responses_as_data_that_no_value_can_escape() -> None:
    response = {"path": "/</script><script>alert(1)</script>"}
    text = _text(_answer("/", {"/api/znode?path=%2F": json.dumps(response).encode()}))
    data = text.partition('<script type="application/json" id="answers">')[2].partition("</script>")[0]
    assert json.loads(data) == {"/api/znode?path=%2F": response}


def test_the_first_rows_of_the_tree_are_markup_and_their_names_are_text() -> None:
    names = ["app", "<script>", '"onload=', "{nonce}", "\\1", "\udcff"]
    rows = [{"name": name, "num_children": number} for number, name in enumerate(names)]
    text = _text(_answer("/", {"/api/children?path=%2F": json.dumps({"rows": rows}).encode()}))
    found = re.findall(r'<span class="(turn|turn opens)"></span><span class="name">(.*?)</span>', text)
    assert [html.unescape(name) for _, name in found] == ["/", *names[:-1], "?"]
    assert [turn for turn, _ in found] == ["turn", "turn", *["turn opens"] * 5]
    assert len(re.findall("<script", text)) == 2


def test_a_dark_page_is_not_light_at_first() -> None:
    for light, begins in (("dark", ' data-light="dark">'), ("", ">"), ('"><b>', ">")):
        page = _text(_answer("/", {"/api/about": json.dumps({"light": light}).encode()}))
        assert page.splitlines()[1] == f'<html lang="en"{begins}'


@pytest.mark.parametrize("path", ["/", "/web/page.js"])
def test_compressed_and_plain_responses_are_the_same(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secrets, "token_urlsafe", lambda _: "nonce")
    responses = {"/api/about": b'{"name": "\xc3\xa4"}'}
    plain, packed = _answer(path, responses), _answer(path, responses, accept_encoding="gzip, br")
    assert packed.headers["Content-Encoding"] == "gzip"
    assert gzip.decompress(packed.content) == plain.content  # type: ignore[arg-type]


def test_the_browser_runs_the_script_of_the_page_and_no_other() -> None:
    one, other = _answer("/", {}), _answer("/", {})
    [(address, nonce)] = re.findall(r'<script id="begin" data-src="(.*?)" nonce="(.*?)">', _text(one))
    assert one.headers["Content-Security-Policy"].endswith(f"; script-src 'nonce-{nonce}'")
    assert nonce not in _text(other)
    assert address.startswith("/web/page.js?")


def test_a_browser_keeps_a_script_only_under_its_own_version() -> None:
    assert "immutable" in _answer(_script_address(), {}).headers["Cache-Control"]
    assert "immutable" in _answer(_view_address("servers"), {}).headers["Cache-Control"]
    assert "Cache-Control" not in _answer("/web/page.js?version=0", {}).headers


def test_a_site_that_opens_the_page_keeps_no_hold_of_it() -> None:
    for site, policy in (("cross-site", "same-origin"), ("same-site", "same-origin"), ("none", "unsafe-none")):
        assert _answer("/", {}, sec_fetch_site=site).headers["Cross-Origin-Opener-Policy"] == policy
    assert _answer("/", {}).headers["Cross-Origin-Opener-Policy"] == "same-origin"


def _script_address() -> str:
    return str(re.findall(r'data-src="(.*?)"', _text(_answer("/", {})))[0])


def _view_address(name: str) -> str:
    return f"/web/view.js?{_script_address().partition('?')[2]}&module={name}"


def test_no_comment_is_left_to_swallow_the_lines_that_are_joined_to_it() -> None:
    for name in assets.scripts():
        assert not re.search(r"\s//", _text(_answer(_view_address(name), {})))


def test_a_page_of_another_release_gets_no_script_for_a_view() -> None:
    for address in ("/web/view.js?version=0&module=servers", _view_address("unknown")):
        with pytest.raises(HttpError, match="reload the page"):
            _answer(address, {})


def test_the_page_is_small() -> None:
    """This is what a browser downloads before it shows the overview or the tree."""
    assert sum(len(_answer(path, {}, accept_encoding="gzip").content) for path in ("/", "/web/page.js")) < 60_000
