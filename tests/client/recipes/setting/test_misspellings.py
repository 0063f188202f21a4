"""Which unknown keys a dataclass accepts beside a field that is missing."""

import json
from dataclasses import dataclass, make_dataclass

import pytest

from zkstore.client.recipes.setting.codec import Mismatch, decode


def mismatches_of(key: str, field: str) -> set[Mismatch]:
    found: set[Mismatch] = set()
    kind = make_dataclass("Own", [(field, int, 0)])
    assert decode(list[kind | None], json.dumps([{key: 1}]).encode(), found) == [kind()]
    return found


@pytest.mark.parametrize(
    "names",
    ["worker workers", "szie size", "timeoutt timeout", "pageSize page_size", "TTL ttl", "maintainance maintenance"],
)
def test_a_nearly_identical_name_is_rejected(names: str) -> None:
    key, field = names.split()
    with pytest.raises(ValueError, match=f"no field '{key}'.* correct the key to '{field}'"):
        mismatches_of(key, field)


@pytest.mark.parametrize(
    "names", ["min_connections max_connections", "host port", "rx tx", "ipv4 ipv6", "web_timeout job_timeout"]
)
def test_another_name_is_accepted_and_noted(names: str) -> None:
    key, field = names.split()
    assert mismatches_of(key, field) == {Mismatch("Own", (key,), (field,))}


@dataclass
class Disk:
    folder: str = "/"


@dataclass
class Bucket:
    bucket: str = ""
    region: str = "eu"


@pytest.mark.parametrize("data", [b'{"bucket": "b", "new": 1}', b'{"bucket": "b", "region": "eu", "new": 1}'])
def test_a_union_takes_the_dataclass_that_knows_the_most_keys(data: bytes) -> None:
    assert decode(Disk | Bucket, data) == Bucket("b")
    assert decode(list[Disk] | list[Bucket], b"[%b]" % data) == [Bucket("b")]


@pytest.mark.parametrize("data", [b'{"bucket": 1}', b'{"bucket": "b", "regoin": "us"}', b'{"buckit": ""}', b'{"a": 1}'])
def test_a_union_does_not_read_a_bad_value_as_the_defaults_of_another_dataclass(data: bytes) -> None:
    with pytest.raises(ValueError, match="Disk has no field"):
        decode(Disk | Bucket, data)
