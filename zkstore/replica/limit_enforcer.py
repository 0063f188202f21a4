"""Keeps a server in step with the limits in its tree (`model.client_limits`).

It hands rates and refusals to the `limiter`, closes the connections of refused addresses, and ends sessions on request.
It also deletes the znodes of limits that no longer apply. If an operator has asked to end a session, the deletion of
that request's znode confirms that the session has ended.
"""

from zkstore.model import client_limits
from zkstore.model.client_limits import LIMITS, Action, ClientLimit, Kind
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.integers import parse_long
from zkstore.model.paths import text_of
from zkstore.model.record import acl_of, czxid_of, data_of
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import DeleteRequest
from zkstore.replica import server_writes
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.replica import Replica
from zkstore.replica.settings import OWN_WRITE_RETRY_MS
from zkstore.replica.waiting import NEVER_MS


class LimitEnforcer:
    """Enforces the limits on one replica. Call `tick` periodically, and `release` at `limiter.next_due_ms`."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        # The records, as last read, of the znode `LIMITS` and of its children that have the super user's ACL.
        # A record includes the Stat, so a new or deleted limit shows as a change of the parent's record.
        self._records: dict[bytes, bytes | None] = {}
        self._stored: list[ClientLimit] = []
        self._emptied: list[bytes] = []  # the znodes that hold no limit, which the leader deletes
        self._in_force: list[ClientLimit] = []
        self._ignored: set[bytes] = set()
        self._seen_alive: set[bytes] = set()  # the limits whose session this server has seen
        self._retry_ms: dict[bytes, int] = {}
        # A server that was away or reset learns old limits along with the tree. They must not wait for the next tick.
        replica.before_serving = self._follow_tree

    @property
    def next_due_ms(self) -> int:
        """When the next limit expires."""
        time_ms = min((limit.until_ms for limit in self._stored if limit.until_ms is not None), default=NEVER_MS)
        return self._replica.now_ms + time_ms - self._replica.time_ms

    def tick(self) -> None:
        """Act on what has changed in the tree, and on the time that has passed."""
        replica = self._replica
        self._follow_tree()
        if not replica.role.is_serving:
            return

        leads = isinstance(replica.role, LeaderRole)
        for limit in self._stored:
            has_session_ended = limit.target.kind is Kind.SESSION and self._check_session(limit)
            if has_session_ended or (leads and limit.has_expired(replica.time_ms)):
                self._delete(limit.path)
        if leads:
            for path in self._emptied:
                self._delete(path)

    def release(self) -> None:
        """Release the delayed connections whose time has come."""
        for connection in self._replica.limiter.release(self._replica.now_ms):
            self._replica.gate.release(connection)

    def _follow_tree(self) -> None:
        """Put the rates and refusals in force that the tree has now."""
        replica = self._replica
        records = replica.tree.records
        if not self._records or any(records.get(path) != record for path, record in self._records.items()):
            self._read()

        time_ms = replica.time_ms
        in_force = [each for each in self._stored if each.action is not Action.END and not each.has_expired(time_ms)]
        if in_force != self._in_force:
            self._enforce(in_force)

    def _read(self) -> None:
        tree = self._replica.tree
        self._records = {LIMITS: tree.records.get(LIMITS)}
        self._stored = []
        self._emptied = []
        ignored = {}
        for path in sorted(client_limits.stored_paths(tree), key=lambda path: czxid_of(tree.records[path])):
            record = tree.records[path]
            if acl_of(record) == SUPER_ACL:
                self._records[path] = record
                if not data_of(record):  # A restore or an import has emptied it.
                    self._emptied.append(path)
                    continue
            try:
                self._stored.append(client_limits.decode(path, record))
            except ValueError as error:
                ignored[path] = error

        for path in sorted(ignored.keys() - self._ignored):
            self._replica.notice(f"the limit {text_of(path)} is ignored: {ignored[path]}")
        self._ignored = set(ignored)
        self._seen_alive &= self._records.keys()
        self._retry_ms = {path: retry_ms for path, retry_ms in self._retry_ms.items() if path in self._records}

        if client_limits.is_protected(tree) and not tree.children.get(LIMITS):
            # Only the super user can read `LIMITS`, which would trouble programs that copy the whole tree. So that
            # znode is deleted once it has no children. This happens after a delay, because a command may be about to
            # create a limit below it.
            self._emptied.append(LIMITS)
            self._retry_ms[LIMITS] = self._replica.now_ms + OWN_WRITE_RETRY_MS

    def _enforce(self, limits: list[ClientLimit]) -> None:
        replica = self._replica
        before = set(self._in_force)
        now = set(limits)
        added = [limit for limit in limits if limit not in before]
        for limit in self._in_force:
            if limit not in now:
                replica.notice(f"no longer in force: {limit}")
        for limit in added:
            replica.notice(f"in force, at the request of {limit.who}: {limit}")

        self._in_force = limits
        replica.limiter.update(limits)
        if any(limit.action is Action.REFUSE for limit in added):
            for connection in list(replica.connections):
                if refusal := replica.limiter.refusal_of(connection):
                    connection.abort(refusal)

    def _check_session(self, limit: ClientLimit) -> bool:
        """End the session if the limit asks for that. Return whether this server has ended it, or has seen it end."""
        replica = self._replica
        session_id = parse_long(limit.target.text)
        role = replica.role
        is_local = session_id in replica.local_sessions
        if limit.action is not Action.END:
            if is_local or session_id in replica.by_session or session_id in replica.tree.sessions:
                self._seen_alive.add(limit.path)
                return False
        elif is_local or (isinstance(role, LeaderRole) and role.has_session(session_id)):
            self._seen_alive.add(limit.path)
            replica.notice(f"{limit.target} is ended, at the request of {limit.who}")
            if is_local:
                replica.local_sessions.remove(session_id)
                if session_id in replica.by_session:
                    replica.by_session[session_id].end("an operator has ended its session")
            elif isinstance(role, LeaderRole):
                role.sessions.closer.close(session_id)  # as if it had expired
        return limit.path in self._seen_alive

    def _delete(self, path: bytes) -> None:
        if self._replica.now_ms >= self._retry_ms.get(path, 0):
            self._retry_ms[path] = self._replica.now_ms + OWN_WRITE_RETRY_MS
            server_writes.write(self._replica, Opcode.DELETE, DeleteRequest(path, version=-1).encode())
