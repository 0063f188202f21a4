"""Runs real proxies and tunnels in front of a local port, with their defaults or with the manual's configuration."""

import getpass
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore import manual
from zkstore.testing.ports import free_ports

NAME: Final = "zk.example.org"

_ENDS_WITH_US: Final = ("setpriv", "--pdeathsig", "KILL", "--")

Commands = Iterator[tuple[Sequence[str], int]]
"""The programs to start in order, each with the port that it listens on."""

Proxy = Callable[[Path, int, int], Commands]
"""Takes a folder, its own port and the server's port."""

_RELAY: Final = """
import asyncio, sys
async def pump(reader, writer):
    while piece := await reader.read(65536):
        writer.write(piece)
    writer.close()
async def serve(reader, writer):
    back, forth = await asyncio.open_connection("127.0.0.1", int(sys.argv[2]))
    await asyncio.gather(pump(reader, forth), pump(back, writer), return_exceptions=True)
async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1]))).serve_forever()
asyncio.run(main())
"""


def _program(name: str) -> str:
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        pytest.skip(f"there is no {name} here")
    return found


def _shown(language: str) -> str:
    """Return a code block from the manual page."""
    (block,) = re.findall(rf"^```{language}\n(.*?)^```$", manual.source("proxy"), re.MULTILINE | re.DOTALL)
    return str(block)


def _written(home: Path, text: str, front: int, back: int) -> str:
    """Write a configuration file, with the manual's ports replaced by the test's."""
    places = {"127.0.0.1:8080": f"127.0.0.1:{back}", "listen 80": f"listen 127.0.0.1:{front}"}
    places |= {"bind :80": f"bind 127.0.0.1:{front}", f"{NAME} {{": f"http://:{front} {{\nbind 127.0.0.1"}
    path = home / "config"
    path.write_text(re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], text))
    return str(path)


def _nginx(server: str, home: Path, front: int, back: int) -> Commands:
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    folders = "".join(f"{kind}_temp_path {home / kind};" for kind in kinds)
    # One process, so it runs as the server's own user.
    text = f"daemon off; master_process off; pid {home}/pid; events {{}} http {{ access_log off; {folders} {server} }}"
    yield [_program("nginx"), "-e", "stderr", "-c", _written(home, text, front, back)], front


def _haproxy(text: str, home: Path, front: int, back: int) -> Commands:
    yield [_program("haproxy"), "-db", "-f", _written(home, text, front, back)], front


def _caddy(site: str, home: Path, front: int, back: int) -> Commands:
    config = _written(home, f"{{\nadmin off\n}}\n{site}", front, back)
    yield [_program("caddy"), "run", "--adapter", "caddyfile", "--config", config], front


def _ssh(home: Path, front: int, back: int) -> Commands:
    sshd, (port,) = _program("sshd"), free_ports(1)
    if os.geteuid() == 0 and not Path("/run/sshd").is_dir():
        pytest.skip("sshd needs the folder /run/sshd when root starts it")
    for key in ("host", "user"):
        subprocess.run([_program("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", home / key], check=True)
    (home / "known").write_text(f"[127.0.0.1]:{port} {(home / 'host.pub').read_text()}")
    serving = (f"ListenAddress=127.0.0.1:{port}", f"AuthorizedKeysFile={home}/user.pub", "StrictModes=no")
    serving += ("PidFile=none", "AuthenticationMethods=publickey")
    yield [sshd, "-De", "-f", os.devnull, "-h", f"{home}/host", *(f"-o{each}" for each in serving)], port
    calling = (f"UserKnownHostsFile={home}/known", "BatchMode=yes", "IdentitiesOnly=yes", f"IdentityFile={home}/user")
    tunnel = ["-L", f"127.0.0.1:{front}:127.0.0.1:{back}", "-p", str(port), f"{getpass.getuser()}@127.0.0.1"]
    yield [_program("ssh"), "-N", "-F", os.devnull, *(f"-o{each}" for each in calling), *tunnel], front


def _sidecar(_: Path, front: int, back: int) -> Commands:
    """A relay that runs with the server's own user id and interpreter."""
    yield [sys.executable, "-c", _RELAY, str(front), str(back)], front


_BARE_HAPROXY: Final = "listen zkstore\n mode {}\n bind :80\n server one 127.0.0.1:8080\n"

PROXIES: Final[dict[str, Proxy]] = {
    "nginx": partial(_nginx, "server { listen 80; location / { proxy_pass http://127.0.0.1:8080; } }"),
    "haproxy": partial(_haproxy, _BARE_HAPROXY.format("http")),
    "haproxy-tcp": partial(_haproxy, _BARE_HAPROXY.format("tcp")),
    "ssh": _ssh,
    "sidecar": _sidecar,
    "nginx-of-the-manual": partial(_nginx, _shown("nginx")),
    "haproxy-of-the-manual": partial(_haproxy, _shown("haproxy")),
    "caddy-of-the-manual": partial(_caddy, _shown("caddyfile")),  # which are its defaults
}
TUNNELS: Final = ("haproxy-tcp", "ssh", "sidecar")
"""The proxies that forward raw bytes, and so also work for the client port."""


def nginx_with(directives: str, certificate: Path | None = None) -> Proxy:
    """Return the manual's nginx with more directives. With the file of a certificate and its key, it speaks TLS."""
    tls = f" ssl; ssl_certificate {certificate}; ssl_certificate_key {certificate}" if certificate else ""
    return partial(_nginx, _shown("nginx").replace("listen 80;", f"listen 80{tls}; {directives}"))


@contextmanager
def running(proxy: str | Proxy, home: Path, back: int) -> Iterator[int]:
    """Run a proxy that forwards to the port `back`, and yield its own port. A string names one of `PROXIES`."""
    commands = PROXIES[proxy] if isinstance(proxy, str) else proxy
    home.mkdir()
    (front,) = free_ports(1)
    environ = {"PATH": os.environ["PATH"], "HOME": str(home)}
    with ExitStack() as stack:
        log = stack.enter_context((home / "log").open("wb"))
        for command, port in commands(home, front, back):
            process = subprocess.Popen(
                [*_ENDS_WITH_US, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environ
            )
            stack.callback(process.wait, DEADLINE_S)
            stack.callback(process.kill)
            wait_until(partial(_is_settled, process, port))
            assert process.poll() is None, (home / "log").read_text()
        yield front


def _is_settled(process: subprocess.Popen[bytes], port: int) -> bool:
    with socket.socket() as probe:
        return process.poll() is not None or probe.connect_ex(("127.0.0.1", port)) == 0
