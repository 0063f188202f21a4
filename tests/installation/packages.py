"""Builds an sdist or a wheel as pip does, unpacks a wheel, and runs a server of the unpacked code."""

import base64
import csv
import hashlib
import json
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S
from zkstore import native
from zkstore.cli import status
from zkstore.cli.main import main
from zkstore.testing import environment


def built(hook: str, source: Path, **variables: str) -> Path:
    """Call a hook of the build backend as pip does, and return the file that it made."""
    call = f"from zkstore import installation; print(installation.{hook}('dist'))"
    said = subprocess.check_output([sys.executable, "-E", "-c", call], cwd=source, env=os.environ | variables)
    return source / "dist" / said.decode().splitlines()[-1]


def unpacked(wheel: Path, target: Path) -> dict[str, bytes]:
    """Check a wheel's file list and tag, unpack it, and return its files by name."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(target)
        files = {name: archive.read(name) for name in archive.namelist()}
    name, version, tag = wheel.stem.split("-", 2)
    about = f"{name}-{version}.dist-info"
    rows = list(csv.reader(files[f"{about}/RECORD"].decode().splitlines()))
    assert sorted(row[0] for row in rows) == sorted(files)
    for path, digest, size in (row for row in rows if row[0] != f"{about}/RECORD"):
        right = base64.urlsafe_b64encode(hashlib.sha256(files[path]).digest()).decode().rstrip("=")
        assert (digest, int(size)) == (f"sha256={right}", len(files[path]))
    lines = set(files[f"{about}/WHEEL"].decode().splitlines())
    assert {f"Tag: {tag}", f"Root-Is-Purelib: {str(tag == 'py3-none-any').lower()}"} <= lines
    return files


def served(code: Path, capsys: pytest.CaptureFixture[str], *flags: str, compiled: str = "") -> tuple[str, str]:
    """Run a server of this code, and write to it. Return what `status` and the server's log say about the extension."""
    variables = environment.for_servers() | {"PYTHONPATH": str(code), "ZKSTORE_COMPILED": compiled}
    command = [sys.executable, "-m", "zkstore", "serve", "--host=127.0.0.1", "--client-port=0", "--until-stdin-ends"]
    command += ["--four-letter-words=*", *flags]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=code, env=variables, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as server:
        assert server.stdout is not None
        [address] = re.findall(r"127\.0\.0\.1:\d+", server.stdout.readline())
        assert main(["shell", "-server", address, "create", "-s", "/tried", "yes"]) == 0
        capsys.readouterr()
        assert status.main(["--json", address]) == 0
        [row] = json.loads(capsys.readouterr().out)["servers"]
        assert status.main(["--versions", address]) == 0
        _, log = server.communicate(timeout=DEADLINE_S)
    assert server.returncode == 0, log
    [line] = [line for line in log.splitlines() if "C extension" in line]
    description = native.describe(
        native.ExtensionState(row["extension"]), row["extension_error"], row["extension_build"]
    )
    assert f"the server runs {description}" in json.loads(line).values()
    assert "".join(description.split()) in "".join(capsys.readouterr().out.split())
    return row["extension"], line
