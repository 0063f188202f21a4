"""Turns a reply's error code into an exception that names the likely cause, since a server sends only the code."""

from typing import Final

from zkstore.errors import (
    BadVersionError,
    ClientError,
    InvalidAclError,
    NoAuthError,
    NoChildrenForEphemeralsError,
    NoNodeError,
    NotEmptyError,
    RequestError,
    UnimplementedError,
    ZkStoreError,
)
from zkstore.model.text_paths import parent_of
from zkstore.protocol.opcodes import CREATES, Opcode

_REASONS: Final = {
    BadVersionError.code: "its version has changed; read it again",
    NotEmptyError.code: "it has children; delete those first, as delete(path, recursive=True) does",
    NoChildrenForEphemeralsError.code: "its parent is ephemeral",
    InvalidAclError.code: (
        "the ACL is empty, has an unknown scheme, an unknown role or a malformed id, or uses `auth` before a login"
    ),
}


def error_for(code: int, path: str | None, opcode: int | None = None, chroot: str = "") -> ZkStoreError:
    """Return the exception for `code`. `path` is the user's path. With `opcode`, the message names the likely cause."""
    kind = RequestError.by_code.get(code)
    if kind is None:
        return ClientError(f"the server answered with code {code}" + (f" for {path}" if path else ""))
    return kind(path, reason="" if opcode is None or path is None else _reason(code, path, opcode, chroot))


def _reason(code: int, path: str, opcode: int, chroot: str) -> str:
    parent = parent_of(path)
    if code == NoNodeError.code:
        missing = parent if opcode in CREATES else path
        if missing == "/" and chroot:
            return f'the chroot {chroot} does not exist; ensure_path("/") creates it'
        within = f" below the chroot {chroot}, or the chroot is missing" if chroot else ""
        if opcode in CREATES:
            return f"its parent {parent} does not exist{within}; create that first, as create(makepath=True) does"
        return f"it does not exist{within}" if chroot else ""
    if code == NoAuthError.code:
        if opcode in CREATES or opcode == Opcode.DELETE:
            return f"the ACL of its parent {parent} does not allow this to the client; check its login"
        return "its ACL does not allow this to the client; check its login"
    if code == UnimplementedError.code and opcode == Opcode.CREATE_TTL:
        return "a TTL needs a server from 3.5 on, with extendedTypesEnabled=true"
    return _REASONS.get(code, "")
