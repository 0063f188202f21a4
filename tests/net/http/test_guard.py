"""The checks that tell cross-site requests from those of the web UI, of programs and of proxies."""

from contextlib import nullcontext

import pytest

from zkstore.net.http import guard
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.http.routes import Route

BROWSER = {"user-agent": "Mozilla/5.0 (X11; Linux x86_64)"}


def request(headers: dict[str, str], address: str = "127.0.0.1") -> Request:
    return Request("GET", "/", {}, {"host": "10.0.0.5:8080", **headers}, None, address, own_port=8080)


@pytest.mark.parametrize(
    ("headers", "is_let_in"),
    [
        ({"user-agent": "curl/8.5.0"}, True),
        ({"user-agent": "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4.0"}, True),
        ({**BROWSER, "referer": "http://10.0.0.5:8080/commands"}, True),
        ({**BROWSER, "referer": "https://zk.example.org/commands", "x-forwarded-host": "zk.example.org"}, True),
        ({**BROWSER, "origin": "http://zk.example.org", "x-zkstore-page": "1"}, True),
        ({**BROWSER, "sec-fetch-site": "none", "sec-fetch-mode": "navigate"}, True),
        (BROWSER, False),
        ({"accept": "image/avif,image/webp,*/*"}, False),
        ({**BROWSER, "referer": "http://evil.example/"}, False),
        ({**BROWSER, "referer": "http://10.0.0.5:9090/"}, False),
        ({**BROWSER, "origin": "null"}, False),
        ({**BROWSER, "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate"}, False),
    ],
)
def test_only_programs_and_our_own_pages_change_something_by_get(headers: dict[str, str], is_let_in: bool) -> None:
    with nullcontext() if is_let_in else pytest.raises(HttpError, match="403"):
        guard.check_origin(request(headers), Route("GET", "/", None, changes=True))


@pytest.mark.parametrize(
    ("headers", "is_let_in"),
    [
        ({"host": "zk.example.org", "x-forwarded-for": "192.0.2.7"}, True),
        ({"host": "zk.example.org:8443", "via": "1.1 Caddy"}, True),
        ({"host": "allowed.example.org:8080"}, True),
        ({"host": "zk.example.org"}, False),
        ({"host": "evil.example:8080", "x-forwarded-for": "192.0.2.7"}, False),
    ],
)
def test_an_unknown_name_passes_only_where_no_page_can_have_sent_it(headers: dict[str, str], is_let_in: bool) -> None:
    with nullcontext() if is_let_in else pytest.raises(HttpError, match=r"421.*zkstore\.adminNames"):
        guard.check_host(request(headers), {"allowed.example.org"})


@pytest.mark.parametrize(
    ("headers", "name"),
    [
        ({"host": "evil.example:8080", "origin": "http://evil.example:8080"}, "evil.example"),
        ({"host": "127.0.0.1:8080", "origin": "http://evil.example"}, "evil.example"),  # nginx has replaced Host
        ({**BROWSER, "host": "evil.example:8080"}, "evil.example"),
        ({**BROWSER, "origin": "http://10.0.0.5:8080"}, ""),
        ({**BROWSER, "origin": "http://allowed.example.org"}, ""),
        ({**BROWSER, "origin": "https://zk.example.org"}, ""),
        ({"host": "zk-0.zk:8080", "user-agent": "Python-urllib/3.11"}, ""),
    ],
)
def test_only_a_browser_at_an_unknown_name_may_be_a_foreign_page(headers: dict[str, str], name: str) -> None:
    assert guard.unknown_name(request(headers, "10.0.0.7"), {"allowed.example.org"}) == name


@pytest.mark.parametrize(
    "other", ['prefs={"a":1}', "version=3", "flag", "name=a b", "user name=1", 'k="v', "", "=", "ä=ö"]
)
def test_cookies_of_other_programs_hide_none_of_ours(other: str) -> None:
    assert request({"cookie": f"{other}; ours=1; {other};ours=2"}).cookies("ours") == ["1", "2"]
