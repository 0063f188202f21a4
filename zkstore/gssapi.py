"""Kerberos by the GSSAPI library that the system has (MIT's libgssapi_krb5): credentials, and what two sides prove to
each other with them.

Nothing is installed for it, and it is loaded when a client logs in by Kerberos. RFC 2743 has the calls, RFC 2744 their
form in C; `gss_acquire_cred_from` is MIT's.
"""

from __future__ import annotations

import ctypes
import os
import weakref
from collections.abc import Callable, Mapping
from contextlib import suppress
from ctypes import POINTER, byref, c_char_p, c_int, c_size_t, c_uint32, c_void_p
from enum import IntEnum
from functools import cache
from pathlib import Path
from typing import Any, Final

from zkstore import system
from zkstore.errors import ZkStoreError

UNGUARDED: Final = b"\1\0\0\0"
"""What SASL says (RFC 4752) for guarding nothing that follows: the server offers it, and the client takes it."""

_OWN_TICKETS: Final = "MEMORY:zkstore"
_FAILED: Final = 0xFFFF0000
"""Bits of a call's outcome that say that it failed; those below tell more about a success."""

_CONTINUE_NEEDED: Final = 1
_OF_GSS: Final = 1
_OF_MECHANISM: Final = 2
_MUTUAL: Final = 2
_SEQUENCE: Final = 8
_INTEGRITY: Final = 32
_INDEFINITE: Final = 0xFFFFFFFF
_KRB5: Final = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02"  # 1.2.840.113554.1.2.2
_PRINCIPAL_NAME: Final = _KRB5 + b"\x01"
_SERVICE_NAME: Final = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04"  # 1.2.840.113554.1.2.1.4


class GssError(ZkStoreError):
    """What the library says about a call that failed."""


class CredentialUse(IntEnum):
    """What a credential is for."""

    INITIATE = 1
    ACCEPT = 2


class _Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))


class _Oid(ctypes.Structure):
    _fields_ = (("length", c_uint32), ("elements", c_char_p))


class _OidSet(ctypes.Structure):
    _fields_ = (("count", c_size_t), ("elements", POINTER(_Oid)))


class _KeyValue(ctypes.Structure):
    _fields_ = (("key", c_char_p), ("value", c_char_p))


class _KeyValueSet(ctypes.Structure):
    _fields_ = (("count", c_uint32), ("elements", POINTER(_KeyValue)))


def use_configuration(file: Path) -> None:
    """Take realms and their servers from this file instead of /etc/krb5.conf."""
    os.environ["KRB5_CONFIG"] = str(file)


def use_keys(keytab: str, principal: str) -> None:
    """Have this process be `principal` to others, with tickets of its own. Raises GssError if that cannot be."""
    Credential(CredentialUse.INITIATE, principal, {"client_keytab": keytab, "ccache": _OWN_TICKETS})
    os.environ["KRB5CCNAME"] = _OWN_TICKETS


def own_tickets() -> Credential:
    """Those of the user who runs this process (`kinit`). Raises GssError if there are none."""
    return Credential(CredentialUse.INITIATE, None, {})


@cache
def _library() -> ctypes.CDLL:
    for name in system.KERBEROS_LIBRARIES:
        with suppress(OSError):
            return ctypes.CDLL(name)
    raise GssError(
        f"{system.KERBEROS_LIBRARIES[0]} is missing: install MIT Kerberos (Debian's package libgssapi-krb5-2,"
        " Fedora's krb5-libs, Homebrew's krb5)"
    )


def _call(function: str, *arguments: Any) -> int:
    """The outcome of a call, whose first argument takes the mechanism's own. Raises GssError."""
    minor = c_uint32()
    routine: Callable[..., int] = getattr(_library(), function)
    major = routine(byref(minor), *arguments) & 0xFFFFFFFF
    if major & _FAILED:
        reason = _status(minor.value, _OF_MECHANISM) if minor.value else _status(major, _OF_GSS)
        raise GssError(reason)
    return major


def _status(code: int, kind: int) -> str:
    minor, more, text = c_uint32(), c_uint32(), _Buffer()
    _library().gss_display_status(byref(minor), c_uint32(code), kind, byref(_oid(_KRB5)), byref(more), byref(text))
    return _taken(text).decode("utf-8", "replace")


def _oid(elements: bytes) -> _Oid:
    return _Oid(len(elements), elements)


def _given(data: bytes) -> _Buffer:
    """`data` for a call; the caller keeps it meanwhile."""
    return _Buffer(len(data), ctypes.cast(c_char_p(data), c_void_p))


def _taken(buffer: _Buffer) -> bytes:
    """What a call has written, whose memory is given back."""
    data = ctypes.string_at(buffer.value, buffer.length) if buffer.value else b""
    _library().gss_release_buffer(byref(c_uint32()), byref(buffer))
    return data


