"""Records what a team's grants, pushes and follower store with 0.13.0. The grants have the syntax of that release.

    python -m tests.released.make_team_samples ZKSTORE

ZKSTORE is the absolute path of that release's command. data/samples/README.md describes the result.
"""

import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Final

from tests.cli.push.steps import write
from tests.waiting import wait_until
from tools.harness import old_releases
from zkstore.client import connect_blocking
from zkstore.model.acl import digest_id
from zkstore.testing.ports import free_ports

TREE: Final = old_releases.SAMPLES / "9c6063c6" / "team.jsonl"
FOLLOWER: Final = TREE.with_name("follower.tar.gz")
FILES: Final = frozendict(
    {"site.conf": b"good 2\n", "flags.json": b"{}\n", "über uns.txt": b"hallo\n", "conf.d/gzip.conf": b"gzip on;\n"}
)
HEALTH: Final = "grep -q good live/site.conf"


def credential(user: str) -> str:
    return f"{user}:sample"


def who(user: str) -> str:
    return f"digest:{digest_id(credential(user).encode())}"


@contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command) as process:
        try:
            yield process
        finally:
            process.terminate()


class Team:
    """Runs the release's commands against one server."""

    def __init__(self, zkstore: str, address: str) -> None:
        self._zkstore, self._address = zkstore, address

    def command(self, user: str, name: str, *words: str) -> list[str]:
        return [self._zkstore, name, "--server", self._address, "--auth", f"digest:{credential(user)}", *words]

    def run(self, user: str, *words: str) -> None:
        subprocess.run(self.command(user, *words), check=True)

    def create_roles(self) -> None:
        self.run("super", "access", "role:shop", "--grant", who("lead"), "--manager", "--apply")
        self.run("super", "access", "role:apps", "--grant", "role:shop", "--manager", "--apply")
        self.run("lead", "access", "role:shop", "--grant", who("dev"), "--apply")
        self.run("lead", "access", "role:apps", "--grant", who("web"), "--apply")

    def mark_a_secret(self) -> None:
        """Replace the readers of /shop. In between, only the mark tells the secret from its parent."""
        self.run("super", "put", "/shop", "", "--acl", f"role:shop:cdrwa,{who('former')}:r")
        self.run("lead", "put", "/shop/threads", "4")
        self.run("lead", "put", "/shop/key", "not for programs", "--acl", "role:shop:cdrwa")
        self.run("lead", "access", "/shop", "--revoke", who("former"), "--apply")
        self.run("lead", "access", "/shop", "--grant", "role:apps:r", "--apply")

    def interrupt_a_grant(self) -> None:
        """Kill a grant on /jobs once its mark is there. The many children only keep it busy."""
        self.run("super", "put", "/jobs", "", "--acl", "role:shop:cdrwa")
        paths = [f"/jobs/{number}" for number in range(5000)]
        with connect_blocking(self._address, auth=[("digest", credential("lead").encode())]) as client:
            for path in paths:
                client.create(path)
            with running(self.command("lead", "access", "/jobs", "--grant", "role:apps:r", "--apply")) as grant:
                wait_until(lambda: any(entry.scheme == "ip" for entry in client.get_acl("/jobs")[0]))
                grant.kill()
            for path in paths[1:]:
                client.delete(path)

    def deploy(self) -> None:
        """Push twice. A follower tries the second push, and notes it as good."""
        self.run("super", "put", "/site", "", "--acl", "role:shop:cdrwa,role:apps:r")
        push = "push", "config", "/site/app", "--merge", "flags.json", "--apply"
        write(Path("config"), FILES | {"site.conf": b"good 1\n"})
        self.run("dev", *push, "--label", "v1", "--report", "/site/hosts", "--wait", "0")
        follow = "follow", "/site/app", "live", "--report", "/site/hosts", "--health", HEALTH, "--", "true"
        with running(self.command("web", *follow)):
            good = Path(".live.zkstore/good")
            wait_until(good.exists)
            write(Path("config"), FILES)
            self.run("dev", *push, "--label", "v2", "--report", "/site/hosts", "--wait", "1")
            wait_until(lambda: '"v2"' in good.read_text())


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


def main(zkstore: str) -> None:
    """Write both samples."""
    assert not TREE.exists(), "a release's samples are never regenerated"
    [port] = free_ports(1)
    serve = [zkstore, "serve", "--data-dir", "data", "--client-port", str(port), "--admin-port", "0"]
    serve += ["--super-digest", who("super").removeprefix("digest:"), "--close-root", "true", "--inherit-acl", "true"]
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
        with running(serve):
            team = Team(zkstore, f"127.0.0.1:{port}")
            team.create_roles()
            team.mark_a_secret()
            team.interrupt_a_grant()
            team.deploy()
        # The log would have the follower's reports, which name its machine and its folder.
        subprocess.run([zkstore, "export", "data", str(TREE), "--format", "jsonl"], check=True)
        with tarfile.open(FOLLOWER, "w:gz") as archive:
            for name in ("live", ".live.zkstore"):
                archive.add(name, filter=without_owner)


if __name__ == "__main__":
    main(sys.argv[1])
