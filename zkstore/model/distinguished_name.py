"""Names a client certificate for the x509 scheme, and reads when a certificate expires.

ACLs store the subject, so it must exactly match Java's `X500Principal.getName()`. That is RFC 2253 with its nine
keywords, other attributes as a dotted OID with a hexadecimal value, and a few more escaped characters than the RFC
requires. The format needs the raw bytes, so this module parses the DER itself.

A certificate without a subject is named by a URI. A URI cannot be confused with a subject, because in a subject an `=`
precedes any colon.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Final, NamedTuple
lazy import hashlib

from zkstore.errors import ProtocolError

# DER tags.
_INTEGER: Final = 0x02
_UTC_TIME: Final = 0x17
_EXPLICIT_VERSION: Final = 0xA0
_EXTENSIONS: Final = 0xA3
_URI_TAG: Final = 0x86
_ALTERNATIVE_NAME: Final = "2.5.29.17"  # the OID of the extension subjectAltName
_URI: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*+:[!-~]++")  # as in spiffe://example.org/app
_STRING_TAGS: Final = frozenset({0x0C, 0x13, 0x14, 0x16, 0x1B, 0x1C, 0x1E})  # UTF8, Printable, T61, IA5, etc.
_ESCAPED: Final = frozenset(',=+<>#;"\\')

_KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}


class CertificateSummary(NamedTuple):
    """Who a certificate names, who issued it, and the last moment at which it is valid. For `name`, see `name_of`."""

    subject: str
    issuer: str
    not_after_ms: int
    name: str


def is_uri(text: str) -> bool:
    """Return whether a text is a URI, which is how a certificate without a subject is named."""
    return _URI.fullmatch(text) is not None


def may_be_name(text: str) -> bool:
    """Return whether a certificate can have this name. None is named `CN = a, O = b`, as OpenSSL prints it."""
    keywords = "|".join(_KEYWORDS.values())
    attribute = rf"(?:{keywords}|[0-9.]++)=(?! )(?:[^,+;\"\\]|\\.)*+(?<![^\\] )"  # A space at an end is escaped.
    return is_uri(text) or re.fullmatch(rf",*+{attribute}(?:[,+]++{attribute})*+,*+", text, re.DOTALL) is not None


def name_of(certificate: bytes) -> str:
    """Return a certificate's subject, or else its URI, as SPIFFE uses it. Raises ProtocolError.

    With no URI or several, the name is the certificate's hash. Picking one of several URIs would be unsafe, because
    another certificate may have that URI too.
    """
    subject = subject_of(certificate)
    if subject.strip(","):  # A subject whose parts are all empty has only commas.
        return subject
    try:
        uris = list(_uris(certificate))
    except ValueError, IndexError:
        raise ProtocolError("the certificate's alternative names cannot be read") from None
    if len(uris) == 1 and is_uri(uris[0]):
        return uris[0]
    return f"urn:sha256:{hashlib.sha256(certificate).hexdigest()}"


def subject_of(certificate: bytes) -> str:
    """Return the subject of a DER-encoded X.509 certificate. Raises ProtocolError if it is malformed."""
    try:
        (outer,) = _elements(certificate)
        _, _, subject = _signed_fields(outer)
        return _name(subject)
    except ValueError, IndexError:
        raise ProtocolError("the certificate's subject cannot be read") from None


def summary_of(certificate: bytes) -> CertificateSummary:
    """Like `subject_of`, with issuer and expiry. Trust settings, which OpenSSL may append, are ignored."""
    try:
        outer, *_ = _elements(certificate)
        issuer, validity, subject = _signed_fields(outer)
        _, not_after = _elements(validity.content)
        text = not_after.content.decode("ascii")
        if not_after.tag == _UTC_TIME:  # RFC 5280: a year of two digits lies between 1950 and 2049.
            text = ("19" if text >= "50" else "20") + text
        # The text is YYYYMMDDHHMMSSZ now.
        not_after_s = datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
        return CertificateSummary(_name(subject), _name(issuer), int(not_after_s) * 1000, name_of(outer.whole))
    except ValueError, IndexError:
        raise ProtocolError("the certificate cannot be read") from None


class _Element(NamedTuple):
    """One DER value: its tag, its contents and its complete encoding."""

    tag: int
    content: bytes
    whole: bytes


def _elements(der: bytes) -> Iterator[_Element]:
    at = 0
    while at < len(der):
        length = der[at + 1]
        start = at + 2
        if length >= 0x80:  # The long form: the low bits say how many bytes hold the length.
            start += length & 0x7F
            length = int.from_bytes(der[at + 2 : start], "big")
        if start + length > len(der):
            raise ValueError
        yield _Element(der[at], der[start : start + length], der[at : start + length])
        at = start + length


def _signed_fields(certificate: _Element) -> tuple[_Element, _Element, _Element]:
    """Return a certificate's issuer, validity and subject."""
    signed, *_ = _elements(certificate.content)
    fields = list(_elements(signed.content))
    if fields[0].tag == _EXPLICIT_VERSION:
        del fields[0]
    serial, _, issuer, validity, subject = fields[:5]  # skipping the signature algorithm
    if serial.tag != _INTEGER:
        raise ValueError
    return issuer, validity, subject


def _uris(certificate: bytes) -> Iterator[str]:
    (outer,) = _elements(certificate)
    signed, *_ = _elements(outer.content)
    for field in _elements(signed.content):
        if field.tag == _EXTENSIONS:
            (extensions,) = _elements(field.content)
            for extension in _elements(extensions.content):
                kind, *_, value = _elements(extension.content)
                if _dotted(kind.content) == _ALTERNATIVE_NAME:
                    (names,) = _elements(value.content)
                    yield from (
                        each.content.decode("latin-1") for each in _elements(names.content) if each.tag == _URI_TAG
                    )


def _name(name: _Element) -> str:
    return ",".join(reversed([_relative_name(each) for each in _elements(name.content)]))


def _relative_name(name: _Element) -> str:
    parts = []
    for attribute in _elements(name.content):
        kind, value = _elements(attribute.content)
        oid = _dotted(kind.content)
        keyword = _KEYWORDS.get(oid)
        if keyword is None or value.tag not in _STRING_TAGS:
            parts.append(f"{keyword or oid}=#{value.whole.hex()}")
        else:
            parts.append(f"{keyword}={_escape(value.content.decode('utf-8', 'replace'))}")
    return "+".join(parts)


def _dotted(content: bytes) -> str:
    """Decode an OID. Each byte has 7 bits of a number, and the first number combines the first two parts."""
    numbers = []
    number = 0
    for byte in content:
        number = (number << 7) | (byte & 0x7F)
        if byte < 0x80:
            numbers.append(number)
            number = 0
    first = min(numbers[0] // 40, 2)  # That number is 40 * first + second, and the first part is 0, 1 or 2.
    return ".".join(map(str, [first, numbers[0] - 40 * first, *numbers[1:]]))


def _escape(text: str) -> str:
    """Escape a value's special characters, and the blanks at its start and end."""
    escaped = "".join(f"\\{char}" if char in _ESCAPED else char for char in text).replace("\0", "\\00")
    bare = escaped.strip(" \r")
    if not bare:
        return "".join(f"\\{char}" for char in escaped)
    before, _, after = escaped.partition(bare)
    return "".join(f"\\{char}" for char in before) + bare + "".join(f"\\{char}" for char in after)
