"""An ensemble in use: two tenants, their programs, an operator's rules, and six hours of history.

/shop           closed to all but alice and her clerk; settings, a password, a queue and locks
/shop/catalog   everybody may read it
/staging        open, with other values for the shop's settings
/blog           open, with a lock, a quota on /blog/uploads and a rate limit on /blog/feed
/blog/drafts    closed to all but bob
"""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

from kazoo.exceptions import NoNodeError, QuotaExceededError

from tests.in_use import calling
from tests.in_use.servers import OneServer, ThreeServers
from tests.waiting import DEADLINE_MS, wait_until
from tools.harness import raw_client
from tools.harness.in_use import laws
from tools.harness.in_use.bystanders import CONFIG, PASSWORD, QUEUE, STATUS, Bystanders
from tools.harness.in_use.laws import Law, Violation
from tools.harness.in_use.replay import Replay, Znode
from tools.harness.in_use.stepping import Interruption, Stepper
from tools.harness.in_use.task import Asked, Outcome, Task
from tools.harness.in_use.users import ANYONE, BOB, SHOP_ACL, SUPER, User, for_kazoo, patiently, session_of
from zkstore.client.transaction import in_batches
from zkstore.model.acl import EXPLICIT_OPEN_ACL, OPEN_ACL, READ
from zkstore.offline.inspection.source import open_source
from zkstore.restoring.counters import NEAR_MAX

LEAKED: Final = b"the password that leaked"
REFUSED_ADDRESS: Final = "127.0.0.9"
LIMITED: Final = "/blog/feed"
WITH_QUOTA: Final = "/blog/uploads"
HOUR_MS: Final = 3_600_000

_REFUSAL_MS: Final = 24 * HOUR_MS
_QUOTA_BYTES: Final = 1000
_SHOWN_VIOLATIONS_MAX: Final = 8
_SHOWN_CHARACTERS_MAX: Final = 1500


class Layout(NamedTuple):
    """What differs between ensembles.

    Attributes:
        settings, setting_bytes: the number and size of the shop's settings. Over 1 MB in all takes several txns.
        has_foreign_child: one of the settings is bob's, and closed to the shop's users.
        has_far_counters: the queue, the blog and its lock have used more numbers than one transaction can skip.
    """

    settings: int = 6
    setting_bytes: int = 0
    inherits_acls: bool = False
    has_foreign_child: bool = False
    has_far_counters: bool = False


