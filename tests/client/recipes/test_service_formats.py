"""Service entries in the formats that other programs write and read."""

import json
from typing import Any
from urllib.parse import quote

import pytest

from zkstore.client import connect
from zkstore.client.recipes.service_formats import read_instance
from zkstore.errors import ConfigError

SPRING = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance"


def curator(**fields: object) -> dict[str, Any]:
    return {"name": "shop", "id": "1", "address": "one", "port": 80, "sslPort": None, "payload": None} | fields


def spring(status: object) -> dict[str, Any]:
    return curator(payload={"@class": SPRING, "id": "1", "name": "shop", "metadata": {"instance_status": status}})


def druid(**fields: object) -> dict[str, Any]:
    node = {"host": "one", "plaintextPort": 80, "port": -1, "tlsPort": -1, "enablePlaintextPort": True}
    return {"druidNode": node | fields, "nodeType": "broker"}


def kafka(**fields: object) -> dict[str, Any]:
    return {"jmx_port": -1, "host": None, "port": -1, "endpoints": ["SASL_SSL://one:443"]} | fields


@pytest.mark.parametrize(
    ("entry", "read"),
    [
        (curator(sslPort=-1), "curator one:80 ALIVE"),
        (curator(port=-1, sslPort=443), "curator one:443 ALIVE ssl"),
        (curator(port=0, sslPort=443), "curator one:443 ALIVE ssl"),
        (curator(sslPort=443), "curator one:80 ALIVE ssl"),
        (curator(port="80", address="[::1]"), "curator [::1]:80 ALIVE"),
        (curator(enabled=False), "curator one:80 STOPPED"),
        ({"address": "one", "port": 80}, "curator one:80 ALIVE"),
        (spring("UP"), "curator one:80 ALIVE"),
        (spring("up"), "curator one:80 ALIVE"),
        (spring(""), "curator one:80 ALIVE"),
        (spring(None), "curator one:80 ALIVE"),
        (spring("OUT_OF_SERVICE"), "curator one:80 OUT_OF_SERVICE"),
        (spring("down"), "curator one:80 DOWN"),
        ({"host": "one", "port": "80", "available": True}, "nerve one:80 ALIVE"),
        ({"host": "one", "port": 80, "available": False}, "nerve one:80 STOPPED"),
        (druid(), "druid one:80 ALIVE"),
        (druid(tlsPort=443, enablePlaintextPort=False), "druid one:443 ALIVE ssl"),
        (kafka(), "kafka one:443 ALIVE SASL_SSL"),
        (kafka(host="one", port=80), "kafka one:80 ALIVE SASL_SSL"),
        ("dubbo://one:80/shop.Cart?side=provider", "dubbo one:80 ALIVE"),
        ("tri://one:80/shop.Cart?enabled=false", "dubbo one:80 STOPPED"),
        ("dubbo://one:80/shop.Cart?disabled=true", "dubbo one:80 STOPPED"),
    ],
)
def test_an_entry_is_read_as_its_writer_means_it(entry: dict[str, Any] | str, read: str) -> None:
    name, data = (quote(entry, safe=""), "192.0.2.1") if isinstance(entry, str) else ("name", json.dumps(entry))
    found = read_instance(name, data.encode())
    assert " ".join([found.format, str(found.address), found.status, *found.endpoints]) == read


@pytest.mark.parametrize(
    "entry", [curator(port=-1, sslPort=-1), druid(enablePlaintextPort=False), kafka(endpoints=[]), kafka(endpoints=[7])]
)
def test_an_entry_without_an_address_is_no_instance(entry: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="needs a"):
        read_instance("name", json.dumps(entry).encode())


def test_spring_gets_its_own_payload_also_after_an_update() -> None:
    client = connect("127.0.0.1:1")
    announcement = client.announce("/services/shop", "one", 80, format="spring", name="1", metadata={"zone": "a"})
    for status, springs in (("ALIVE", "UP"), ("STOPPING", "OUT_OF_SERVICE")):
        entry = json.loads(announcement._data_of(announcement.instance, None, None, status))
        metadata = {"zone": "a", "instance_status": springs}
        assert entry["payload"] == {"@class": SPRING, "id": "1", "name": "shop", "metadata": metadata}
        assert "".join(part["value"] for part in entry["uriSpec"]["parts"]) == "scheme://address:port"
    with pytest.raises(ConfigError, match="only str values"):
        client.announce("/services/shop", "one", 80, format="spring", metadata={"weight": 1})


def test_springs_metadata_is_read_where_it_was_put_and_can_be_edited_at_either_level() -> None:
    announcement = connect("127.0.0.1:1").announce("/shop", "one", 80, format="spring", metadata={"zone": "a"})
    read = announcement.instance.metadata
    assert read["zone"] == read["metadata"]["zone"] == "a"
    for edit in ({"zone": "b"}, {"metadata": {"zone": "b"}}):
        payload = json.loads(announcement._data_of(announcement.instance, None, {**read, **edit}, None))["payload"]
        assert payload["metadata"] == {"zone": "b", "instance_status": "UP"}


def test_an_update_adds_no_field_to_springs_payload_in_curators_format() -> None:
    payload = spring("UP")["payload"]
    announcement = connect("127.0.0.1:1").announce("/shop", "one", 80, format="curator", metadata=payload)
    assert json.loads(announcement._data_of(announcement.instance, None, None, "STOPPING"))["payload"] == payload


def test_metadata_for_curator_without_a_class_is_warned_of(caplog: pytest.LogCaptureFixture) -> None:
    client = connect("127.0.0.1:1")
    for metadata in (None, {"@class": "shop.Details"}, {"zone": "a"}):
        client.announce("/shop", "one", 80, format="curator", metadata=metadata)
    assert len(caplog.messages) == 1
    assert "'@class'" in caplog.text
