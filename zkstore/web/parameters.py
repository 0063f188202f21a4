"""Parses and validates the parameters and bodies of requests to the web UI and the storage API.

`given` is a request's query or its JSON body, so the same rules apply to a field in both. Every function raises
ValueError with a message that names the field. Flags are in `net.http.fields`, which the admin commands use too.
"""

import base64
import re
from collections.abc import Collection, Mapping
from typing import Any, Final

from zkstore.model import paths
from zkstore.model.acl import Acl
from zkstore.model.escaping import quoted
from zkstore.model.integers import INT32_MAX, INT32_MIN, parse_int, parse_long
from zkstore.net.http import fields, json_text, memory
from zkstore.net.http.messages import Request
from zkstore.web.change_stream import KnownStat
from zkstore.web.values import PERMISSIONS

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_VALUE_BYTES: Final = 64  # Two characters of JSON can become a Python object of this size.

# --- a whole request ------------------------------------------------------------------------------


async def body(request: Request) -> dict[str, Any]:
    """Read the body as a JSON object."""
    sent = await request.read()
    values_max = sum(map(sent.count, b",[{"))  # Each item of a list or an object follows one of these characters.
    memory.borrow(_VALUE_BYTES * values_max)  # Reserve memory for the parsed objects, or refuse the request.
    try:
        found = json_text.parsed(sent or b"{}")
    except ValueError as error:
        raise ValueError(f"the request's body is not valid JSON: {error}") from None
    if not isinstance(found, dict):
        raise ValueError("the request's body has to be a JSON object")
    return found


async def body_of_write(request: Request, known: Collection[str]) -> dict[str, Any]:
    """Like `body`, but refuse any other field, and any parameter in the URL."""
    given = await body(request)
    fields.refuse_unknown(request.query, (), dict.fromkeys(known, "put it into the JSON body"))
    fields.refuse_unknown(given, known)
    return given


def path_of(request: Request) -> bytes:
    """Return the requested path, which defaults to the root."""
    return valid_path(request.query.get("path", "/"))


def moment_of(request: Request) -> str:
    """Return the requested point in time, or "" for now."""
    return request.query.get("at", "")


def required(request: Request, name: str) -> str:
    """Return a required query parameter."""
    found = request.query.get(name)
    if not found:
        raise ValueError(f"{name}=... is missing")
    return found


def number(request: Request, name: str, default: int) -> int:
    """Return a non-negative integer parameter, or `default` if it is missing or empty."""
    return integer(request.query, name) if request.query.get(name) else default


# --- fields of any kind ---------------------------------------------------------------------------


def text(given: Mapping[str, Any], name: str, default: str = "") -> str:
    """Return a string or number field as text. Errors do not quote the value, which may be a password."""
    value = given.get(name)
    if isinstance(value, list | dict):
        raise ValueError(f"{name} has to be text in quotes")
    found = default if value is None else str(value)
    if not found.isascii() and _SURROGATE.search(found):
        raise ValueError(f"{name} is not valid Unicode: it has half of a surrogate pair")
    return found


def integer(
    given: Mapping[str, Any], name: str, least: int = 0, most: int = INT32_MAX, *, default: int | None = None
) -> int:
    """Return an integer field within these bounds. It may be given as text, and is required without a `default`."""
    return parse_int(given.get(name, default), name, least, most)


def choice(given: Mapping[str, Any], name: str, words: Collection[str], default: str = "") -> str:
    """Return a field that must be one of `words`."""
    found = text(given, name, default)
    if found not in words:
        *most, last = words
        raise ValueError(f"the parameter `{name}` has to be {', '.join(most)} or {last}")
    return found


# --- fields of a znode ----------------------------------------------------------------------------


def valid_path(written: str) -> bytes:
    """Validate a path, and return it as bytes."""
    path = written.encode("utf-8", "surrogatepass")
    if flaw := paths.invalid_reason(path):
        raise ValueError(f"{quoted(written)} is not a valid path: {flaw}")
    return path


def text_path(given: Mapping[str, Any], name: str = "path") -> str:
    """Return a validated path field as text."""
    return valid_path(text(given, name)).decode()


def version_of(given: Mapping[str, Any], default: int | None = None) -> int:
    """Return the version that a write expects. -1 matches any version."""
    return integer(given, "version", INT32_MIN, default=default)


def czxid_of(given: Mapping[str, Any]) -> int | None:
    """Return the czxid that the caller last saw, if it gave one."""
    value = given.get("czxid")
    try:
        return None if value is None else parse_long(value)
    except ValueError as error:
        raise ValueError(f"czxid has to be a zxid: {error}") from None


def data_of(given: Mapping[str, Any]) -> bytes | None:
    """Decode a znode's data from base64. Null becomes None."""
    if given.get("data") is None:
        return None
    written = text(given, "data")
    try:
        return base64.b64decode(written, validate=True)
    except ValueError as error:
        raise ValueError(f"data has to be base64: {error}") from None


def acl_of(given: Mapping[str, Any]) -> tuple[Acl, ...]:
    """Parse an ACL in the format of `values.acl_value`. The server validates the schemes and ids."""
    entries = given.get("acl")
    bits = dict(PERMISSIONS)
    fault = f"an ACL is a list of entries, each with scheme, id and may; may is a list of {', '.join(bits)}"
    if not isinstance(entries, list):
        raise ValueError(fault)
    acl = []
    for entry in entries:
        match entry:
            case {"scheme": _, "id": _, "may": list(may)} if all(type(name) is str and name in bits for name in may):
                acl.append(Acl(sum({bits[name] for name in may}), text(entry, "scheme"), text(entry, "id")))
            case _:
                raise ValueError(fault)
    return tuple(acl)


def shown_znodes(given: Mapping[str, Any]) -> Mapping[str, KnownStat]:
    """Return the znodes that a tab shows, each with the Stat fields that it last read (`values.mark`)."""
    shown = given.get("znodes")
    if not isinstance(shown, dict) or not all(map(_is_known_stat, shown.values())):
        raise ValueError("znodes has to be an object that gives each path null or [czxid, mzxid, pzxid, acl_version]")
    return shown


def _is_known_stat(value: object) -> bool:
    match value:
        case None | [str(), str(), str(), int()]:
            return True
    return False
