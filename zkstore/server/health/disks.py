"""Watches the free space on a server's disks."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from zkstore.common.background import DiskGauge
from zkstore.common.clock import monotonic_ms
from zkstore.server.config.config import Config
from zkstore.storage.disk_space import DiskSpace, mib_text

FRESH_MS: Final = 100
"""Measuring a disk needs a thread, so a measurement is reused for this long."""

_SETTINGS: Final = {"data": "dataDir", "log": "dataLogDir"}


class Disks:
    """A server's disks, by name: "data" is the disk of dataDir, and "log" that of dataLogDir, if it is set."""

    def __init__(self, config: Config) -> None:
        paths = {"data": config.data_dir, "log": config.data_log_dir}
        self._gauge: DiskGauge[dict[str, DiskSpace]] = DiskGauge(partial(_measure, paths), {})
        self._spaces: dict[str, DiskSpace] = {}
        self._read_ms: int | None = None

    def spaces(self, age_ms_max: int = FRESH_MS) -> dict[str, DiskSpace]:
        """Return the space of each disk that reports its size. If a disk hangs, return the last measurement."""
        if self._read_ms is None or monotonic_ms() - self._read_ms >= age_ms_max:
            self._spaces = self._gauge.read()
            self._read_ms = monotonic_ms()
        return self._spaces

    def full(self) -> str:
        """Return a sentence about a disk that is full, or ""."""
        return next((_full_text(name, space) for name, space in self.spaces().items() if space.is_full), "")

    def warnings(self, tree_bytes: int, age_ms_max: int) -> Iterator[tuple[str, str]]:
        """Yield a sentence for each disk that is low on space, or full, with its `HealthWarning.subject`."""
        for name, space in self.spaces(age_ms_max).items():
            low_bytes = space.low_bytes(tree_bytes if name == "data" else 0)
            if space.is_full:
                yield _full_text(name, space), f"{name} is full"
            elif space.free_bytes < low_bytes:
                subject = f"the disk of {_SETTINGS[name]} is low on space"
                yield (
                    f"{subject}: {space}; keep {mib_text(low_bytes)} free, because writes fail on a full disk",
                    subject,
                )


def _full_text(name: str, space: DiskSpace) -> str:
    return f"the disk of {_SETTINGS[name]} is full: {space}"


def _measure(paths: Mapping[str, Path | None]) -> dict[str, DiskSpace]:
    spaces = {}
    for name, path in paths.items():
        if path is None:
            continue
        with suppress(OSError):  # The scrubber reports a directory that has gone.
            space = DiskSpace.at(path)
            if space.total_bytes:
                spaces[name] = space
    return spaces
