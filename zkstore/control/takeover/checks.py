"""Judges whether a takeover will work. `preflight` collects the facts.

Each check has passed, has failed, or was not checked. The takeover begins only if all have passed, except those that
the operator accepts by name. A failure that would leave no ensemble, or end the wrong process, cannot be accepted.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum
from typing import Any, Final, NamedTuple

from zkstore.client.connect_string import Address
from zkstore.consensus.membership import WILDCARDS
from zkstore.control.admin_ports import hosts_of
from zkstore.control.takeover import old_settings
from zkstore.control.takeover.old_machines import OldServer
from zkstore.control.takeover.old_settings import OldFiles
from zkstore.errors import ConfigError, ZkStoreError
from zkstore.server.config.settings import BY_NAME
from zkstore.server.takeover.client_settings import AGREES, USERS, Values

NAMES: Final = ("servers", "handshakes", "election-ports", "clients", "machines", "identity", "settings")
ACCEPTABLE: Final = ("election-ports", "clients", "identity", "settings", *AGREES)
"""The names for --accept. `AGREES` maps each compared setting to a test of whether its old and new values agree."""


class Outcome(Enum):
    """The result of a check. The values are shown to the operator."""

    PASSED = "passed"
    FAILED = "failed"
    NOT_CHECKED = "not checked"


class Check(NamedTuple):
    """One line of the plan. `name` is one of `NAMES`, or the key of a setting."""

    name: str
    outcome: Outcome
    text: str
    may_accept: bool = False

    def is_accepted(self, accepted: Collection[str]) -> bool:
        """Return whether the operator has chosen to go on despite this result."""
        return self.may_accept and self.name in accepted

    def line(self, accepted: Collection[str]) -> str:
        """Return the text for the operator."""
        return f"{self.outcome.value:<12} {self.name}{' (accepted)' if self.is_accepted(accepted) else ''}: {self.text}"


def from_problems(name: str, problems: Iterable[str], otherwise: str, *, may_accept: bool = False) -> list[Check]:
    """Return a failed check for each problem. Without problems, return one passed check with the text `otherwise`."""
    failures = [Check(name, Outcome.FAILED, problem, may_accept) for problem in problems]
    return failures or [Check(name, Outcome.PASSED, otherwise)]


def with_the_rest(checks: Sequence[Check], reason: str) -> list[Check]:
    """Add the checks that could not be made."""
    made = {each.name for each in checks}
    return [*checks, *(Check(name, Outcome.NOT_CHECKED, reason) for name in NAMES if name not in made)]


def conclude(checks: Sequence[Check], accepted: Collection[str]) -> str:
    """Return a summary if the takeover may begin. Raises ZkStoreError otherwise."""
    open_checks = [each for each in checks if each.outcome is not Outcome.PASSED]
    obstacles = [each for each in open_checks if not each.is_accepted(accepted)]
    if not obstacles:
        return "all checks have passed" + (f", except those you accepted: {_names(open_checks)}" if open_checks else "")
    sentences = ["nothing was changed"]
    for outcome in (Outcome.FAILED, Outcome.NOT_CHECKED):
        if names := _names(each for each in obstacles if each.outcome is outcome):
            sentences.append(f"{outcome.value.capitalize()}: {names}")
    if all(each.may_accept for each in obstacles):
        sentences.append("Correct that. If you are sure that a result does no harm, confirm it with --accept NAME")
    raise ZkStoreError(". ".join(sentences))


def _names(checks: Iterable[Check]) -> str:
    return ", ".join(dict.fromkeys(each.name for each in checks))


def clients(old: Sequence[OldServer]) -> Check:
    """Check that clients which take their addresses from /zookeeper/config will find a server."""
    if not any(each.has_client_address for each in old):
        return Check("clients", Outcome.PASSED, "/zookeeper/config has no client addresses for clients to switch to")
    text = (
        "/zookeeper/config lists the old servers' client addresses. Curator by default replaces its connect string with"
        " them, so it would find no server afterwards, and lose its session. Build such clients with"
        " ensembleTracker(false), or forward the old addresses to the new servers as soon as the old ones have ended."
        " Then, or if no client follows that znode, add --accept clients"
    )
    return Check("clients", Outcome.FAILED, text, may_accept=True)


def identity(files: Mapping[OldServer, OldFiles]) -> list[Check]:
    """Check that each process is the server that was meant. Another ensemble may use the same ports."""
    checks = []
    for server, shown in files.items():
        try:
            problem = _why_another(server, shown, files.keys())
        except ConfigError as error:
            checks.append(Check("identity", Outcome.NOT_CHECKED, f"{server}: {error}", may_accept=True))
            continue
        if problem:
            text = f"{server}: {problem}. Correct --run, and --service, --container or --pid-file"
            checks.append(Check("identity", Outcome.FAILED, text))
    return checks or [Check("identity", Outcome.PASSED, "each process has the right myid, and this ensemble's lines")]


def _why_another(server: OldServer, files: OldFiles, ensemble: Iterable[OldServer]) -> str:
    """Return why the process with these files is not `server`, or "" if it is. Raises ConfigError if in doubt."""
    lines = files.server_lines()
    myid = files.myid.strip()
    if not lines or not myid.isdecimal():
        raise ConfigError("the zoo.cfg or myid of that process cannot be read, so it may be another program")
    if int(myid) != server.server_id:
        return f"the process found there has myid {myid}"
    for member in ensemble:
        line = lines.get(member.server_id)
        if line is None or any(address.host in WILDCARDS for address in line.addresses):
            continue
        if not any(_is_same_host(each.host, member.host) for each in line.addresses):
            raise ConfigError(f"its line server.{member.server_id}={line.spec} may be that of another ensemble")
        if all(each.peer_port != member.peer_port for each in line.addresses):
            return f"the process found there belongs to another ensemble, with server.{member.server_id}={line.spec}"
    return ""


def _is_same_host(one: str, other: str) -> bool:
    return one == other or not hosts_of(one).isdisjoint(hosts_of(other))


def settings(files: Mapping[OldServer, OldFiles], new: Mapping[Address, Values]) -> list[Check]:
    """Compare every old server's settings with every new server's, because a client may move between any two."""
    checks = []
    old = {}
    for server, shown in files.items():
        try:
            if not shown.config.strip():
                raise ConfigError("its zoo.cfg cannot be read, so compare it and the Java options yourself")
            old[server], unknown = old_settings.read(shown, server.server_id)
        except ConfigError as error:
            unknown = {"settings": str(error)}
        checks += [Check(key, Outcome.NOT_CHECKED, f"{server}: {why}", may_accept=True) for key, why in unknown.items()]

    for key, agrees in AGREES.items():
        for server, values in old.items():
            if key not in values:
                continue
            differing = {address: own[key] for address, own in new.items() if not agrees(values[key], own[key])}
            if differing:
                text = _difference(key, server, values[key], differing)
                checks.append(Check(key, Outcome.FAILED, text, may_accept=True))
                break
    return checks or [Check("settings", Outcome.PASSED, "limits, timeouts, logins, buffers and local sessions agree")]


def _difference(key: str, server: OldServer, old: Any, new: Mapping[Address, Any]) -> str:
    where = ", ".join(map(str, new))
    if key == USERS:  # the logins in the JAAS file, by user name
        lacking = sorted({name for users in new.values() for name, _ in old.items() - users.items()})
        found = f"these logins of {server} are missing or differ on {where}: {', '.join(lacking)}"
    elif BY_NAME[key].secret:
        found = f"the value of {server} is missing or differs on {where}"
    else:
        values = " or ".join(dict.fromkeys(map(_shown, new.values())))
        found = f"it is {_shown(old)} on {server}, but {values} on {where}"
    return f"{found}. Copy the old setting, and restart the new servers one by one"


def _shown(value: object) -> str:
    if isinstance(value, list):
        return ",".join(value) or "unset"
    if isinstance(value, bool):
        return str(value).lower()
    return "unset" if value is None else str(value)