class EnsembleInUse:
    """Runs commands, and checks the laws after each. Call `ask` to say what the next ones are for.

    Attributes:
        admin: super's session, for the test's own writes.
        before_write: is called before each write of a command.
        leaked_zxid: a moment at which the password had the value that is now forgotten.
        rotated_zxid: a later moment, at which all was well.
    """

    def __init__(
        self, kind: type[OneServer | ThreeServers], folder: Path, layout: Layout, resources: ExitStack
    ) -> None:
        settings = {
            "super_digest": SUPER.digest,
            "session_timeout_ms_max": str(DEADLINE_MS),
            "enforce_quota": "true",
            "history_enabled": "true",
            "inherit_acl": str(layout.inherits_acls).lower(),
        }
        self.folder, self.layout = folder, layout
        after_servers = resources.enter_context(ExitStack())  # Their inner sessions use the stepper to the end.
        self.servers = kind(folder, settings, -6 * HOUR_MS, resources)
        self.member = self.servers.members[0]
        self.address = ",".join(member.address for member in self.servers.members)
        self.before_write: Callable[[], Interruption | None] = lambda: None
        self.stepper = Stepper(("127.0.0.1", self.member.client_port), self._on_write)
        after_servers.callback(self.stepper.close)
        if isinstance(self.servers, OneServer):
            self.servers.step_inner_sessions(self.stepper)
        self.replay = Replay()
        self.ran: set[str] = set()
        self.transcript: list[str] = []
        self._terminal = calling.Terminal(self.stepper.address)
        self.admin = resources.enter_context(session_of(SUPER, self.member.address))
        self.create(self._first_tree())
        if layout.has_far_counters:
            self._use_numbers(QUEUE, "/blog", "/blog/locks")
        self.bystanders = Bystanders(self.address, OPEN_ACL if layout.inherits_acls else SHOP_ACL, resources)
        self._make_history()
        self.ask(Asked())

    # --- setting up -------------------------------------------------------------------------------

    def settings(self, top: str, release: str) -> dict[str, bytes]:
        """Return the paths and values of the shop's settings."""
        return {
            f"{top}/setting-{number}": f"{release} {number}".encode().ljust(self.layout.setting_bytes)
            for number in range(self.layout.settings)
        }

    def create(self, znodes: Mapping[str, Znode]) -> None:
        for paths in in_batches(znodes, lambda path: len(znodes[path].data) + 300, 1000):
            transaction = self.admin.transaction()
            for path in paths:
                znode = znodes[path]
                transaction.create(
                    path, znode.data, for_kazoo(EXPLICIT_OPEN_ACL if znode.acl == OPEN_ACL else znode.acl)
                )
            assert transaction.commit() == paths

    def _use_numbers(self, *parents: str) -> None:
        for parent in parents:
            transaction = self.admin.transaction()
            for _ in range(NEAR_MAX + 100):
                transaction.create(f"{parent}/used")
                transaction.delete(f"{parent}/used")
            assert transaction.commit()[-1] is True

    def _first_tree(self) -> dict[str, Znode]:
        shop = {"/shop": b"the shop", CONFIG: b"the settings", PASSWORD: LEAKED, STATUS: b"starting", QUEUE: b""}
        shop |= {"/shop/locks": b"", **self.settings(CONFIG, "stable")}
        public = {"/blog": b"the blog", "/blog/locks": b"", LIMITED: b"news", WITH_QUOTA: b""}
        public |= {"/staging": b"trials", "/staging/new": b"on", **self.settings("/staging", "trial")}
        bobs = ["/blog/drafts", "/blog/drafts/first"]
        if self.layout.has_foreign_child:
            bobs += [f"{CONFIG}/partner", f"{CONFIG}/partner/key"]
        return {
            **{path: Znode(data, SHOP_ACL) for path, data in shop.items()},
            **{path: Znode(data) for path, data in public.items()},
            **{path: Znode(b"private", (BOB.entry(),)) for path in bobs},
            "/shop/catalog": Znode(b"for sale", (*SHOP_ACL, ANYONE.entry(READ))),
            "/shop/catalog/prices": Znode(b"wholesale", SHOP_ACL),
        }

    def _make_history(self) -> None:
        self.bystanders.act(*["produce"] * 8, "watch")
        self.leaked_zxid = self.work_for(2 * HOUR_MS)
        self.admin.set(PASSWORD, b"the new password")
        for line in (
            f"forget {PASSWORD} --server {self.address}",
            f"shell setquota -B {_QUOTA_BYTES} {WITH_QUOTA}",
        ):
            outcome = self._terminal.run(SUPER, line.split())
            assert outcome.is_success, outcome.text
        for command, fields in (
            ("limit", {"target": LIMITED, "rate": 1000}),
            ("refuse", {"target": REFUSED_ADDRESS, "duration_s": _REFUSAL_MS // 1000}),
        ):
            outcome = calling.request(self.member.http_port, SUPER, "POST", f"/commands/{command}", fields)
            assert outcome.is_success, outcome.text
        self.rotated_zxid = self.work_for(2 * HOUR_MS)
        self.work_for(2 * HOUR_MS)

    def work_for(self, duration_ms: int) -> int:
        """Let time pass, give each program a turn, and return the last zxid."""
        self.servers.pass_time(duration_ms)
        self.bystanders.act(*self.bystanders.turns)
        return self.catch_up()

    def catch_up(self) -> int:
        """Replay the log up to the last commit, and return its zxid."""

        def read_log() -> int:
            with open_source(self.member.data_dir) as source:
                self.replay.extend(source.txns(self.replay.zxid))
                self._log_has_leaked_value = any(LEAKED in segment.data for segment in source.segments())
            return self.replay.zxid

        patiently(self.admin.sync, "/")
        committed_zxid = self.admin.last_zxid
        is_start_of_epoch = committed_zxid % 2**32 == 0  # No txn has that zxid.
        if committed_zxid > self.replay.zxid:
            wait_until(lambda: read_log() >= committed_zxid or is_start_of_epoch)
        return self.replay.zxid

    # --- commands ---------------------------------------------------------------------------------

    def ask(self, asked: Asked) -> None:
        """Begin a task."""
        self.catch_up()
        self.task = Task(asked, self.replay, self.bystanders, inherits_acls=self.layout.inherits_acls)

    def run(self, *arguments: str, typed: str = "") -> Outcome:
        self.ran.add(calling.command_name(arguments))
        outcome = self._terminal.run(self.task.asked.user, arguments, typed)
        self.stepper.drain()
        return self.check(outcome)

    def request(self, method: str, target: str, body: bytes | dict | None = None, user: User | None = None) -> Outcome:
        self.ran.add(calling.route_name(method, target))
        return self.check(calling.request(self.member.http_port, user or self.task.asked.user, method, target, body))

    def preview(self, *arguments: str) -> Outcome:
        """Run a command that must not write. The user reads its output."""
        return self._read(self.catch_up(), self.run(*arguments))

    def preview_request(self, method: str, target: str, body: bytes | dict | None = None) -> Outcome:
        return self._read(self.catch_up(), self.request(method, target, body))

    def _read(self, before_zxid: int, preview: Outcome) -> Outcome:
        written = self.task.own_changes(before_zxid)
        self.require_none([Violation(Law.TRUTH, f"a preview has written {change.path}") for change in written])
        self.task.shown += f"\n{preview.text}"
        return preview

    def _on_write(self) -> Interruption | None:
        self._terminal.note_write()
        return self.before_write()

    # --- checks -----------------------------------------------------------------------------------

    def check(self, outcome: Outcome) -> Outcome:
        """Check the laws after a command."""
        verdict = "succeeded" if outcome.is_success else "failed"
        self.transcript += [f"$ {outcome.command}  # {verdict}", outcome.text[-_SHOWN_CHARACTERS_MAX:]]
        self.bystanders.act("watch")
        violations = list(self._lifted_rules())
        self.catch_up()
        violations += laws.after_command(self.task, outcome)
        if self._log_has_leaked_value or LEAKED.decode() in outcome.text:
            violations.append(Violation(Law.VALUES, "the forgotten value is back"))
        self.require_none(violations)
        return outcome

    def conclude(self, outcome: Outcome) -> None:
        """Check the last outcome of a task, and what the programs meet afterwards."""
        self.require_none(laws.after_task(self.task, outcome))
        self.bystanders.act("produce", "consume", "report")
        self.check(Outcome("the programs go on", is_success=True))

    def require_none(self, violations: list[Violation]) -> None:
        if violations:
            raise BrokenLawError(violations, self.transcript)

    def _lifted_rules(self) -> Iterator[Violation]:
        """Try whether the operator's refusal, limit and quota still hold."""
        for member in self.servers.members:
            with raw_client.RawClient(member.client_port, source=REFUSED_ADDRESS) as client, suppress(ConnectionError):
                client.send(raw_client.connect_request())
                if client.receive_frame() is not None:
                    yield Violation(Law.ACCESS, "the refused address gets a session")
            in_force = json.loads(calling.request(member.http_port, SUPER, "GET", "/commands/limits").body)["limits"]
            if not any(limit["target"] == LIMITED for limit in in_force):
                yield Violation(Law.ACCESS, "the rate limit is gone")
            refusals = [each for each in in_force if (each["action"], each["target"]) == ("refuse", REFUSED_ADDRESS)]
            if any(each["until_ms"] - each["since_ms"] < _REFUSAL_MS for each in refusals):
                yield Violation(Law.ACCESS, "the refusal ends sooner")
        if f"the quota of {WITH_QUOTA}" not in self.task.shown and not self._has_quota():
            yield Violation(Law.ACCESS, "the quota is gone")

    def _has_quota(self) -> bool:
        try:
            patiently(self.admin.set, WITH_QUOTA, bytes(2 * _QUOTA_BYTES))
        except QuotaExceededError:
            return True
        except NoNodeError:
            return self.admin.exists(f"/zookeeper/quota{WITH_QUOTA}/zookeeper_limits") is not None
        return False


class BrokenLawError(AssertionError):
    def __init__(self, violations: list[Violation], transcript: list[str]) -> None:
        self.violations = violations
        lines = [f"{each.law}: {each.text}" for each in dict.fromkeys(violations)]
        super().__init__("\n".join([*lines[:_SHOWN_VIOLATIONS_MAX], f"({len(lines)} in all)", *transcript]))
