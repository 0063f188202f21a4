"""Kerberos credentials and security contexts, through ctypes bindings to MIT's libgssapi_krb5.

The system's library is loaded on first use, so there is no package to install. RFC 2743 defines the calls, and RFC 2744
their C bindings. `gss_acquire_cred_from` is an MIT extension.
"""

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

from zkstore.common import system
from zkstore.errors import ZkStoreError

NO_SECURITY_LAYER: Final = b"\1\0\0\0"
"""The SASL message for "no security layer" (RFC 4752). The server offers it, and the client accepts it."""

_PRIVATE_CCACHE: Final = "MEMORY:zkstore"
_FAILED: Final = 0xFFFF0000
"""The bits of a major status that indicate failure. The lower bits are supplementary information."""

# Constants from RFC 2744, where their names start with GSS_S_ or GSS_C_. In order, they are a status bit, two kinds of
# status code, three flags for a security context, and the lifetime of a credential.
_CONTINUE_NEEDED: Final = 1
_GSS_CODE: Final = 1
_MECH_CODE: Final = 2
_MUTUAL: Final = 2
_SEQUENCE: Final = 8
_INTEGRITY: Final = 32
_INDEFINITE: Final = 0xFFFFFFFF
# The OIDs of the Kerberos mechanism, and of the name types for a principal and for SERVICE@HOST.
_KRB5: Final = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02"  # 1.2.840.113554.1.2.2
_PRINCIPAL_NAME: Final = _KRB5 + b"\x01"
_SERVICE_NAME: Final = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04"  # 1.2.840.113554.1.2.1.4


class GssError(ZkStoreError):
    """A GSSAPI call failed. The message comes from the library."""


class CredentialUse(IntEnum):
    """Whether a credential initiates or accepts security contexts."""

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
    """Read realms and their KDCs from this file instead of /etc/krb5.conf."""
    os.environ["KRB5_CONFIG"] = str(file)


def keep_replay_cache_writable(last_resort: Path) -> None:
    """Move the replay cache if its default directory is read-only. Without that cache, the library admits nobody."""
    if os.environ.get("KRB5RCACHEDIR"):
        return
    usual = (os.environ.get("TMPDIR") or "/var/tmp", "/tmp")
    writable = (directory for directory in usual if os.access(directory, os.W_OK | os.X_OK))
    os.environ["KRB5RCACHEDIR"] = next(writable, str(last_resort.absolute()))


def default_realm() -> str:
    """Return the default realm of the Kerberos configuration, or "" if it has none. Raises GssError."""
    library = _library()
    context = c_void_p()
    realm = c_char_p()
    if library.krb5_init_context(byref(context)):
        return ""
    try:
        library.krb5_get_default_realm(context, byref(realm))
        return (realm.value or b"").decode("utf-8", "replace")
    finally:
        library.krb5_free_default_realm(context, realm)
        library.krb5_free_context(context)


def use_keytab(keytab: str, principal: str) -> None:
    """Log this process in as `principal` from a keytab, with a private ticket cache. Raises GssError."""
    # Acquiring the credential fills the ticket cache, so the object itself is not needed.
    Credential(CredentialUse.INITIATE, principal, {"client_keytab": keytab, "ccache": _PRIVATE_CCACHE})
    os.environ["KRB5CCNAME"] = _PRIVATE_CCACHE


def default_credential() -> Credential:
    """Return the credential in the current user's ticket cache (`kinit`). Raises GssError if there is none."""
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
    """Call a GSSAPI function, supplying its minor status argument, and return the major status. Raises GssError."""
    minor = c_uint32()
    routine: Callable[..., int] = getattr(_library(), function)
    major = routine(byref(minor), *arguments) & 0xFFFFFFFF  # ctypes returns a signed int.
    if major & _FAILED:
        reason = _status(minor.value, _MECH_CODE) if minor.value else _status(major, _GSS_CODE)
        raise GssError(reason)
    return major


def _status(code: int, kind: int) -> str:
    minor = c_uint32()
    more = c_uint32()
    text = _Buffer()
    _library().gss_display_status(byref(minor), c_uint32(code), kind, byref(_oid(_KRB5)), byref(more), byref(text))
    return _take_buffer(text).decode("utf-8", "replace")


def _oid(elements: bytes) -> _Oid:
    return _Oid(len(elements), elements)


