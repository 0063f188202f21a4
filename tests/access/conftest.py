"""Fixtures: one server that all tests of a file share."""

from __future__ import annotations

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
    server = ServerProcess(tmp_path_factory.mktemp("access") / "data", *flags(authority), "--admin-names", NAME)
    try:
        server.start()
        yield Target(server.port, server.data_dir, server.log_file, authority)
    finally:
        server.close()
