"""A connection from any account but the server's and root counts as a proxy's, whatever it sends."""

import os
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest

from tests.waiting import DEADLINE_S
from zkstore.common.system import SocketUsers
from zkstore.net import locality
from zkstore.testing.servers import Server

pytestmark = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="only root can act as other users")

ASK = """
import encodings.idna, http.client, os, sys
os.setuid(int(sys.argv[2]))
znode, owner = "/api/v1/storage/zookeeper", {"Authorization": f"Bearer {sys.argv[3]}"}
for path, headers in ((znode, {}), (znode, owner), ("/readyz", {}), ("/metrics", {}), ("/commands/monitor", {})):
    connection = http.client.HTTPConnection(sys.argv[1])
    connection.request("GET", path, headers=headers)
    response = connection.getresponse()
    print(response.status, "explained" if b"but root and the server's" in response.read() else "", sep="")
"""


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_another_account_needs_a_login_for_znodes_but_not_for_probes(tmp_path: Path, host: str) -> None:
    with Server(tmp_path, admin_port=0, admin_host=host):
        link = urlsplit((tmp_path / "owner-link").read_text().strip())
        token = link.query.partition("=")[2]
        for user_id, expected in ((0, "200"), *((each, "403explained") for each in (33, 101, 1234, 65534))):
            command = [sys.executable, "-c", ASK, f"127.0.0.1:{link.port}", str(user_id), token]
            statuses = subprocess.check_output(command, text=True, timeout=DEADLINE_S).split()
            assert statuses == [expected, "200", "200", "200", "200"], user_id


def test_the_servers_own_account_and_root_are_trusted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1234)
    for user_id, is_another in ((1234, False), (0, False), (None, False), (1235, True)):
        users = Mock(user_of=Mock(return_value=user_id))
        assert locality.is_of_another_account(users, ("127.0.0.1", 1), ("127.0.0.1", 2)) == is_another


def test_a_connection_that_its_caller_has_closed_does_not_count_as_roots() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as caller,
        closing(SocketUsers()) as users,
    ):
        ends = caller.getsockname(), listener.getsockname()
        assert not locality.is_of_another_account(users, *ends)
        caller.close()
        assert locality.is_of_another_account(users, *ends)
