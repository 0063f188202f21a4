"""A process's view of its cgroups, as plain files."""

from pathlib import Path


class FakeCgroups:
    """Fake cgroup files for a fake process."""

    def __init__(self, root: Path) -> None:
        self.process = root / "proc"
        self.process.mkdir()
        self._place = root / "fs group"
        self._mounts = ["22 28 0:21 / /proc rw - proc proc rw", "24 28 0:6 / /dev rw - devtmpfs  rw,size=1k"]
        self._memberships = ["3:pids:/"]

    def add(self, kind: str, membership: str, root: str, limits: dict[str, str]) -> None:
        """Mount a hierarchy and place the process in it. `limits` maps files below the mount to their values."""
        place = self._place / kind
        options = f"rw,{membership.split(':')[1]}" if kind == "cgroup" else "rw,nsdelegate"
        escaped = str(place).replace(" ", "\\040")
        self._mounts.append(f"30 24 0:33 {root} {escaped} rw,nosuid shared:9 - {kind} {kind} {options}")
        self._memberships.append(membership)
        for name, text in limits.items():
            (place / name).parent.mkdir(parents=True, exist_ok=True)
            (place / name).write_text(text)
        (self.process / "mountinfo").write_text("".join(f"{line}\n" for line in self._mounts))
        (self.process / "cgroup").write_text("".join(f"{line}\n" for line in self._memberships))
