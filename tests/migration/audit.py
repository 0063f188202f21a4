"""Checks the laws of `tools.harness.in_use` on one history, which it reads from the log of whichever side leads."""

from collections.abc import Sequence

from tests.migration.servers import connect_string, field_of, mode_of, read_tree
from tests.provisioning.machines import Machine
from tests.waiting import wait_until
from tools.harness.in_use import laws
from tools.harness.in_use.bystanders import QUEUE, Bystanders
from tools.harness.in_use.replay import SYSTEM, Replay
from tools.harness.in_use.task import Asked, Outcome, Task
from tools.harness.in_use.users import ALICE, BOB, session_of
from zkstore.model.text_paths import is_within
from zkstore.model.zxid import counter_of
from zkstore.offline.any_source import open_any


class Audit:
    """`data_dirs` has each server's dataDir. A dataLogDir has the same name with `-log`."""

    def __init__(self, data_dirs: dict[Machine, str], bystanders: Bystanders, *, has_log_dir: bool) -> None:
        self._data_dirs = data_dirs
        self._has_log_dir = has_log_dir
        self._bystanders = bystanders
        self.replay = Replay()
        self.catch_up()
        self.ask(Asked())

    def ask(self, asked: Asked) -> None:
        """Say what the next commands may change."""
        self._task = Task(asked, self.replay, self._bystanders)

    def leaders(self) -> list[Machine]:
        return [each for each in self._data_dirs if mode_of(each) == "leader"]

    def leader(self) -> Machine:
        leaders = wait_until(self.leaders, "nobody leads")
        assert len(leaders) == 1, f"two ensembles serve, led by {[each.name for each in leaders]}"
        return leaders[0]

    def catch_up(self) -> Replay:
        """Replay the leader's log up to its last commit."""
        leader = self.leader()
        with session_of(ALICE, connect_string([leader])) as client:
            client.sync("/")
            committed_zxid = int(field_of(leader, "srvr", "Zxid"), 16)
        data_dir = leader.root / self._data_dirs[leader].lstrip("/")
        log_dir = data_dir.with_name(f"{data_dir.name}-log") if self._has_log_dir else None

        def has_read_all() -> bool:
            with open_any(data_dir, log_dir) as opened:
                self.replay.extend(opened.source.txns(self.replay.zxid))
            return self.replay.zxid >= committed_zxid or not counter_of(committed_zxid)  # No txn has the counter 0.

        wait_until(has_read_all, f"the log of {leader.name} lacks {committed_zxid:#x}")
        return self.replay

    def check_laws(self, outcome: Outcome) -> None:
        self.catch_up()
        violations = [*laws.after_command(self._task, outcome), *laws.after_task(self._task, outcome)]
        assert not violations, f"after {outcome.command}: {violations}"
        jobs = [write.path for write in self._bystanders.acknowledged if is_within(write.path, QUEUE)]
        assert jobs == sorted(set(jobs)), "a sequence number was given twice, or out of order"

    def check_trees(self, servers: Sequence[Machine]) -> None:
        """Check that each server has the result of the whole history. No program may write meanwhile."""
        expected = {
            path: znode for path, znode in self.catch_up().tree.items() if path != "/" and not is_within(path, SYSTEM)
        }
        for server in servers:
            with session_of(ALICE, connect_string([server])) as client:
                client.add_auth("digest", BOB.credential)
                found = read_tree(client)
            differing = sorted({path for path, _ in found.items() ^ expected.items()})
            assert not differing, f"{server.name} differs from the history in {differing}"
