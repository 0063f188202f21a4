"""What keeps a web page from using its reader's browser against this server.

A page can send requests to any address that its reader can reach. It cannot read the answers, unless it makes a name of
its own mean that address meanwhile (DNS rebinding). So a request over loopback must call this server by an address or
by a known name, and so must any browser that changes something without a real password. And a browser's request must
come from one of our own pages, unless it only follows a link.

Source: Fetch standard, "Origin header" and "forbidden request-header"; W3C, "Fetch Metadata Request Headers".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping
from typing import Final
from urllib.parse import urlsplit

from zkstore.net import locality
from zkstore.net.http.messages import HTML, HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.net.local_sockets import is_loopback

_SAME: Final = ("same-origin", "none")
_OWN_SCRIPT: Final = "x-zkstore-page"
"""Our page's script sends it, whatever a proxy makes of Host. A foreign one would need our permission (CORS)."""

_FOR_ALL: Final = {
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
}
_CONTENT_POLICY: Final = (
    "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
_FOR_PAGES: Final = {
    "Content-Security-Policy": _CONTENT_POLICY,
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Frame-Options": "DENY",
}


def check_host(request: Request, names: Collection[str]) -> None:
    """Raises HttpError where a request over loopback is meant for a name that is not among `names`; `*` allows all."""
    host = request.headers.get("host")
    if host is None or not is_loopback(request.address):  # only HTTP/1.0, which no browser speaks, does without
        return
    name = _name(host)
    if not _is_known(name, names) and not _is_passed_on(request, host):
        raise HttpError(
            421,
            f"this server does not go by the name {name!r}; ask for localhost, or add it to zkstore.adminNames",
        )


def unknown_name(request: Request, names: Collection[str]) -> str:
    """The name by which a browser calls this server, if a foreign page may have made it mean this server; else "".

    Over TLS it cannot have: the certificate would not be for that name.
    """
    headers = request.headers
    origin = headers.get("origin", "")
    if request.is_secure or origin.startswith("https://") or not (origin or _is_browser(headers)):
        return ""
    name = _name(_authority(origin) if origin else headers.get("host", "localhost"))  # a proxy may replace Host
    return "" if _is_known(name, names) else name


def _is_known(name: str, names: Collection[str]) -> bool:
    return name in names or "*" in names or name == "localhost" or name.endswith(".localhost") or _is_address(name)


def _is_passed_on(request: Request, host: str) -> bool:
    """Whether the request certainly came through a proxy.

    A rebinding page can forge X-Forwarded-For. It cannot send Via, and its Host has the port that it calls.
    """
    has_usual_port = ":" not in host and request.own_port not in (80, 443)
    return "via" in request.headers or (has_usual_port and locality.names_a_proxy(request.headers))


def check_origin(request: Request, route: Route) -> None:
    """Raises HttpError if the request comes, or might come, from a foreign page."""
    headers = request.headers
    if "sec-fetch-site" in headers:
        is_ours = headers["sec-fetch-site"] in _SAME or (route.is_safe and headers.get("sec-fetch-mode") == "navigate")
    elif _OWN_SCRIPT in headers or route.takes_any_origin:
        is_ours = True
    elif "origin" in headers:
        is_ours = _is_own_address(headers["origin"], request)
    elif route.is_safe or route.method == "OPTIONS":
        is_ours = True
    elif "referer" in headers:
        is_ours = _is_own_address(headers["referer"], request)
    elif _is_browser(headers):
        # Over plain HTTP a typed address looks the same as a picture on a page that hides its own.
        raise HttpError(403, "this command changes the server; follow its link in the list of commands, or use curl")
    else:
        is_ours = True
    if not is_ours:
        raise HttpError(403, "a page from another site may not send this request")


def _is_own_address(address: str, request: Request) -> bool:
    hosts = (request.headers.get(name, "").lower() for name in ("host", "x-forwarded-host"))
    return _authority(address) in hosts


def _is_browser(headers: Mapping[str, str]) -> bool:
    agent, wanted = headers.get("user-agent", ""), headers.get("accept", "")
    return (agent.startswith("Mozilla/") and "PowerShell" not in agent) or wanted.startswith("image/")


def protected(response: Response) -> Mapping[str, str]:
    """The headers of a response, with those that keep browsers from being used against their users."""
    pages = _FOR_PAGES if response.content_type == HTML else {}
    return {**_FOR_ALL, **pages, **response.headers}


def opener_policy(request: Request) -> str:
    """The policy that cuts a foreign opener off from the page.

    It costs the browser a new process, which takes as long as loading a small page. So it is not asked for if the user
    navigated there directly.
    """
    return "unsafe-none" if request.headers.get("sec-fetch-site") in _SAME else "same-origin"


def content_policy(*, style: str, script: str) -> str:
    """The content security policy of a page with one style and one script, which digests or a nonce name."""
    return f"{_CONTENT_POLICY}; style-src {style}; script-src {script}"


def _authority(origin: str) -> str:
    """Host and port of an origin, as the Host header has them; "null" is nobody's."""
    try:
        return urlsplit(origin).netloc.lower() or "null"
    except ValueError:
        return "null"


def _name(host: str) -> str:
    """A Host header without its port, and without the dot that ends a full name."""
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0].rstrip(".").lower()


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
