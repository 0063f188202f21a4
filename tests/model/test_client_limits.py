"""Targets, and limits as JSON."""

from typing import Any

import pytest

from zkstore.model.client_limits import Action, parse, parse_target


@pytest.mark.parametrize(
    ("given", "target"),
    [
        ("0x01A2b", "session 0x1a2b"),
        ("6699", "session 0x1a2b"),
        (-2, "session 0xfffffffffffffffe"),
        ("10.0.0.7/32", "address 10.0.0.7"),
        ("ip:10.0.0.7/24", "address 10.0.0.0/24"),
        ("::ffff:10.0.0.7", "address 10.0.0.7"),
        ("fe80:0:0:0:0:0:0:1%2", "address fe80::1"),
        ("digest:bob:secret", "identity digest:bob"),
        ("x509:CN=a:b, O=c", "identity x509:CN=a:b, O=c"),
        ("/app/", "subtree /app"),
        ("/", "subtree /"),
    ],
)
def test_a_target_has_one_spelling(given: object, target: str) -> None:
    assert str(parse_target(given)) == target
    assert parse_target(parse_target(given).text) == parse_target(given)


@pytest.mark.parametrize(
    ("action", "fields", "said"),
    [
        (Action.LIMIT, {"rate": 1}, "the target is missing"),
        (Action.LIMIT, {"target": "zk1", "rate": 1}, "is no target"),
        (Action.LIMIT, {"target": True, "rate": 1}, "is no target"),
        (Action.LIMIT, {"target": "sasl:\ud800", "rate": 1}, "is no target"),
        (Action.LIMIT, {"target": "10.0.0.7/33", "rate": 1}, "is no target"),
        (Action.LIMIT, {"target": "10.0.0.7:4123", "rate": 1}, "name 10.0.0.7 alone"),
        (Action.LIMIT, {"target": "/tables/*/log", "rate": 1}, "name the subtree /tables,"),
        (Action.LIMIT, {"target": "/a//b", "rate": 1}, "two slashes"),
        (Action.LIMIT, {"target": "/a"}, "the rate is missing"),
        *((Action.LIMIT, {"target": "/a", "rate": rate}, "the rate is") for rate in (0, -1, "5", True, float("nan"))),
        (Action.LIMIT, {"target": "/a", "rate": 1, "duration_s": 0}, "duration_s is"),
        (Action.REFUSE, {"target": "/a"}, "only an address"),
        (Action.END, {"target": "10.0.0.7"}, "named by its id"),
        (Action.END, {"target": "10.0.0.7:4123"}, "named by its id.*zkstore top --clients"),
        (Action.END, {"target": "1a2b"}, "write 0x1a2b"),
        (Action.END, {"target": 1 << 64}, "more than 64 bits"),
    ],
)
def test_bad_input_is_explained(action: Action, fields: dict[str, Any], said: str) -> None:
    with pytest.raises(ValueError, match=said):
        parse(action, fields, "me")
