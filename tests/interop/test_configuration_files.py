"""Configuration files that Apache's parser accepts are accepted by zkstore, with the same meaning."""

import random
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load

pytestmark = pytest.mark.heavy

JARS: Final = ":".join(f"/usr/share/java/{name}.jar" for name in ("zookeeper", "slf4j-api", "slf4j-nop", "commons-io"))
FILES: Final = 400

NUMBERS: Final = ("2000", "+3000", "0004000")
SETTINGS: Final = {
    "tickTime": NUMBERS,
    "minSessionTimeout": ("-1", "1000"),
    "maxSessionTimeout": ("-1", "90000"),
    "maxClientCnxns": ("0", "60", "+7"),
    "snapCount": ("100000", "", "1", "0"),
    "globalOutstandingLimit": ("1000", "0"),
    "autopurge.snapRetainCount": ("3", "0", "-5"),
    "autopurge.purgeInterval": ("1", "24"),
    "quorumListenOnAllIPs": ("true", "FALSE"),
    "some.plugin": ("a b", "c\\=d", "\\u0041"),
    "4lw.commands.whitelist": ("*", "mntr, ruok"),
}
MEMBERS: Final = (
    "{host}:2888:3888",
    "{host}:2888:3888:participant",
    "{host}:2888:3888:OBSERVER",
    "{host}:2888:3888;2181",
    "{host}:2888:3888:participant;0.0.0.0:2181",
    "{host}:02888:3888:;[::]:2181",
    "[fd00::{number}]:2888:3888;127.0.0.1:2181",
)


class Writer:
    """Writes files as people and programs do, the same ones for the same seed."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)

    def write(self, directory: Path) -> Path:
        """A new file, with a data directory beside it."""
        pick = self._random
        data = directory / "data"
        data.mkdir(parents=True)
        lines = [("dataDir", str(data)), ("clientPort", "2181"), ("initLimit", "10"), ("syncLimit", "5")]
        lines += [(key, pick.choice(SETTINGS[key])) for key in pick.sample(list(SETTINGS), pick.randrange(5))]
        first, count = pick.choice((0, 1, 1001)), pick.choice((0, 0, 1, 3, 5))
        for number in range(first, first + count):
            spec = MEMBERS[0] if number == first else pick.choice(MEMBERS)
            lines.append((f"server.{number}", spec.format(host=f"zk{number}", number=number)))
        if count:
            (data / "myid").write_text(f"{pick.randrange(first, first + count)}\n")
        if pick.random() < 0.2:
            lines.insert(0, ("clientPort", "2182"))  # the last one counts
        text = [self._line(key, value) for key, value in lines]
        text.insert(pick.randrange(len(text)), pick.choice(("# a comment \\", "  ! another one", "", " \t")))
        end = pick.choice(("\n", "\r\n", "\r"))
        path = directory / "zoo.cfg"
        path.write_bytes((end.join(text) + pick.choice(("", end))).replace("\\\n", f"\\{end}").encode())
        return path

    def _line(self, key: str, value: str) -> str:
        pick = self._random
        if len(value) > 8 and pick.random() < 0.1:
            value = f"{value[:5]}\\\n   {value[5:]}"
        between = pick.choice(("=", "=", "=", " = ", ": ", " ", "\t=\t"))
        return f"{pick.choice(('', '', '  '))}{key}{between}{value}{pick.choice(('', '', '  '))}"


def meaning(config: Config) -> str:
    """Return what ConfigurationReader.java would print for this configuration."""
    ensemble = config.ensemble
    members = "" if ensemble is None else " ".join(sorted(ensemble.membership.format().split("\n")))
    server_id = "" if ensemble is None else str(ensemble.server_id)
    sessions = (config.session_timeout_ms_min, config.session_timeout_ms_max, config.connections_per_address_max)
    values = (config.data_dir, config.data_log_dir or config.data_dir, config.client_port, config.tick_ms, *sessions)
    return "\t".join((*map(str, values), server_id, members))


@pytest.mark.skipif(shutil.which("javac") is None or not Path(JARS.split(":")[0]).exists(), reason="needs ZooKeeper")
def test_a_file_means_what_apaches_server_reads_in_it(tmp_path: Path) -> None:
    seed = random.randrange(1 << 32)
    writer = Writer(seed)
    paths = [writer.write(tmp_path / str(number)) for number in range(FILES)]
    command = [
        "java",
        *FAST_START_JAVA_OPTIONS,
        "-Xmx256m",
        "-cp",
        JARS,
        str(Path(__file__).with_name("ConfigurationReader.java")),
    ]
    told = subprocess.run(command, input="\n".join(map(str, paths)), capture_output=True, text=True, check=True).stdout
    taken = 0
    for path, line in zip(paths, told.splitlines(), strict=True):
        if line == "refused":
            continue
        taken += 1
        apaches = line.split("\t")
        ours = meaning(load(path, {}, {})[0]).split("\t")
        if not apaches[-1]:
            apaches[-2] = ""  # A standalone server does not use its id.
        if "tickTime" not in path.read_text():
            apaches[3:6] = ours[3:6]  # the defaults differ
        assert ours == apaches, f"seed {seed}, {path}:\n{path.read_text()}"
    assert taken > FILES // 3, f"seed {seed}: Apache's reader takes {taken} files only"
