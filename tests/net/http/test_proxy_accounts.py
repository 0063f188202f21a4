"""A connection from a web server's account counts as a proxy's, whatever it sends."""

import os
import pwd
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.waiting import DEADLINE_S
from zkstore.testing.servers import Server

pytestmark = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="only root can act as other users")

ASK = """
import encodings.idna, http.client, os, sys
os.setuid(int(sys.argv[2]))
for path in ("/api/v1/storage/zookeeper", "/readyz"):
    connection = http.client.HTTPConnection(sys.argv[1])
    connection.request("GET", path)
    print(connection.getresponse().status)
"""


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_a_web_servers_account_needs_a_login_and_other_accounts_do_not(tmp_path: Path, host: str) -> None:
    user_ids = {each.pw_name: each.pw_uid for each in pwd.getpwall()}
    if "www-data" not in user_ids:
        pytest.skip("there is no user www-data here")
    is_in_user_namespace = "4294967295" not in Path("/proc/self/uid_map").read_text()
    of_nobody = "200" if is_in_user_namespace else "403"

    with Server(tmp_path, admin_port=0, admin_host=host):
        address = f"127.0.0.1:{urlsplit((tmp_path / 'owner-link').read_text()).port}"
        for name, expected in (("www-data", "403"), ("daemon", "200"), ("nobody", of_nobody), ("root", "200")):
            command = [sys.executable, "-c", ASK, address, str(user_ids[name])]
            assert subprocess.check_output(command, text=True, timeout=DEADLINE_S).split() == [expected, "200"], name
