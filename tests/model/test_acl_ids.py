"""Validation of ACL ids, compared with naive character-by-character definitions."""

from ipaddress import AddressValueError, IPv6Address

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from zkstore.errors import InvalidAclError
from zkstore.model import acl as acls

DIGITS = "0123456789"
LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"


def is_accepted(scheme: str, acl_id: str) -> bool:
    try:
        acls.fix_up([(31, scheme, acl_id)], [], schemes={scheme})
    except InvalidAclError:
        return False
    return True


def is_attribute_type(text: str) -> bool:
    """`CN`, or numbers with dots between them, which `OID.` may stand before."""
    if text[:1] and text[0] in LETTERS and all(char in LETTERS + DIGITS + "-" for char in text):
        return True
    return all(part and all(char in DIGITS for char in part) for part in text.removeprefix("OID.").split("."))


def is_value(text: str) -> bool:
    """Something in quotes or without; a backslash takes the next character along, which is no end of a line."""
    is_quoted = text.startswith('"')
    at = 1 if is_quoted else 0
    while at < len(text):
        if text[at] == "\\":
            if text[at + 1 : at + 2] in ("", "\n"):
                return False
            at += 2
        elif is_quoted and text[at] == '"':
            return not text[at + 1 :].strip()
        elif not is_quoted and text[at] in '"<>':
            return False
        else:
            at += 1
    return not is_quoted


def is_distinguished_name(text: str) -> bool:
    """`TYPE=VALUE` once or more, parted by commas, semicolons or plus signs that are neither quoted nor escaped."""
    attributes, is_quoted, at = [""], False, 0
    while at < len(text):
        taken = text[at : at + 2] if text[at] == "\\" else text[at]
        if taken == '"':
            is_quoted = not is_quoted
        if taken in (",", ";", "+") and not is_quoted:
            attributes.append("")
        else:
            attributes[-1] += taken
        at += len(taken)
    parted = [attribute.partition("=") for attribute in attributes]
    return all(
        equals and is_attribute_type(kind.strip()) and is_value(value.lstrip()) for kind, equals, value in parted
    )


def is_kerberos_name(text: str) -> bool:
    """`name`, `name@REALM` or `name/host@REALM`; without a realm anything."""
    name, *realms = text.split("@")
    return not realms or (len(realms) == 1 and name.count("/") <= 1 and "/" not in realms[0])


def number(text: str) -> int:
    """As Java reads one, a sign in front or not; -1 if it is none."""
    digits = text[1:] if text.startswith("+") else text
    return int(digits) if 1 <= len(digits) <= 9 and all(char in DIGITS for char in digits) else -1


def is_network(text: str) -> bool:
    """An address, and after a slash how many of its bits count."""
    address, slash, length = text.partition("/")
    if ":" in address:
        bits = 128
        try:
            IPv6Address(address)
        except AddressValueError:
            return False
        if "." in address or "%" in address:
            return False
    else:
        bits = 32
        if address.count(".") != 3 or not all(0 <= number(part) <= 255 for part in address.split(".")):
            return False
    return not slash or 0 <= number(length) <= bits


ATTRIBUTES = st.sampled_from(["CN=a", " O = b ", "2.5.4=x", "OID.1.2=", 'UID="a, b" ', r"C=\,\"", "OU=#05", "L=a=b"])


@given(
    st.one_of(
        st.text('aO1.-=",;+\\<> \n', max_size=12),
        st.text('aO1.-=",;+\\<> \n', max_size=8).map("CN=".__add__),
        st.lists(st.one_of(ATTRIBUTES, st.text('a1.=",\\ ', max_size=3)), max_size=4).map(",".join),
        st.lists(ATTRIBUTES, min_size=1, max_size=4).map("+".join),
    )
)
@example("CN=a,O")
@example("CN=a,O=b,1.")
@example('CN="a')
@example("CN=a\\")
def test_the_ids_of_certificates_are_distinguished_names(text: str) -> None:
    assert is_accepted("x509", text) == is_distinguished_name(text)


@given(st.text("a/@", max_size=9))
@example("a/b")
@example("a/b/c@R")
def test_the_ids_of_sasl_are_kerberos_names(text: str) -> None:
    assert is_accepted("sasl", text) == is_kerberos_name(text)


OCTETS = st.one_of(st.integers(0, 300).map(str), st.text("+01", max_size=3))


@given(
    st.one_of(
        st.text("0125./+:", max_size=12),
        st.tuples(st.lists(OCTETS, min_size=3, max_size=5).map(".".join), st.integers(-1, 34)).map("%s/%s".__mod__),
        st.tuples(st.ip_addresses(v=6), st.integers(-1, 130)).map("%s/%s".__mod__),
        st.ip_addresses().map(str),
    )
)
def test_the_ids_of_addresses_are_networks(text: str) -> None:
    assert is_accepted("ip", text) == is_network(text)


@pytest.mark.parametrize(
    "text", ["a=" + " " * 500_000 + "<", "a=b," * 200_000 + "<", 'a="' + "b" * 900_000, r"a=\," * 200_000 + "<"]
)
def test_a_long_id_is_refused_without_backtracking(text: str) -> None:
    assert not is_accepted("x509", text)
