"""Where the owner's token is printed and stored."""

import io
import os
import sys
from pathlib import Path

import pytest

from zkstore.server.access import owner_token


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("kind", "pid", "is_in_image", "is_shown"),
    [
        (Terminal, 7, False, True),
        (io.StringIO, 7, False, False),
        (Terminal, 1, False, False),
        (Terminal, 7, True, False),
    ],
    ids=["terminal", "file", "first process of a container", "behind an init process"],
)
def test_the_token_is_printed_only_where_no_log_keeps_it(
    kind: type[io.StringIO], pid: int, is_in_image: bool, is_shown: bool
) -> None:
    output = kind()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stderr", None)  # as after `2>&-`
        patch.setattr(sys, "stdout", output)
        patch.setattr(os, "getpid", lambda: pid)
        patch.setattr(os, "environ", {owner_token.IN_IMAGE: "1"} if is_in_image else {})
        assert owner_token.show_at_terminal("token") == is_shown
    assert output.getvalue() == ("token\n" if is_shown else "")


def test_a_link_exists_only_for_a_listener_on_loopback() -> None:
    assert owner_token.link("0.0.0.0", 80, "t") == "http://127.0.0.1:80/?token=t"
    assert owner_token.link("::1", 80, "t", is_secure=True) == "https://[::1]:80/?token=t"
    assert owner_token.link("10.0.0.7", 80, "t") == ""


def test_a_start_replaces_both_files_and_only_the_expected_users_file_is_read(tmp_path: Path) -> None:
    owner_token.write_files(tmp_path, "old", "a link")
    owner_token.write_files(tmp_path, "new", "")
    [file] = tmp_path.iterdir()
    assert [owner_token.read(file, user=user) for user in (None, os.geteuid(), os.geteuid() + 1)] == ["new", "new", ""]