def _release(function: str, handle: c_void_p) -> None:
    getattr(_library(), function)(byref(c_uint32()), byref(handle), *([None] if "context" in function else []))


class _Handle:
    """Something that the library keeps for us until this is collected."""

    __slots__ = ("__weakref__", "pointer")

    def __init__(self, release: str) -> None:
        self.pointer = c_void_p()
        weakref.finalize(self, _release, release, self.pointer).atexit = False


def _name(text: str, kind: bytes = _PRINCIPAL_NAME) -> _Handle:
    handle, data = _Handle("gss_release_name"), text.encode()
    _call("gss_import_name", byref(_given(data)), byref(_oid(kind)), byref(handle.pointer))
    return handle


def _text_of(name: _Handle) -> str:
    written = _Buffer()
    _call("gss_display_name", name.pointer, byref(written), None)
    return _taken(written).decode("utf-8", "replace")


class Credential:
    """Proof of a principal, from a file of keys (keytab) or of tickets (ccache). Raises GssError if there is none.

    Attributes:
        principal: in full, with its realm.
    """

    def __init__(self, usage: CredentialUse, principal: str | None, store: Mapping[str, str]) -> None:
        """`store` says where it lies, such as {"keytab": "/etc/zk.keytab"}; else it is where the system has it."""
        name = None if principal is None else _name(principal)
        mechanisms = _OidSet(1, ctypes.pointer(_oid(_KRB5)))
        pairs = (_KeyValue * len(store))(*(_KeyValue(key.encode(), os.fsencode(value)) for key, value in store.items()))
        self.handle = _Handle("gss_release_cred")
        _call(
            "gss_acquire_cred_from",
            None if name is None else name.pointer,
            c_uint32(_INDEFINITE),
            byref(mechanisms),
            c_int(usage),
            byref(_KeyValueSet(len(store), pairs)) if store else None,
            byref(self.handle.pointer),
            None,
            None,
        )
        own_name = _Handle("gss_release_name")
        _call("gss_inquire_cred", self.handle.pointer, byref(own_name.pointer), None, None, None)
        self.principal = _text_of(own_name)


class _Context:
    """What two sides prove to each other, token by token.

    Attributes:
        is_complete: both have proved themselves.
    """

    def __init__(self, credential: Credential) -> None:
        self._credential = credential
        self._handle = _Handle("gss_delete_sec_context")
        self.is_complete = False

    def wrap(self, message: bytes) -> bytes:
        """Guard a message against changes; it is not encrypted."""
        written = _Buffer()
        given = byref(_given(message))
        _call("gss_wrap", self._handle.pointer, c_int(0), c_uint32(0), given, None, byref(written))
        return _taken(written)

    def unwrap(self, token: bytes) -> bytes:
        """The message that the other side has wrapped."""
        written = _Buffer()
        _call("gss_unwrap", self._handle.pointer, byref(_given(token)), byref(written), None, None)
        return _taken(written)


class AcceptingContext(_Context):
    """The side that is asked.

    Attributes:
        initiator: the other side's principal, once it is proved.
    """

    initiator = ""

    def step(self, token: bytes) -> bytes:
        """What to answer to the other side's token."""
        answer, name = _Buffer(), _Handle("gss_release_name")
        outcome = _call(
            "gss_accept_sec_context",
            byref(self._handle.pointer),
            self._credential.handle.pointer,
            byref(_given(token)),
            None,
            byref(name.pointer),
            None,
            byref(answer),
            None,
            None,
            None,
        )
        reply = _taken(answer)
        self.is_complete = not outcome & _CONTINUE_NEEDED
        if self.is_complete:
            self.initiator = _text_of(name)
        return reply


class InitiatingContext(_Context):
    """The side that asks; a step may ask the realm's servers for a ticket, and wait for them."""

    def __init__(self, credential: Credential, target: str) -> None:
        """`target` is the other side's principal, or SERVICE@HOST, of which the system's configuration makes one."""
        super().__init__(credential)
        self._target = _name(target, _PRINCIPAL_NAME if "/" in target else _SERVICE_NAME)

    def step(self, token: bytes) -> bytes:
        """What to say next, after the other side's token; begins with none."""
        output = _Buffer()
        outcome = _call(
            "gss_init_sec_context",
            self._credential.handle.pointer,
            byref(self._handle.pointer),
            self._target.pointer,
            byref(_oid(_KRB5)),
            c_uint32(_MUTUAL | _SEQUENCE | _INTEGRITY),
            c_uint32(0),
            None,
            byref(_given(token)) if token else None,
            None,
            byref(output),
            None,
            None,
        )
        self.is_complete = not outcome & _CONTINUE_NEEDED
        return _taken(output)
