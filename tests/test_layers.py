"""The layers of the packages: which may import which. import-linter checks the contracts in pyproject.toml."""

import ast
import io
import re
import subprocess
import sys
import tokenize
import tomllib
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
PACKAGE = ROOT / "zkstore"


def parsed(folder: Path) -> Iterator[tuple[Path, ast.Module]]:
    """Each module below the folder, with its path in the repository."""
    for path in sorted(folder.rglob("*.py")):
        yield path.relative_to(ROOT), ast.parse(path.read_text())


def test_all_contracts_are_kept() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    # A process of its own: the linter configures logging and the import path of the one it runs in.
    lint = "import sys; from importlinter.cli import lint_imports; sys.exit(lint_imports(no_cache=True))"
    done = subprocess.run([sys.executable, "-c", lint], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    for contract in contracts:
        assert f"{contract['name']} KEPT" in done.stdout
    assert f"Contracts: {len(contracts)} kept, 0 broken." in done.stdout


def test_every_package_belongs_to_a_layer() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (layers,) = [contract["layers"] for contract in contracts if contract["type"] == "layers"]
    ranked = {name.strip().removeprefix("zkstore.") for layer in layers for name in re.split("[:|]", layer)}
    packages = {
        path.name.removesuffix(".py") for path in PACKAGE.iterdir() if not path.name.startswith(("_", "py.typed"))
    }
    parts_of_deploy = {
        f"deploy.{path.stem}" for path in (PACKAGE / "deploy").iterdir() if not path.name.startswith("_")
    }
    # What is shipped for tests may know everything.
    assert (packages - {"testing", "deploy"}) | parts_of_deploy <= ranked


def test_only_consensus_changes_the_state_of_a_peer() -> None:
    core = ast.parse((PACKAGE / "consensus/core.py").read_text())
    methods = [node for node in ast.walk(core) if isinstance(node, ast.FunctionDef)]
    changers = {"effects", "leave", *(method.name for method in methods if ast.unparse(method.returns) == "None")}
    places = []
    for path, module in parsed(PACKAGE):
        source = (ROOT / path).read_text()
        if "consensus" in path.parts or not re.search(r"peer\.state|PeerState|Voters", source):
            continue
        for node in ast.walk(module):
            is_change = isinstance(node, ast.Attribute) and (isinstance(node.ctx, ast.Store) or node.attr in changers)
            if is_change and re.search(r"\bstate\b", ast.unparse(node.value)):
                places.append(f"{path}:{node.lineno}")
    assert not places, "add an event to Peer"


def test_no_file_imports_a_test_file() -> None:
    imports = re.compile(r"^ *(?:from|import) (?:tests\b|\.)[\w., ]*(?:\([^)]*)?\btest_", re.MULTILINE)
    importers = [path for path in (ROOT / "tests").rglob("*.py") if imports.search(path.read_text())]
    assert not importers, "move the code that they share to a module of its own"


def test_every_folder_has_an_init_file() -> None:
    missing = {path.parent for path in PACKAGE.rglob("*.py") if not path.with_name("__init__.py").exists()}
    assert not missing, "each of these needs an __init__.py that says what belongs there"


def test_every_module_opens_with_a_docstring() -> None:
    assert [path for path, module in parsed(PACKAGE) if not ast.get_docstring(module)] == []


def test_docstrings_and_comments_call_software_it() -> None:
    personal = re.compile(r"\b(whoever|he|him|his|himself)\b", re.IGNORECASE)
    places = []
    for path in sorted(PACKAGE.rglob("*.py")):
        source = path.read_text()
        if not personal.search(source):
            continue
        for token in tokenize.generate_tokens(io.StringIO(source).readline):
            is_docstring = token.type == tokenize.STRING and token.line.lstrip().startswith(('"""', 'r"""'))
            if (is_docstring or token.type == tokenize.COMMENT) and (word := personal.search(token.string)):
                places.append(f"{path.relative_to(ROOT)}:{token.start[0]}: {word[0]}")
    assert not places, 'name the subject, such as "a client that ...", and call it "it"'
