"""Mapping Kerberos principals to ACL names. The expected names are those of Apache's KerberosName."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.errors import AuthFailedError
from zkstore.model.kerberos_names import NameRules, parse_rules

REALM = "EXAMPLE.ORG"


def short(principal: str, rules: str = "DEFAULT") -> str:
    return NameRules(parse_rules(rules), removes_host=True, removes_realm=True).user_of(principal, REALM)


def test_a_principal_keeps_its_host_and_realm_unless_settings_leave_them_away() -> None:
    name = "hdfs/n1.example.org@EXAMPLE.ORG"
    assert NameRules().user_of(name, REALM) == name
    assert NameRules(removes_host=True).user_of(name, REALM) == "hdfs@EXAMPLE.ORG"
    assert NameRules(removes_realm=True).user_of(name, REALM) == "hdfs/n1.example.org"
    assert short(name) == "hdfs"


@pytest.mark.parametrize(
    ("rules", "principal", "expected"),
    [
        ("RULE:[1:$1@$0](.*@OTHER.NET)s/@.*// DEFAULT", "alice@OTHER.NET", "alice"),
        ("RULE:[1:$1@$0](.*@OTHER.NET)s/@.*// DEFAULT", "alice@EXAMPLE.ORG", "alice"),
        ("RULE:[2:$1@$0](hdfs@EXAMPLE.ORG)s/.*/storage/\nRULE:[1:$1]", "hdfs/n1@EXAMPLE.ORG", "storage"),
        ("RULE:[2:$2-$1]s/([a-z]+)-/$1_/g", "hdfs/n.a-b@EXAMPLE.ORG", "n.a_b_hdfs"),
        ("RULE:[1:$1]s/a/o/", "banana@EXAMPLE.ORG", "bonana"),
        ("RULE:[1:$1]s/a/o/gDEFAULT", "banana@EXAMPLE.ORG", "bonono"),
        (r"RULE:[1:$1]s/l(i)c/\$$1/", "alice@EXAMPLE.ORG", "a$ie"),
        ("RULE:[1:$1](al)DEFAULT", "alice@EXAMPLE.ORG", "alice"),
    ],
)
def test_rules_shorten_principals_as_apaches_server_does(rules: str, principal: str, expected: str) -> None:
    assert short(principal, rules) == expected


@pytest.mark.parametrize(
    ("rules", "principal"),
    [("DEFAULT", "alice@OTHER.NET"), ("RULE:[2:$1]", "alice@EXAMPLE.ORG"), ("RULE:[1:$1@$0]", "alice@EXAMPLE.ORG")],
)
def test_a_principal_that_matches_no_rule_keeps_its_full_name(rules: str, principal: str) -> None:
    """Otherwise a user of another realm could impersonate a local one."""
    assert short(principal, rules) == principal


def test_a_principal_that_no_acl_could_name_is_nobody() -> None:
    with pytest.raises(AuthFailedError):
        short("a/b/c@EXAMPLE.ORG")


@pytest.mark.parametrize(
    ("rules", "complaint"),
    [
        ("DEFAULT alice", "DEFAULT or RULE:.* where it says 'alice'"),
        ("RULE:[1:$2]", r"a rule without \$2 for principals of 1"),
        ("RULE:[1:$1]([a)", r"correct patterns in 'RULE:\[1:\$1\]\(\[a\)'"),
        ("RULE:[1:$1]s/a/$1/", "a replacement in .* with groups that its pattern has"),
    ],
)
def test_rules_that_make_no_sense_are_refused(rules: str, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        parse_rules(rules)


@given(st.text(alphabet="ab/@$\\ .", max_size=12), st.text(alphabet="RULE:[]()12$0s/abg DFAT", max_size=30))
def test_arbitrary_text_is_refused_without_a_crash(principal: str, rules: str) -> None:
    try:
        name = NameRules(parse_rules(rules)).user_of(principal, REALM)
    except ValueError, AuthFailedError:
        return
    assert name
