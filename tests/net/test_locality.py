"""Which callers count as local, tested with real sockets and processes."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from zkstore.net import local_sockets, locality
from zkstore.net.locality import Locality

pytestmark = pytest.mark.trio

CURL = {"user-agent": "curl/8.5.0"}


@pytest.mark.parametrize(
    ("token", "shown", "headers", "address", "expected"),
    [
        ("abc", ["old", "abc"], {}, "127.0.0.1", Locality.OWNER),
        ("abc", ["abc"], {}, "::1", Locality.OWNER),
        ("abc", ["abc"], {}, "192.0.2.7", Locality.UNTRUSTED),
        ("abc", ["abc"], {"x-forwarded-for": "192.0.2.7"}, "127.0.0.1", Locality.UNTRUSTED),
        ("abc", ["ab", "äbc", "\ud800"], {}, "127.0.0.1", Locality.UNTRUSTED),
        ("", [""], {}, "127.0.0.1", Locality.UNTRUSTED),
    ],
)
async def test_the_token_counts_from_loopback_and_not_through_a_proxy(
    token: str, shown: list[str], headers: dict[str, str], address: str, expected: Locality
) -> None:
    assert await locality.over_http(token, shown, headers, (address, 1), 2) is expected


@pytest.mark.skipif(shutil.which("curl") is None, reason="there is no curl here")
async def test_curl_itself_is_local_and_a_relay_that_passes_its_request_on_is_not() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with subprocess.Popen(["curl", "-s", "--noproxy", "*", f"http://127.0.0.1:{port}/"]):
            direct, of_curl = server.accept()
            with direct, socket.create_connection(("127.0.0.1", port)) as relay:
                assert await locality.over_http("abc", [], CURL, of_curl, port) is Locality.LOCAL
                assert await locality.over_http("abc", [], CURL, relay.getsockname(), port) is Locality.UNTRUSTED


@pytest.mark.skipif(shutil.which("curl") is None or os.geteuid() != 0, reason="only root can be another user")
async def test_another_users_curl_is_untrusted() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with subprocess.Popen(["curl", "-qs", "--noproxy", "*", f"http://127.0.0.1:{port}/"], user=65534):
            accepted, of_curl = server.accept()
            with accepted:
                assert await locality.over_http("abc", [], CURL, of_curl, port) is Locality.UNTRUSTED


@pytest.mark.parametrize(
    ("ids", "is_ours"),
    [("7 7 7 7", True), ("0 7 7 7", True), ("65534 65534 65534 65534", False), ("65534 0 0 0", False)],
)
async def test_a_process_is_ours_only_if_all_its_user_ids_are(tmp_path: Path, ids: str, is_ours: bool) -> None:
    (tmp_path / "status").write_text(f"Name:\tcurl\nUid:\t{ids}\nGid:\t0 0 0 0\n")
    assert local_sockets.runs_as(tmp_path, {0, 7}) is is_ours
