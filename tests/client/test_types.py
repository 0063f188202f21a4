"""mypy and pyright accept the manual's programs, and see the client's real types."""

import inspect
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tools.harness.servers.under_test import CHECKOUT
from zkstore import manual
from zkstore.client import BlockingClient, Client

_TYPES = """
import tomllib
from typing import Literal, assert_type

from zkstore.client import BlockingWatch, Client, Stat, connect, connect_blocking

async def main() -> None:
    assert_type(await connect("zk"), Client)
    async with await connect("zk") as client, client.setting("/a", int | None, default=None) as limit:
        assert_type(limit.value, int | None)
        await client.setting("/a", Literal["on", "off"], default="on").set("off")
        assert_type(client.setting("/a", int).value, int)
        assert_type(client.setting("/a", int | None).value, int | None)
        assert_type(client.setting("/a", dict[str, int], parse=tomllib.loads).value, dict[str, int])

with connect_blocking("zk") as blocking:
    assert_type(blocking.setting("/a", float | None, default=None).value, float | None)
    assert_type(blocking.setting("/a", dict[str, int], default={}).value, dict[str, int])
    assert_type(blocking.setting("/a", int, validate=lambda count: count > 0).value, int)
    assert_type(blocking.setting("/a", list[str] | None, default=None, parse=tomllib.loads).value, list[str] | None)
    assert_type(blocking.retry(blocking.get, "/a", watch=BlockingWatch(print)), tuple[bytes | None, Stat])
"""


@pytest.mark.heavy
@pytest.mark.parametrize("checker", ["mypy", "basedpyright"])
def test_a_type_checker_accepts_what_the_manual_shows(tmp_path: Path, checker: str) -> None:
    (tmp_path / "real_types.py").write_text(_TYPES)
    pages = {"readme": (CHECKOUT / "README.md").read_text()} | {topic: manual.page(topic) for topic in manual.TOPICS}
    for topic, page in pages.items():
        for number, (name, code) in enumerate(re.findall(r"(?ms)^```python\n(?:# (\w+)\.py\n)?(.*?)^```", page)):
            if "zkstore.client" in code or "from coordination" in code:
                stem = name if name in ("coordination", "shop") else f"{topic.replace('-', '_')}_{number}"
                (tmp_path / f"{stem}.py").write_text(code)
    config = {"typeCheckingMode": "standard", "extraPaths": [str(CHECKOUT)], "pythonVersion": "3.15"}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(config))
    flags = {
        "mypy": ["--check-untyped-defs", "--ignore-missing-imports", "--follow-imports=silent", "."],
        "basedpyright": ["--pythonpath", sys.executable],
    }
    command, variables = [sys.executable, "-m", checker, *flags[checker]], os.environ | {"MYPYPATH": str(CHECKOUT)}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.thorough
@pytest.mark.parametrize("client", [Client, BlockingClient])
def test_a_checker_without_type_forms_first_finds_a_signature_that_it_knows(client: type) -> None:
    source = inspect.getsource(client).partition("def setting[T](")[2].partition(") ->")[0]
    assert "type: type[T]," in source
