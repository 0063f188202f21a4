"""Fixtures: one server that all tests of a file share."""

from collections.abc import Iterator

import pytest

from tests.access.callers import Target, flags
from tests.access.proxies import NAME
from tests.authority import Authority
from tests.interop.processes import ServerProcess


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Target]:
    # A caller behind a proxy then has all the rights of one on loopback, so that one table describes both.
    for_proxies = ("--admin-names", NAME, "--admin-znodes-need-login", "false")
    server = ServerProcess(tmp_path_factory.mktemp("access") / "data", *flags(authority), *for_proxies)
    try:
        server.start()
        yield Target(server.port, server.data_dir, server.log_file, authority)
    finally:
        server.close()
