"""Serves the web UI's HTML, script and icon.

Parsing the script is the slowest part of loading. So the HTML is small, and already contains the first rows of the tree
and the data for the first view. The script follows, and carries the rest of the CSS.

The modules in `static/` need no build step. They are bundled here at run time, each wrapped in a function and placed
after its imports. This saves the browser a round trip per module, which would take longer than everything else.

A module that is named in an `import()` call gets a bundle of its own, which the browser fetches when the call runs.
That bundle exports a function, which takes the modules of the main bundle that it needs. It has another path than the
main bundle, because a server of any release answers there, and an open page may meet another release.
"""

import base64
import hashlib
import json
import re
import secrets
import zlib
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from html import escape
from typing import Any, Final

from zkstore.net.http import guard
from zkstore.net.http.messages import HTML, HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.runtime import late_imports

PreloadedResponses = Callable[[Request], Awaitable[Mapping[str, bytes]]]
"""Returns the JSON responses that the browser needs first, keyed by URL."""

_STYLES: Final = ("layout.css", "components.css")
_IMPORT: Final = re.compile(r'^import \{ (.+) \} from "\./(\w+)\.js";\n', re.MULTILINE)
"""Matches `import { a, b } from "./tree.js";`. Its groups are the names and the module."""
_LAZY_IMPORT: Final = re.compile(r'\bimport\("\./(\w+)\.js"\)')
"""Matches `import("./servers.js")`. Its group is the module."""
_MODULE_USE: Final = re.compile(r"^const \{ .+ \} = \$(\w+);$", re.MULTILINE)
"""Matches what an import has become in a bundle. Its group is the module."""
_EXPORT: Final = re.compile(r"^export (?=(?:async )?(?:const|class|function\*?) (\w+))", re.MULTILINE)
"""Matches the `export ` in `export async function load`. Its group is the exported name."""
_JSDOC: Final = re.compile(r"^ */\*\*(?:[^*]|\*(?!/))*\*/\n|/\*\*.*?\*/ ?", re.DOTALL | re.MULTILINE)
"""Matches JSDoc comments, which are a sizeable part of the script and of no use to a browser."""

_IDLE_TEXT: Final = re.compile(r"^ *(?://.*|/\*.*\*/)?\n|^ +|(?<=[;{,]) // .*", re.MULTILINE)
"""Matches indentation, empty lines and comments. They can be dropped: no string spans lines, or contains ` // `."""

_CSS_PADDING: Final = re.compile(r"\s?([{};])\s")
"""Matches braces and semicolons with the spaces around them. No CSS string contains a brace or a semicolon."""

_CSS_SEPARATOR: Final = re.compile(r'("[^"]*")|([:,]) |;(?=\})')
"""Matches a space after a colon or a comma, and a block's last semicolon. Its groups are what stays."""

_IDLE_LINE_BREAK: Final = re.compile(r"(?<=[;{,(\[])\n|\n(?=[})\]])")
"""Matches the line breaks that cannot end a statement. The script must have no comments left."""

_GZIP: Final = 31
"""zlib's `wbits` for gzip with the largest window."""

_CHILDREN: Final = "/api/children?"
_THEMES: Final = ("light", "dark")
_ROWS_MAX: Final = 60
"""About one screen of rows. Each extra row delays the first paint."""
_ROOT: Final = {"name": "/", "num_children": 0}


def routes(preloaded_responses: PreloadedResponses | None = None) -> list[Route]:
    """Return the routes for the HTML, the script and the icon.

    Without preloaded responses, the browser fetches all data.
    """

    async def page(request: Request) -> Response:
        responses = {} if preloaded_responses is None else await preloaded_responses(request)
        return _page(request, responses)

    async def main_script(request: Request) -> Response:
        return _script(request, "main")

    async def view_script(request: Request) -> Response:
        name = request.query.get("module", "")
        if name not in _bundles() or request.query.get("version") != _version():
            raise HttpError(404, "this release has no such script; reload the page")
        return _script(request, name)

    async def icon(_: Request) -> Response:
        return Response(
            content=late_imports.static_file("icon.svg"),
            content_type="image/svg+xml",
            headers={"Cache-Control": "max-age=3600"},
        )

    # Browsers send Origin when they fetch a module, and it differs from Host behind a proxy that rewrites Host.
    # So the scripts' routes accept any origin.
    return [
        Route("GET", "/", page),
        Route("GET", "/web/page.js", main_script, takes_any_origin=True),
        Route("GET", "/web/view.js", view_script, takes_any_origin=True),
        Route("GET", "/web/icon.svg", icon),
    ]


def _script(request: Request, name: str) -> Response:
    content, packed = _bundles()[name]
    headers = {"Vary": "Accept-Encoding"}
    if request.query.get("version") == _version():  # Otherwise a browser would keep it as another release's script.
        headers["Cache-Control"] = "max-age=31536000, immutable"
    if _accepts_gzip(request):
        content, headers["Content-Encoding"] = packed, "gzip"
    return Response(content=content, content_type="text/javascript; charset=utf-8", headers=headers)


