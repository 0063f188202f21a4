"""What the tests of `zkstore push` do again and again."""

import re

from kazoo.security import make_digest_acl

from zkstore.client.transaction import Transaction

OPS = make_digest_acl("ops", "pw", all=True)
AS_OPS = ("--auth", "digest:ops:pw")
WAIT = ("--apply", "--report", "/followers", "--wait")
BRIEFLY = ("--timeout", "1s")


def write(folder, files):
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)


def offered(said, flag="--overwrite"):
    return re.search(rf"({flag}) (0x\w+)", said).groups()


def before_commit(monkeypatch, action, times=1):
    """Replace the first commits by `await action(commit)`."""
    commit, calls = Transaction.commit, iter(range(times))

    async def replaced(self):
        return await (commit(self) if next(calls, None) is None else action(lambda: commit(self)))

    monkeypatch.setattr(Transaction, "commit", replaced)
