"""Git, a program and an operator write one tree in a seeded order, while two real followers copy it."""

import itertools
import random
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cli.push.steps import offered, write
from tests.trials import trials
from tests.waiting import wait_until
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.deploy.formats import listing
from zkstore.testing.servers import Server

TOP = "/shop"
NAMES = ["a", "b", "c", "d/a", "d/e"]
STEPS = 120


class Story:
    """Every value is written once, and begins with the name of its writer.

    Attributes:
        adopted: the files and values that git had when a push passed and left them equal.
        deleted: the pushed files that somebody else has deleted.
        undone: the values of git that an undo has taken back since the last push that passed.
    """

    def __init__(self, seed, server, client, home, capsys):
        self.draw, self.server, self.client, self.home, self.capsys = random.Random(seed), server, client, home, capsys
        self.numbers = itertools.count()
        self.git = {name: self.value_of("git") for name in NAMES}
        self.adopted, self.deleted, self.undone = set(), set(), set()
        self.deleted_in_backup = None
        self.counts = Counter()
        self.log = []

    def value_of(self, writer):
        return f"{writer} {next(self.numbers)}".encode()

    def stored(self):
        return {name: self.client.get(f"{TOP}/{name}")[0] for name in NAMES if self.client.exists(f"{TOP}/{name}")}

    def is_listed(self, name):
        parent, _, last = f"{TOP}/{name}".rpartition("/")
        return last in listing.decode(parent, self.client.get(parent)[0])

    def run(self, *words):
        code = main([str(word) for word in words])
        said = "".join(self.capsys.readouterr())
        self.log.append(f"{words}: {said}")
        return code, said

    def step(self):
        name = self.draw.choice(NAMES)
        acts = [self.edit, self.drop, self.adopt, self.put, self.delete, self.move, self.undo, self.restore]
        (act,) = self.draw.choices([*acts, self.deploy], [3, 1, 1, 2, 1, 1, 1, 1, 6])
        self.log.append(f"{act.__name__} {name}")
        act(name)
        self.deleted -= self.stored().keys()

    def edit(self, name):
        self.git[name] = self.value_of("git")

    def drop(self, name):
        self.git.pop(name, None)

    def adopt(self, name):
        self.git |= {each: data for each, data in self.stored().items() if each == name}

    def put(self, name):
        assert self.run("put", f"{TOP}/{name}", self.value_of("other").decode())[0] == 0

    def delete(self, name):
        if name in self.stored():
            self.client.delete(f"{TOP}/{name}")
            if self.is_listed(name):
                self.deleted.add(name)

    def move(self, name):
        """Delete a file and create one, which may be the same."""
        self.delete(name)
        self.put(self.draw.choice([each for each in NAMES if each not in self.stored()]))

    def undo(self, _):
        before = self.stored()
        stat = self.client.exists(f"{TOP}/{self.draw.choice(list(before))}" if before else TOP)
        if stat.mzxid > self.client.exists(TOP).czxid:  # The top stays.
            to = ("--to", self.server.address, "--apply")
            self.counts["undos"] += self.run("undo", self.home / "data", "--txn", hex(stat.mzxid), *to)[0] == 0
            self.undone |= {each for each in before.items() - self.stored().items() if each[1].startswith(b"git")}
            self.deleted = set(filter(self.is_listed, self.deleted))

    def restore(self, _):
        backup = self.home / "saved.zkb"
        if self.deleted_in_backup is None or self.draw.random() < 0.3:
            assert self.run("backup", self.home / "data", backup, "--force")[0] == 0
            self.deleted_in_backup = set(self.deleted)
            return
        if self.draw.random() < 0.5:
            assert self.run("shell", "deleteall", TOP)[0] == 0
        assert self.run("restore", backup, "--subtree", TOP, "--to", self.server.address, "--overwrite")[0] == 0
        self.counts["restores"] += 1
        self.deleted, self.undone = set(self.deleted_in_backup), set()

    def deploy(self, name):
        flags = self.draw.choice([[], ["--merge", "[ab]"], ["--merge", "[ab]"], ["--merge", "*"]])
        excluded = name if self.draw.random() < 0.2 else None
        if (said := self.push(flags, excluded)) and self.draw.random() < 0.5:
            if flags and "--keep" in said and self.draw.random() < 0.5:
                self.push([*flags, *offered(said, "--keep")], excluded)
            else:
                assert not self.push([*flags, *offered(said)], excluded)

    def push(self, flags, excluded=None):
        """Check one push. Return its output if it is refused."""
        folder = self.home / "config"
        shutil.rmtree(folder, ignore_errors=True)
        write(folder, self.git | {"d/always": b""})
        before = self.stored()
        exclusion = ["--exclude", f"/{excluded}"] if excluded else []
        code, said = self.run("push", folder, TOP, "--apply", "--delete", *flags, *exclusion)
        after = self.stored()
        self.counts["refused" if code else "passed"] += 1
        if code:
            assert (after, said.splitlines()[-1]) == (before, "zkstore push: refused"), self.log
            return said

        for name in NAMES:
            old, new = before.get(name), after.get(name)
            if name == excluded:
                assert new == old, self.log
            elif new != self.git.get(name):
                assert (new, f"{TOP}/{name}" in said) == (old, True), self.log
            elif new != old and "--overwrite" not in flags:
                assert old is None or old.startswith(b"git") or (name, old) in self.adopted, self.log
                assert name not in self.deleted, self.log
                assert (name, new) not in self.undone, self.log
        self.adopted |= self.git.items() & after.items()
        self.deleted &= {*self.git, excluded}
        self.undone.clear()
        return ""


def files_in(link: Path):
    try:
        version = link.resolve()
        return {name: (version / name).read_bytes() for name in NAMES if (version / name).exists()}
    except FileNotFoundError:  # The follower has deleted this version meanwhile.
        return None


@pytest.mark.parametrize("seed", range(trials(8)))
def test_no_write_of_another_is_lost_without_overwrite_and_followers_end_equal(seed, tmp_path, capsys, monkeypatch):
    with ExitStack() as stack:
        server = stack.enter_context(Server(tmp_path / "data", history_enabled="true"))
        monkeypatch.setenv("ZKSTORE_SERVER", server.address)
        story = Story(seed, server, stack.enter_context(connect_blocking(server.address)), tmp_path, capsys)
        assert not story.push([])
        (tmp_path / "mount").mkdir()
        for name in ("live", "mount"):
            command = [sys.executable, "-m", "zkstore", "follow", TOP, tmp_path / name, "--pause", "0"]
            stack.callback(stack.enter_context(subprocess.Popen(command)).terminate)
        for _ in range(STEPS):
            story.step()
        stored = story.stored()
        wait_until(lambda: files_in(tmp_path / "live") == files_in(tmp_path / "mount") == stored, lambda: story.log)
        assert min(story.counts["passed"], story.counts["refused"]) > 1
        assert story.counts["undos"] + story.counts["restores"] > 0
