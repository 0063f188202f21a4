"""The formats in which zkstore and other programs store a service instance in a znode. This module does no I/O.

An entry is the JSON object in such a znode. `READERS` lists the formats that can be read, and `FORMATS` lists those
that can be written. `_STATUSES` lists the ways in which an entry can mark its instance as unavailable.
"""

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

_JAVA_MAP: Final = "java.util.LinkedHashMap"
_SPRING_CLASS: Final = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance"
_SPRING_FIELDS: Final = ("@class", "id", "name", "metadata")
# The parts of the template {scheme}://{address}:{port}. The words are its variables.
_SPRING_URI: Final = ("scheme", "://", "address", ":", "port")
_INT_MAX: Final = 2**31 - 1
_UNUSED_PORTS: Final = (None, -1, 0, "-1", "0", "")


class Endpoint(NamedTuple):
    """A host and a port. As text it is `host:port`, with an IPv6 address in brackets.

    Example:
        url = f"http://{instance.endpoints['admin']}/health"
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance of a service.

    Example:
        for instance in service.instances:
            print(instance.address, instance.metadata.get("zone"))

    Attributes:
        endpoints: additional addresses by name. If the Java library Curator announced the instance, its `sslPort`
            appears here as `ssl`.
        metadata: a mapping with the instance's own data. Libraries store this data under different keys of the
            znode's JSON: Finagle uses `metadata`, Curator `payload`, and Nerve `labels`. A `payload` that is not a
            JSON object is available as `metadata["payload"]`. If Spring announced the instance, you can read a metadata
            entry such as `zone` as `metadata["zone"]` or as `metadata["metadata"]["zone"]`. With Spring,
            `metadata["id"]` is always the instance's id, and `metadata["name"]` the service's name.
        status: `ALIVE` if the instance accepts requests. If Curator announced the instance with `enabled: false`, the
            status is `STOPPED`. If Spring announced it, you get Spring's own status, such as `OUT_OF_SERVICE`.
        name: the name of its znode.
        format: which library's layout the znode's data has: `serverset` (Finagle's), `curator`, `nerve`, `druid`,
            `kafka` or `dubbo`. Spring's instances have the format `curator`.
    """

    host: str
    port: int
    endpoints: Mapping[str, Endpoint] = field(default_factory=dict, hash=False)
    metadata: Mapping[str, Any] = field(default_factory=dict, hash=False)
    shard: int | None = None
    status: str = "ALIVE"
    name: str = ""
    format: str = "serverset"

    @property
    def address(self) -> Endpoint:
        """The instance's host and port."""
        return Endpoint(self.host, self.port)

    @property
    def is_alive(self) -> bool:
        """Whether the instance accepts requests, according to its `status`."""
        return self.status == "ALIVE"


def endpoint_of(host: object, port: object, what: str) -> Endpoint:
    """Validate a host and a port, and return the endpoint. Raises a ValueError that names `what`."""
    # The split rejects a host that is empty or has whitespace.
    if not isinstance(host, str) or host.split() != [host] or not host.isprintable():
        raise ValueError(f"{what} needs a host name or an IP address, not {host!r:.60}")
    if not isinstance(port, int) or isinstance(port, bool) or not 0 < port < 65536:
        raise ValueError(f"{what} needs a port from 1 to 65535, not {port!r:.60}")
    return Endpoint(host, port)


def _found_endpoint(host: object, port: object, what: str) -> Endpoint:
    """Like `endpoint_of`, for other programs' entries: an IPv6 address may have brackets, and a port may be text."""
    if isinstance(host, str) and host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    if isinstance(port, str) and port.isascii() and port.isdigit() and len(port) <= 5:
        port = int(port)
    return endpoint_of(host, port, what)