def _input_buffer(data: bytes) -> _Buffer:
    """Wrap `data` as an input buffer without copying it. The caller must keep `data` alive during the call."""
    return _Buffer(len(data), ctypes.cast(c_char_p(data), c_void_p))


def _take_buffer(buffer: _Buffer) -> bytes:
    """Copy an output buffer, and release its memory."""
    data = ctypes.string_at(buffer.value, buffer.length) if buffer.value else b""
    _library().gss_release_buffer(byref(c_uint32()), byref(buffer))
    return data


def _release(function: str, handle: c_void_p) -> None:
    release = getattr(_library(), function)
    if function == "gss_delete_sec_context":
        release(byref(c_uint32()), byref(handle), None)  # It also takes a buffer for a token, which is not needed.
    else:
        release(byref(c_uint32()), byref(handle))


class _Handle:
    """A library handle that is released when this object is garbage collected."""

    __slots__ = ("__weakref__", "pointer")

    def __init__(self, release: str) -> None:
        self.pointer = c_void_p()
        weakref.finalize(self, _release, release, self.pointer).atexit = False


def _name(text: str, kind: bytes = _PRINCIPAL_NAME) -> _Handle:
    handle = _Handle("gss_release_name")
    data = text.encode()
    _call("gss_import_name", byref(_input_buffer(data)), byref(_oid(kind)), byref(handle.pointer))
    return handle


def _display_name(name: _Handle) -> str:
    written = _Buffer()
    _call("gss_display_name", name.pointer, byref(written), None)
    return _take_buffer(written).decode("utf-8", "replace")


class Credential:
    """A principal's credential, from a keytab or a ticket cache (ccache). Raises GssError if there is none.

    Attributes:
        principal: the full name, including the realm.
    """

    def __init__(self, usage: CredentialUse, principal: str | None, store: Mapping[str, str]) -> None:
        """`store` locates the credential, such as {"keytab": "/etc/zk.keytab"}. If empty, the defaults apply."""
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
        self.principal = _display_name(own_name)


class _Context:
    """A security context, which both sides establish by exchanging tokens.

    Attributes:
        is_complete: both sides have authenticated.
    """

    def __init__(self, credential: Credential) -> None:
        self._credential = credential
        self._handle = _Handle("gss_delete_sec_context")
        self.is_complete = False

    def wrap(self, message: bytes) -> bytes:
        """Add integrity protection to a message, without encrypting it."""
        written = _Buffer()
        given = byref(_input_buffer(message))
        _call("gss_wrap", self._handle.pointer, c_int(0), c_uint32(0), given, None, byref(written))
        return _take_buffer(written)

    def unwrap(self, token: bytes) -> bytes:
        """Verify and return a message that the other side has wrapped."""
        written = _Buffer()
        _call("gss_unwrap", self._handle.pointer, byref(_input_buffer(token)), byref(written), None, None)
        return _take_buffer(written)


class AcceptingContext(_Context):
    """The server's side of a security context.

    Attributes:
        initiator: the client's principal, once it has authenticated.
    """

    initiator = ""

    def step(self, token: bytes) -> bytes:
        """Process the client's token, and return the token to send back."""
        response = _Buffer()
        name = _Handle("gss_release_name")
        outcome = _call(
            "gss_accept_sec_context",
            byref(self._handle.pointer),
            self._credential.handle.pointer,
            byref(_input_buffer(token)),
            None,
            byref(name.pointer),
            None,
            byref(response),
            None,
            None,
            None,
        )
        reply = _take_buffer(response)
        self.is_complete = not outcome & _CONTINUE_NEEDED
        if self.is_complete:
            self.initiator = _display_name(name)
        return reply


class InitiatingContext(_Context):
    """The client's side of a security context. A step may block while it requests a ticket from the KDC."""

    def __init__(self, credential: Credential, target: str) -> None:
        """`target` is the server's principal, or SERVICE@HOST, which the Kerberos configuration maps to a principal."""
        super().__init__(credential)
        self._target = _name(target, _PRINCIPAL_NAME if "/" in target else _SERVICE_NAME)

    def step(self, token: bytes) -> bytes:
        """Process the server's token, and return the next token to send. The first call passes an empty token."""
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
            byref(_input_buffer(token)) if token else None,
            None,
            byref(output),
            None,
            None,
        )
        self.is_complete = not outcome & _CONTINUE_NEEDED
        return _take_buffer(output)