def _page(request: Request, responses: Mapping[str, bytes]) -> Response:
    """Render `index.html` with these responses embedded."""
    style = _read("critical.css")
    nonce = secrets.token_urlsafe(16)
    about = json.loads(responses.get("/api/about", b"{}"))
    light = about.get("light")  # the user's colour theme
    children = next((response for address, response in responses.items() if address.startswith(_CHILDREN)), None)
    parts = {
        "light": f' data-light="{light}"' if light in _THEMES else "",
        "style": style,
        "rows": _first_rows(children),
        "answers": _as_data(responses),
        "script": f"/web/page.js?version={_version()}",
        "begin": _read("loader.js"),
        "nonce": nonce,
    }
    # Fill in the placeholders of the HTML, such as {style}.
    content = re.sub(r"\{(\w+)\}", lambda found: parts[found[1]], _read("index.html")).encode(errors="replace")

    policy = guard.content_policy(style=_digest(style), script=f"'nonce-{nonce}'")
    headers = {
        "Content-Security-Policy": policy,
        "Cross-Origin-Opener-Policy": guard.opener_policy(request),
        "Vary": "Accept-Encoding",
    }
    if _accepts_gzip(request):
        headers["Content-Encoding"] = "gzip"
        content = zlib.compress(content, wbits=_GZIP)
    return Response(content=content, content_type=HTML, headers=headers)


def _accepts_gzip(request: Request) -> bool:
    return "gzip" in request.headers.get("accept-encoding", "")


@cache
def _bundles() -> dict[str, tuple[bytes, bytes]]:
    """Return the main bundle, which has the CSS, and that of each lazy module, both uncompressed and gzipped."""
    css = _IDLE_TEXT.sub("", "".join(map(_read, _STYLES)))
    style = json.dumps(_CSS_SEPARATOR.sub(r"\1\2", _CSS_PADDING.sub(r"\1", css)))
    codes = {name: _IDLE_LINE_BREAK.sub("", _IDLE_TEXT.sub("", code)) for name, code in scripts().items()}
    codes["main"] = _read("prelude.js").replace('"{style}"', style) + codes["main"]
    return {
        name: (code.encode(), zlib.compress(code.encode(), zlib.Z_BEST_COMPRESSION, _GZIP))
        for name, code in codes.items()
    }


@cache
def _version() -> str:
    """Return a hash of the scripts for their URLs, so that browsers cache them until one changes."""
    return hashlib.sha256(b"".join(code for code, _ in _bundles().values())).hexdigest()[:16]


def _as_data(responses: Mapping[str, bytes]) -> str:
    """Encode the responses as JSON that is safe to embed in HTML. `<` occurs only in strings, so it can be escaped."""
    entries = (b'"%b":%b' % (address.encode(), response) for address, response in responses.items())
    return (b"{" + b",".join(entries) + b"}").replace(b"<", b"\\u003c").decode()


def scripts() -> dict[str, str]:
    """Bundle `main.js`, and each module that it imports lazily."""
    eager: dict[str, str] = {}
    _collect("main", eager)
    main = "".join(eager.values())
    lazy = {}
    for name in dict.fromkeys(_LAZY_IMPORT.findall(main)):
        found = dict.fromkeys(eager, "")
        _collect(name, found)
        code = "".join(found.values())
        needed = ", ".join(f"${used}" for used in dict.fromkeys(_MODULE_USE.findall(code)) if used in eager)
        lazy[name] = f"export default ({needed}) => {{\n{code}return ${name};\n}};\n"
        address = f"/web/view.js${{new URL(import.meta.url).search}}&module={name}"
        call = f"import(`{address}`).then((bundle) => bundle.default({needed}))"
        main = main.replace(f'import("./{name}.js")', call)
    return {"main": main, **lazy}


def script(name: str) -> str:
    """Bundle a module of `static/` and all its imports into one script."""
    found: dict[str, str] = {}
    _collect(name, found)
    return "".join(found.values())


def _collect(name: str, found: dict[str, str]) -> None:
    """Add a module's code to `found`, after that of its imports. `tree.js` becomes an object `$tree` of its exports."""
    text = _JSDOC.sub("", _read(f"{name}.js"))
    for _, imported in _IMPORT.findall(text):
        if imported not in found:
            _collect(imported, found)
    names = ", ".join(_EXPORT.findall(text))
    body = _EXPORT.sub("", _IMPORT.sub(r"const { \1 } = $\2;\n", text))
    found[name] = f"const ${name} = (() => {{\n{body}return {{ {names} }};\n}})();\n"


@cache
def _read(name: str) -> str:
    return late_imports.static_file(name).decode().replace("\r\n", "\n")


def _digest(text: str) -> str:
    """Return the hash by which a Content-Security-Policy allows this inline content."""
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


def _first_rows(children: bytes | None) -> str:
    """Render the first rows of the tree as HTML, which the browser shows while it fetches the script.

    They look like the rows that `tree.js` builds, but are not interactive. `children` is the JSON of the root's
    children.
    """
    if children is None:
        return ""
    rows = [_row(_ROOT, depth=0), *(_row(child, depth=1) for child in json.loads(children)["rows"][:_ROWS_MAX])]
    return f'<div class="split"><aside><div class="tree">{"".join(rows)}</div></aside></div>'


def _row(child: Mapping[str, Any], depth: int) -> str:
    turn = "turn opens" if child["num_children"] else "turn"  # the CSS classes of the arrow that expands a row
    name = escape(child["name"])
    return (
        f'<div class="tree-row" data-depth="{depth}"><span class="{turn}"></span><span class="name">{name}</span></div>'
    )