def _plain_and_ssl(host: object, port: object, ssl_port: object) -> tuple[Endpoint, dict[str, Endpoint]]:
    """Return the address and the endpoints of an instance that has a plain port, an SSL port, or both."""
    ssl = None if ssl_port in _UNUSED_PORTS else _found_endpoint(host, ssl_port, "the instance's SSL endpoint")
    address = ssl if ssl and port in _UNUSED_PORTS else _found_endpoint(host, port, "the instance")
    return address, {"ssl": ssl} if ssl else {}


def _url_endpoint(url: object, what: str) -> Endpoint:
    host = port = None
    if isinstance(url, str):
        with suppress(ValueError):
            parts = urlsplit(f"//{url.partition('://')[2]}")  # Kafka's schemes may have underscores.
            host, port = parts.hostname, parts.port
    return endpoint_of(host, port, what)


def _object(value: object, what: str) -> dict[str, Any]:
    if value is not None and not isinstance(value, dict):
        raise ValueError(f"{what} must be a JSON object, not {value!r:.60}")
    return value or {}


def _shard(value: object) -> int | None:
    if value is None:
        return None
    if isinstance(value, int) and not isinstance(value, bool) and abs(value) <= _INT_MAX:
        return value
    raise ValueError(f"shard must be a whole number of 32 bits, not {value!r:.60}")


def _read_serverset(name: str, entry: dict[str, Any]) -> Instance:
    def endpoint(value: object, what: str) -> Endpoint:
        pair = _object(value, what)
        return _found_endpoint(pair.get("host"), pair.get("port"), what)

    host, port = endpoint(entry["serviceEndpoint"], "serviceEndpoint")
    others = _object(entry.get("additionalEndpoints"), "additionalEndpoints")
    endpoints = {key: endpoint(value, f"the endpoint {key!r:.60}") for key, value in others.items()}
    status = entry["status"] if isinstance(entry.get("status"), str) else "UNKNOWN"
    metadata = _object(entry.get("metadata"), "metadata")
    return Instance(host, port, endpoints, metadata, _shard(entry.get("shard")), status, name, "serverset")


def _write_serverset(instance: Instance, service: str, now_ms: int) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "serviceEndpoint": instance.address._asdict(),
        "additionalEndpoints": {name: endpoint._asdict() for name, endpoint in instance.endpoints.items()},
        "status": instance.status,
    }
    if instance.shard is not None:
        entry["shard"] = _shard(instance.shard)
    if instance.metadata:
        entry["metadata"] = dict(instance.metadata)
    return entry


def _read_curator(name: str, entry: dict[str, Any]) -> Instance:
    (host, port), endpoints = _plain_and_ssl(entry["address"], entry.get("port"), entry.get("sslPort"))
    payload = entry.get("payload")
    if isinstance(payload, dict):
        metadata = payload
    elif payload is None:
        metadata = {}
    else:
        metadata = {"payload": payload}
    if metadata.get("@class") in (_JAVA_MAP, "java.util.HashMap", "java.util.TreeMap"):
        del metadata["@class"]
    metadata = {**(_spring_metadata(metadata) or {}), **metadata}
    return Instance(host, port, endpoints, metadata, name=name, format="curator")


