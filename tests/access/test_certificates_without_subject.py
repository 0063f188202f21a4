"""A certificate without a subject is named by its URI, and shares its identity with no other."""

from pathlib import Path
from typing import Any

import pytest

from tests.authority import Authority
from zkstore.client import Acl, connect_blocking
from zkstore.client.session.connection import dial_tls
from zkstore.errors import NoAuthError
from zkstore.testing.servers import Server

SHOP = "spiffe://example.org/ns/default/sa/shop"


@pytest.mark.thorough
def test_workloads_are_kept_apart_and_an_acl_can_name_one(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    with Server(tmp_path / "data", port_unification=True, **tls) as server:

        def connect(*uris: str) -> Any:
            return connect_blocking(
                server.address, dial=dial_tls(authority.client_context(authority.workload("a", *uris)))
            )

        with connect() as nameless:
            nameless.create("/nameless", acl=(Acl(31, "auth", ""),))
            nameless.create("/shop", b"hello", acl=(Acl(31, "x509", SHOP),))
        with connect(SHOP) as shop:
            assert shop.get("/shop")[0] == b"hello"
        for uris in ((), ("spiffe://example.org/billing",), (SHOP, "spiffe://example.org/billing"), ("CN=shop",)):
            with connect(*uris) as other:
                [name] = [each.user for each in other.who_am_i() if each.scheme == "x509"]
                assert name.startswith(("spiffe:", "urn:sha256:"))
                for path in ("/shop", "/nameless"):
                    with pytest.raises(NoAuthError):
                        other.get(path)
