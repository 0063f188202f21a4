"""The owner's token is shown on a terminal, and never logged."""

import logging
import os
import pty
import select
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO
from urllib.request import HTTPCookieProcessor, build_opener

import pytest

from tests.interop.processes import ENVIRONMENT
from tests.waiting import wait_until
from zkstore.server.access import owner_token
from zkstore.testing.servers import Server

pytestmark = pytest.mark.interop


@contextmanager
def running(*arguments: str, out: int | IO[str], **variables: str) -> Iterator[None]:
    command = [sys.executable, "-m", "zkstore", *arguments]
    with subprocess.Popen(command, env={**ENVIRONMENT, **variables}, stdout=out, stderr=out) as process:
        try:
            yield
        finally:
            process.terminate()


def serve(data_dir: Path) -> list[str]:
    return [
        "serve",
        "--host=127.0.0.1",
        "--client-port=0",
        "--admin-enabled=true",
        "--admin-port=0",
        f"--data-dir={data_dir}",
    ]


def token_of(data_dir: Path) -> str:
    return owner_token.read(data_dir / owner_token.TOKEN_FILE)


@pytest.mark.parametrize("is_in_image", [False, True])
def test_a_terminal_shows_the_link_unless_it_is_a_containers(tmp_path: Path, is_in_image: bool) -> None:
    screen, terminal = pty.openpty()
    shown = bytearray()

    def serves() -> bool:
        if select.select([screen], [], [], 0)[0]:
            shown.extend(os.read(screen, 1 << 16))
        return b"serves clients" in shown

    try:
        with running(*serve(tmp_path), out=terminal, **({owner_token.IN_IMAGE: "true"} if is_in_image else {})):
            wait_until(serves)
    finally:
        os.close(screen)
        os.close(terminal)
    assert (token_of(tmp_path).encode() in shown, b"`zkstore link" in shown) == (not is_in_image, is_in_image)


def test_a_log_names_the_command_and_not_the_token(tmp_path: Path) -> None:
    log, data_dir = tmp_path / "log", tmp_path / "data"
    with log.open("w") as out, running(*serve(data_dir), "--log-level=debug", out=out):
        wait_until(lambda: "serves clients" in log.read_text())
        build_opener(HTTPCookieProcessor()).open(owner_token.read(data_dir / owner_token.LINK_FILE)).close()
    assert token_of(data_dir) not in log.read_text()
    assert f"`zkstore link --data-dir {data_dir}`" in log.read_text()


def test_a_server_inside_another_program_logs_no_token(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG), Server(tmp_path, admin_port=0):
        assert "zkstore link" in caplog.text
        assert token_of(tmp_path) not in caplog.text


def test_the_web_ui_for_files_keeps_its_link_out_of_a_log(tmp_path: Path) -> None:
    log, data_dir = tmp_path / "log", tmp_path / "data"
    with Server(data_dir):
        pass
    with log.open("w") as out, running("inspect", str(data_dir), "--web", "--at=0", out=out, TMPDIR=str(tmp_path)):
        wait_until(lambda: "Ctrl-C" in log.read_text())
        [file] = tmp_path.glob("zkstore-link-*")
        link, _, place = file.read_text().strip().partition("#")
        assert place == "/overview?at=0x0"
        assert file.stat().st_mode & 0o077 == 0
        assert str(file) in log.read_text()
        assert link.partition("token=")[2] not in log.read_text()
        browser = build_opener(HTTPCookieProcessor())
        browser.open(link).close()
        browser.open(f"{link.partition('?')[0]}api/znode?path=/").close()


def test_a_browser_gets_the_link_in_a_private_file_and_not_in_its_arguments(tmp_path: Path) -> None:
    data_dir, browser, given = tmp_path / "data", tmp_path / "browser", tmp_path / "given"
    with Server(data_dir):
        pass
    browser.write_text(f'#!/bin/sh\necho "$@" > {given}.new\nmv {given}.new {given}\n')
    browser.chmod(0o700)
    screen, terminal = pty.openpty()
    try:
        with running("inspect", str(data_dir), "--web", out=terminal, BROWSER=str(browser), TMPDIR=str(tmp_path)):
            wait_until(given.exists)
            [page] = tmp_path.glob("zkstore-open-*.html")
            assert given.read_text() == f"{page.as_uri()}\n"
            assert page.stat().st_mode & 0o077 == 0
            link = os.read(screen, 1 << 16).split()[0].decode()
            assert f'url={link}"' in page.read_text()
            build_opener(HTTPCookieProcessor()).open(link).close()
    finally:
        os.close(screen)
        os.close(terminal)