def _spring_metadata(payload: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the metadata within Spring's payload, or None for any other payload."""
    own = payload.get("metadata")
    return own if payload.get("@class") == _SPRING_CLASS and isinstance(own, Mapping) else None


def payload_of(metadata: Mapping[str, Any], before: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return what to store for metadata that may be an edited copy of `before`.

    `_read_curator` shows each entry of Spring's metadata twice: at the top level, and under the key `metadata`. The
    user may have edited either copy.
    """
    own = _spring_metadata(metadata)
    if own is None:
        return metadata
    edited = {key: value for key, value in metadata.items() if key not in _SPRING_FIELDS and value != before.get(key)}
    return {key: metadata[key] for key in _SPRING_FIELDS if key in metadata} | {"metadata": {**own, **edited}}


def _write_curator(instance: Instance, service: str, now_ms: int) -> dict[str, Any]:
    ssl = instance.endpoints.get("ssl")
    if set(instance.endpoints) - {"ssl"} or (ssl is not None and ssl.host != instance.host):
        raise ValueError("Curator's format has one named endpoint, 'ssl', on the same host; put others into metadata")
    entry = {
        "name": service,
        "id": instance.name,
        "address": instance.host,
        "port": instance.port,
        "sslPort": None if ssl is None else ssl.port,
        # Curator's reader picks the payload's Java class by this key.
        "payload": {"@class": _JAVA_MAP, **instance.metadata} if instance.metadata else None,
        "registrationTimeUTC": now_ms,
        "serviceType": "DYNAMIC",
        "uriSpec": None,
    }
    # Old releases of Curator reject the field `enabled`, so it is written only when it is needed.
    return entry if instance.is_alive else {**entry, "enabled": False}


def _write_spring(instance: Instance, service: str, now_ms: int) -> dict[str, Any]:
    """Return Curator's entry with Spring Cloud's payload. Spring reads its own status field, not `enabled`."""
    given = instance.metadata
    metadata = dict(given["metadata"] if given.get("@class") == _SPRING_CLASS and "metadata" in given else given)
    if not all(isinstance(value, str) for value in metadata.values()):
        raise ValueError("Spring's metadata has only str values")
    metadata["instance_status"] = "UP" if instance.is_alive else "OUT_OF_SERVICE"
    payload = {"@class": _SPRING_CLASS, "id": instance.name, "name": service, "metadata": metadata}
    entry = _write_curator(replace(instance, metadata=payload, status="ALIVE"), service, now_ms)
    return entry | {"uriSpec": {"parts": [{"value": part, "variable": part.isalpha()} for part in _SPRING_URI]}}


def _read_druid(name: str, entry: dict[str, Any]) -> Instance:
    node = _object(entry["druidNode"], "druidNode")
    port = None if node.get("enablePlaintextPort") is False else node.get("plaintextPort", node.get("port"))
    ssl_port = None if node.get("enableTlsPort") is False else node.get("tlsPort")
    (host, port), endpoints = _plain_and_ssl(node.get("host"), port, ssl_port)
    return Instance(host, port, endpoints, entry, name=name, format="druid")


def _read_kafka(name: str, entry: dict[str, Any]) -> Instance:
    """Parse a Kafka broker. One without a plaintext listener has no top-level host and port."""
    urls = entry["endpoints"] if isinstance(entry["endpoints"], list) else []
    endpoints = {str(url).partition("://")[0]: _url_endpoint(url, f"the endpoint {url!r:.60}") for url in urls}
    if endpoints and entry.get("port") in _UNUSED_PORTS:
        host, port = next(iter(endpoints.values()))
    else:
        host, port = _found_endpoint(entry.get("host"), entry.get("port"), "the instance")
    return Instance(host, port, endpoints, entry, name=name, format="kafka")


def _read_dubbo(name: str, url: str) -> Instance:
    """Parse a Dubbo provider, whose URL is the znode's name."""
    host, port = _url_endpoint(url, "the URL in its name")
    metadata = dict(parse_qsl(url.partition("?")[2]))
    return Instance(
        host, port, {}, metadata, status=_status_of("dubbo", metadata) or "ALIVE", name=name, format="dubbo"
    )


def _read_nerve(name: str, entry: dict[str, Any]) -> Instance:
    host, port = _found_endpoint(entry["host"], entry["port"], "the instance")
    return Instance(host, port, {}, _object(entry.get("labels"), "labels"), name=name, format="nerve")


def _write_nerve(instance: Instance, service: str, now_ms: int) -> dict[str, Any]:
    if instance.endpoints or not instance.is_alive:
        raise ValueError("Nerve's format has no named endpoints and no status; put them into metadata")
    entry = {"host": instance.host, "port": instance.port, "name": instance.host}
    return {**entry, "labels": dict(instance.metadata)} if instance.metadata else entry


class Format(NamedTuple):
    """A format in which zkstore can announce an instance.

    `prefix` starts the name of the instance's sequential znode. If it is None, the znode is named with a UUID instead.
    """

    prefix: str | None
    write: Callable[[Instance, str, int], dict[str, Any]]


FORMATS: Final = {
    "serverset": Format("member_", _write_serverset),
    "curator": Format(None, _write_curator),
    "nerve": Format("instance_", _write_nerve),
    "spring": Format(None, _write_spring),
}


class _Reader(NamedTuple):
    """The parser for entries that have all these `keys`. `is_sure` says that only service instances have such keys."""

    keys: set[str]
    read: Callable[[str, dict[str, Any]], Instance]
    is_sure: bool


READERS: Final = (
    _Reader({"serviceEndpoint"}, _read_serverset, is_sure=True),
    _Reader({"name", "id", "address"}, _read_curator, is_sure=True),
    _Reader({"druidNode"}, _read_druid, is_sure=True),
    _Reader({"endpoints", "jmx_port"}, _read_kafka, is_sure=True),
    _Reader({"host", "port"}, _read_nerve, is_sure=False),
    _Reader({"address", "port"}, _read_curator, is_sure=False),
    _Reader({"address", "sslPort"}, _read_curator, is_sure=False),
)
"""An entry is parsed by the first reader that matches it."""

_STATUSES: Final[tuple[tuple[str, tuple[str, ...], Callable[[str], str | None]], ...]] = (
    ("curator", ("enabled",), {"FALSE": "STOPPED"}.get),
    ("curator", ("payload", "metadata", "instance_status"), lambda text: None if text == "UP" else text),  # Spring
    ("nerve", ("available",), {"FALSE": "STOPPED"}.get),  # go-nerve
    ("dubbo", ("enabled",), {"FALSE": "STOPPED"}.get),
    ("dubbo", ("disabled",), {"TRUE": "STOPPED"}.get),
)
"""Each row has a format, the path of keys to a value in the entry, and a function.

The function receives that value as upper-case text, and returns the status that it implies, or None.
"""


def _status_of(format: str, entry: Mapping[str, Any]) -> str | None:
    for each, keys, meaning in _STATUSES:
        value: object = entry
        for key in keys:
            value = value.get(key) if isinstance(value, Mapping) else None
        if each == format and isinstance(value, str | bool):
            status = meaning(str(value).strip().upper())
            if status:
                return status
    return None


def read_instance(name: str, data: bytes | None, *, is_expected: bool = True) -> Instance:
    """Parse the instance in the znode `name`, in any of the formats. Raises a ValueError that says why it is not one.

    Many znodes that hold configuration also have a host and a port. So an entry with no more specific keys is accepted
    only with `is_expected`, which says that the caller expects an instance in this znode.
    """
    try:
        entry = json.loads(data or b"")
    except ValueError, RecursionError:
        if is_expected and "://" in (url := unquote(name)):
            return _read_dubbo(name, url)
        raise ValueError("its data is not JSON") from None
    for keys, read, is_sure in READERS:
        if isinstance(entry, dict) and keys <= entry.keys() and (is_sure or is_expected):
            instance = read(name, entry)
            return replace(instance, status=_status_of(instance.format, entry) or instance.status)
    raise ValueError("its JSON is in none of the formats that the manual's page `sharing` lists")


def write_instance(instance: Instance, service: str, now_ms: int) -> bytes:
    """Return the data for an instance's znode. Raises ValueError if its format cannot represent all of it."""
    if instance.shard is not None and instance.format != "serverset":
        raise ValueError(f"the format {instance.format} has no shard; put it into metadata")
    entry = FORMATS[instance.format].write(instance, service, now_ms)
    try:
        return json.dumps(entry, separators=(",", ":"), allow_nan=False).encode()
    except (TypeError, ValueError) as error:
        raise ValueError(f"metadata must be serializable as JSON: {error}") from None
