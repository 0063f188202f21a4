"""One dial of a server. Attempts on its addresses start at short intervals, and the first to connect wins the race.

Every dial looks the names up again, because servers move. But it waits only briefly for the name servers, and then
tries the last good addresses. If DNS answers during the race, the new addresses are tried too.
The delays are those of RFC 8305.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.consensus.dialling.hosts import HostCache
from zkstore.consensus.wildcard_hosts import is_routable

type Address = tuple[str, int]
"""A host name or IP address, and a port."""

DIAL_TIMEOUT_S: Final = 2.0
"""Long enough for the kernel to retransmit a lost SYN, which it does after one second."""

_LOOKUP_WAIT_S: Final = 0.05
_NEXT_ADDRESS_AFTER_S: Final = 0.25
_DEMOTED_MAX: Final = 64


class Target(NamedTuple):
    """An IP address at which to try `host`. `is_guess` means that DNS did not supply it: see `called_from`."""

    host: str
    ip: str
    port: int
    is_guess: bool = False


class Destination:
    """A server's addresses, and what earlier connections have shown about them."""

    def __init__(self, addresses: Sequence[Address]) -> None:
        self.addresses = tuple(addresses)
        self._caller_ip = ""
        self._preferred: Target | None = None
        self._demoted: list[Target] = []

    def called_from(self, ip: str) -> None:
        """Record the IP address from which the server has connected to us. We dial it while DNS has no answer."""
        self._caller_ip = ip if is_routable(ip) else ""

    def prefer(self, target: Target) -> None:
        """Try a target first from now on, because the server has answered there."""
        self._demoted = [each for each in self._demoted if each != target]
        self._preferred = None if target.is_guess else target

    def demote(self, target: Target) -> None:
        """Try a target last from now on.

        A proxy accepts connections even if the server behind it is dead, so its address could win every race.
        """
        self._demoted = [*(each for each in self._demoted if each != target), target][-_DEMOTED_MAX:]

    def targets(self, hosts: HostCache, *, awaits_lookups: bool) -> list[Target]:
        """Return where to try, the most promising first. `awaits_lookups` omits the hosts that are being looked up."""
        found = []
        for host, port in self.addresses:
            entry = hosts[host]
            if entry.is_pending and awaits_lookups:
                continue
            found += [Target(host, ip, port) for ip in entry.ips]
            if entry.problem and self._caller_ip and self._caller_ip not in entry.ips:
                found.append(Target(host, self._caller_ip, port, is_guess=True))

        # The preferred target comes first, and the demoted ones last, in the order of their demotion.
        ranks = {self._preferred: -1} | {target: rank for rank, target in enumerate(self._demoted, 1)}
        return sorted(found, key=lambda target: (ranks.get(target, 0), target.is_guess))


class Race:
    """One dial. The caller starts the DNS look-ups.

    It then calls `step` immediately, again whenever a look-up ends or an attempt fails, and at `due_s`.

    Attributes:
        failure: why the dial has failed, or "" while it goes on.
    """

    def __init__(self, destination: Destination, hosts: HostCache, now_s: float, timeout_s: float) -> None:
        self.failure = ""
        self.due_s = now_s
        self._destination = destination
        self._hosts = hosts
        self._timeout_s = timeout_s
        self._deadline_s = now_s + timeout_s
        self._lookups_due_s = now_s + _LOOKUP_WAIT_S
        self._next_attempt_s = now_s
        self._errors: dict[Target, str] = {}  # The error of each attempt, or "" while that attempt runs.

    def step(self, now_s: float) -> Target | None:
        """Return the target to connect to now, if any."""
        awaits_lookups = now_s < self._lookups_due_s
        # Read the entries before the targets. If another thread stores an answer in between, the answer then counts as
        # still expected. In the other order it would be missed, and the dial could fail early.
        entries = [self._hosts[host] for host, _ in self._destination.addresses]
        expects_more = any(entry.is_pending and (awaits_lookups or not entry.ips) for entry in entries)
        targets = self._destination.targets(self._hosts, awaits_lookups=awaits_lookups)
        target = next((each for each in targets if each not in self._errors), None)
        have_all_failed = target is None and not expects_more and all(self._errors.values())
        if now_s >= self._deadline_s or have_all_failed:
            self._give_up()
            return None
        if target is not None and now_s >= self._next_attempt_s:
            self._errors[target] = ""
            self._next_attempt_s = now_s + _NEXT_ADDRESS_AFTER_S
        else:
            target = None
        self.due_s = min(at_s for at_s in (self._lookups_due_s, self._next_attempt_s, self._deadline_s) if at_s > now_s)
        return target

    def failed(self, target: Target, error: str) -> None:
        """Record a failed attempt, which lets the next one start at once."""
        self._errors[target] = error
        self._next_attempt_s -= _NEXT_ADDRESS_AFTER_S

    def _give_up(self) -> None:
        problems = {host: self._hosts[host].problem for host, _ in self._destination.addresses}
        texts = [f"{host}: {problem}" for host, problem in problems.items() if problem]
        for target, error in self._errors.items():
            if not error:
                self._destination.demote(target)
            which = "from where it has called" if target.is_guess else "its last known address"
            where = f" at {target.ip}, {which}" if problems[target.host] else ""
            texts.append((error or f"no answer within {self._timeout_s:g} s") + where)
        if not problems:
            texts.append("its server.N line has no address, and it has not connected to this server yet")
        self.failure = "; ".join(dict.fromkeys(texts)) or f"no address was tried within {self._timeout_s:g} s"
