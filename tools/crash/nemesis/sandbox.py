"""Sets up a run's network and disks so that they can fail, as far as this user's privileges allow.

Packet loss needs network namespaces, full disks and power cuts need mounts, and slow disks need strace. A case that
explicitly names an unavailable kind of fault is refused, with the reason.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tools.bench.delays import Delays
from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.disk import PoweredDisk, SmallFileSystem, require_tracing
from tools.crash.nemesis.network import Namespaces
from tools.harness.real_runs.faults import ENSEMBLE_KINDS, NETWORK_KINDS, SERVER_KINDS, refuse_unknown
from zkstore.errors import ConfigError

_ONLY_AS_ROOT: Final = "run as root, or omit this kind"


class Sandbox:
    """The network and disks of a run. `stack` tears them down.

    Attributes:
        kinds: the kinds of faults that are enabled.
        left_out: those that are unavailable here.
        namespaces: the servers' network, or None if they share the loopback interface.
        small_disk: the last server's disk, if it can be filled.
        powered: the disks whose power can be cut, by server.
        delays: what slows the servers' syncs instead of strace, if the load has preloaded that library.
        directories: each server's data directory.
    """

    def __init__(
        self,
        case: NemesisCase,
        ids: Sequence[int],
        root: Path,
        stack: ExitStack,
        offered: Sequence[str] = tuple(SERVER_KINDS),
    ) -> None:
        """A case that names no kinds gets those of `offered` that are available."""
        refuse_unknown(case.kinds, offered)
        self._case = case
        self._wanted = case.kinds or offered
        self._ids = ids
        self._root = root
        self._stack = stack
        self._lacking: dict[str, str] = {}  # the reason why each unavailable kind is unavailable
        self.namespaces: Namespaces | None = None
        self.small_disk: SmallFileSystem | None = None
        self.powered: dict[int, PoweredDisk] = {}
        self.delays: dict[int, Delays] = {}
        self.directories = {server_id: root / str(server_id) for server_id in ids}
        if case.servers == 1:
            for kind in sorted(ENSEMBLE_KINDS):
                self._lacking[kind] = "this needs several servers"
                if kind in case.kinds:
                    raise ConfigError(f"{kind}: {self._lacking[kind]}; omit this kind")
        self._try(NETWORK_KINDS, self._make_network)
        self._try({"full-disk"}, self._make_small_disk)
        self._try({"power"}, self._make_powered_disks)
        self._try({"slow-disk"}, require_tracing)
        self.kinds = tuple(kind for kind in self._wanted if kind not in self._lacking)
        self.left_out = [kind for kind in self._wanted if kind in self._lacking]

    def _try(self, kinds: set[str] | frozenset[str], make: Callable[[], None]) -> None:
        """Set up what these kinds need, if wanted. Raise ConfigError if that fails and they were requested by name."""
        wanted = {kind for kind in self._wanted if kind in kinds and kind not in self._lacking}
        if not wanted:
            return
        try:
            make()
        except OSError as error:
            if self._case.kinds:
                raise ConfigError(f"{min(wanted)}: not available here ({error}); {_ONLY_AS_ROOT}") from None
            self._lacking.update(dict.fromkeys(kinds, str(error)))

    def _make_network(self) -> None:
        self.namespaces = Namespaces(self._ids)
        self._stack.callback(self.namespaces.close)

    def _make_small_disk(self) -> None:
        last = self._case.servers
        self.small_disk = SmallFileSystem(self._root / "small-disk")
        self._stack.callback(self.small_disk.close)
        self.directories[last] = self.small_disk.path / str(last)

    def _make_powered_disks(self) -> None:
        """Create one for each server except the one on the small disk, which is in memory and would survive any cut."""
        for server_id in self._ids:
            if self.small_disk is None or server_id != self._case.servers or self._case.servers == 1:
                disk = PoweredDisk(self._root / f"disk-{server_id}")
                self._stack.callback(disk.close)
                self.powered[server_id] = disk
                self.directories[server_id] = disk.path / str(server_id)
