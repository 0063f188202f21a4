"""The printed commands that install zkstore or lmdb again are run word for word, in real environments.

A folder of wheels stands for the package index. It also offers a stranger's `zkstore`, and a newer `trio`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from importlib import metadata, util
from pathlib import Path

import pytest

from tests.builds import compile_one_module_only, needs_extension
from tests.trials import missing, require
from tests.waiting import DEADLINE_S
from zkstore.provisioning import wheels
from zkstore.version import VERSION

pytestmark = [pytest.mark.heavy, needs_extension]

ROOT = Path(__file__).parents[1]
PYTHON = Path(sys.executable).resolve()
NO_PIP = f"{PYTHON} -m venv --without-pip venv"
WAYS = {
    "readme": f'{NO_PIP} && {PYTHON} -m pip --python venv/bin/python install "$CLONE"',
    "editable": f'{NO_PIP} && {PYTHON} -m pip --python venv/bin/python install -e "$CLONE"',
    # pipx would need ensurepip for the pip that it shares, and Debian's Python may lack that.
    "pipx": f"{PYTHON} -m venv --without-pip pipx/shared && {PYTHON} -m pip --python pipx/shared/bin/python install pip"
    f' && pipx install --backend pip --python {PYTHON} "git+$URL" && ln -s "$PIPX_HOME/venvs/zkstore" venv',
    "uv": f'uv venv --python {PYTHON} venv && uv pip install --python venv/bin/python "git+$URL"',
    "wheels": f"{NO_PIP} && {PYTHON} -m pip --python venv/bin/python install zkstore=={VERSION}",
}
WITHOUT_OUR_ENGINE = """
def version(lib_version=1):
    if lib_version != 1:
        raise Error("this build has no LMDB 0.x engine")
    return 1, 0, 2
"""


@pytest.fixture(scope="module")
def index(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not all(map(util.find_spec, ("pip", "pipx", "uv"))):
        missing("this test needs the Python packages pip, pipx and uv")
    folder = tmp_path_factory.mktemp("index")
    tools = (wheels._pack_library(metadata.distribution(name)) for name in ("setuptools", "Cython", "pip"))
    for name, content in (*wheels.installed().items(), *tools):
        (folder / name).write_bytes(content)
    return folder


class User:
    """Has a clone, an empty home directory, and a shell in which the environment `venv` is activated."""

    def __init__(self, home: Path, index: Path) -> None:
        require("git")
        self.home, clone, self.later = home, home / "my clone", home / "later"
        shutil.copytree(ROOT / "zkstore", clone / "zkstore", ignore=shutil.ignore_patterns("*.so", "__pycache__"))
        for name in ("pyproject.toml", "README.md"):
            shutil.copy(ROOT / name, clone)
        compile_one_module_only(clone)
        self.later.mkdir()
        folders = [str(index), str(self.later)]
        (home / "pip.conf").write_text(f"[global]\nno-index = yes\ncompile = no\nfind-links = {' '.join(folders)}\n")
        (home / "uv.toml").write_text(f"no-index = true\nfind-links = {json.dumps(folders)}\n")
        self.variables = {
            "HOME": str(home),
            "PATH": f"{home}/venv/bin:{os.environ['PATH']}:{sysconfig.get_path('scripts')}",
            "XDG_CACHE_HOME": str(index / "cache"),
            "PIP_CONFIG_FILE": str(home / "pip.conf"),
            "UV_CONFIG_FILE": str(home / "uv.toml"),
            "PIPX_HOME": str(home / "pipx"),
            "CLONE": str(clone),
            "URL": clone.as_uri(),
        }
        self.run('cd "$CLONE" && git init -q && git add . && git -c user.name=me -c user.email=me commit -qm release')

    def run(self, line: str, code: int = 0) -> str:
        done = subprocess.run(
            ["sh", "-c", f"exec 2>&1 </dev/null; {line}"],
            cwd=self.home,
            env=self.variables,
            stdout=subprocess.PIPE,
            text=True,
            timeout=5 * DEADLINE_S,
            check=False,
        )
        assert done.returncode == code, f"{line}\n{done.stdout}"
        return done.stdout

    def serve(self, code: int = 0) -> str:
        """Start a server, stop it once it is ready, and return its log."""
        command = "exec zkstore serve --host 127.0.0.1 --client-port 0 --data-dir data --until-stdin-ends"
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen(["sh", "-c", command], cwd=self.home, env=self.variables, text=True, **pipes) as server:
            server.stdout.readline()
            _, log = server.communicate(timeout=DEADLINE_S)
        assert server.returncode == code, log
        return log

    def installed(self) -> set[str]:
        return {each.name for each in self.home.glob("venv/lib/*/site-packages/*.dist-info")}

    def origin(self) -> object:
        [file] = self.home.glob("venv/lib/*/site-packages/zkstore-*/direct_url.json")
        found = json.loads(file.read_text())
        return found["url"], found.get("dir_info"), found.get("vcs_info", {}).get("commit_id")

    def follow(self, said: str) -> None:
        """Run the advised command after others have published packages. It may bring in none of those."""
        for name in ("zkstore", "trio"):
            about = {
                "METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: 99\n",
                "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
            }
            files = {f"{name}-99.dist-info/{each}": text.encode() for each, text in about.items()}
            file_name, content = wheels._pack(f"{name}-99-py3-none-any.whl", files)
            (self.later / file_name).write_bytes(content)
        before = self.installed(), self.origin()
        [command] = re.findall(r"run `([^`]*--force-reinstall[^`]*)`", said)
        self.run(command)
        assert (self.installed(), self.origin()) == before


@pytest.mark.parametrize("way", ["readme", "editable", "pipx", "uv"])
def test_each_advised_installation_ends_its_complaint(tmp_path: Path, index: Path, way: str) -> None:
    user = User(tmp_path, index)
    user.run(f"export ZKSTORE_COMPILED=false; {WAYS[way]}")
    said = user.serve()
    assert "the C extension is not built" in said
    if "git+" in WAYS[way]:
        user.run('cd "$CLONE" && git -c user.name=me -c user.email=me commit -qm later --allow-empty')
    user.follow(said)
    assert "the server runs with the C extension" in user.serve()

    if way != "editable":  # Its command is that of the README's way.
        [binary] = tmp_path.glob("venv/lib/*/site-packages/lmdb/cpython*.so")
        binary.unlink()
        said = user.serve(code=1)
        assert "its C module cannot be loaded" in said
        user.follow(said)
        user.serve()

        module = binary.with_name("__init__.py")
        text = module.read_text()
        module.unlink()  # uv has linked it to its cache.
        module.write_text(text + WITHOUT_OUR_ENGINE)
        said = user.serve(code=1)
        assert "LMDB 1.0.2 alone" in said
        user.follow(said)
        user.serve()


def test_an_installation_without_a_source_is_not_sent_to_a_package_index(tmp_path: Path, index: Path) -> None:
    user = User(tmp_path, index)
    user.run(WAYS["wheels"])
    [binary] = tmp_path.glob("venv/lib/*/site-packages/zkstore/native/*.so")
    binary.write_text("no library")
    said = user.serve()
    assert "to install zkstore again, build a new wheel in a clone" in said
    assert "--force-reinstall" not in said
