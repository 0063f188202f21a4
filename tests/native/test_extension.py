"""The built extension replaces all that is marked, behaves as Python's objects do, and leaks nothing."""

import ast
import builtins
import pickle
import subprocess
import sys
import traceback
from copy import deepcopy
from functools import cache
from importlib import import_module
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, GetSetDescriptorType, MethodDescriptorType

import pytest

from tests.native import leaks, scenario
from zkstore.common.summary import Summary
from zkstore.errors import BadArgumentsError
from zkstore.model import paths
from zkstore.model.tree import Tree
from zkstore.native import translation
from zkstore.native.translation import ROOT

pytestmark = pytest.mark.usefixtures("extension")
translated = cache(translation.translate)


def marked(body: list[ast.stmt]) -> list[ast.FunctionDef | ast.ClassDef]:
    definitions = [node for node in body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    return [node for node in definitions if "compiled" in map(ast.unparse, node.decorator_list)]


def test_the_modules_with_marks_are_those_that_call_use_compiled() -> None:
    lines = {path: map(str.strip, path.read_text().splitlines()) for path in ROOT.glob("zkstore/**/*.py")}
    with_marks = [path.relative_to(ROOT).with_suffix("") for path in lines if "@compiled" in lines[path]]
    assert sorted(".".join(path.parts) for path in with_marks) == translation.compiled_modules()


@pytest.mark.parametrize("name", translation.compiled_modules())
def test_every_marked_definition_is_compiled_and_every_public_one_replaced(name: str) -> None:
    module, code = import_module(name), translated(name).code.splitlines()
    lines = Path(module.__file__).read_text().splitlines()
    definitions = marked(ast.parse("\n".join(lines)).body)
    methods = [(node.name, method) for node in definitions for method in marked(node.body)]
    assert len(definitions) + len(methods) == [line.strip() for line in lines].count("@compiled"), "a mark is ignored"
    for node in [*definitions, *(method for _, method in methods)]:
        assert code[node.lineno - 1].lstrip().startswith(("def ", "class ")), node.name
    for node in definitions:
        found = getattr(module, node.name)
        if isinstance(node, ast.ClassDef):
            assert any(isinstance(each, GetSetDescriptorType) for each in vars(found).values()), node.name
        elif not node.name.startswith("_"):
            assert isinstance(found, BuiltinFunctionType), node.name
    for owner, method in methods:
        if not method.name.startswith("_"):
            found = vars(getattr(module, owner))[method.name]
            assert isinstance(found, MethodDescriptorType | GetSetDescriptorType), method.name


def test_no_table_holds_a_python_function_that_has_been_replaced() -> None:
    modules = [module for name, module in list(sys.modules.items()) if name.startswith("zkstore.")]
    tables = [each for module in modules for each in vars(module).values() if type(each) in (dict, list, tuple)]
    entries = [each for table in tables for each in (table.values() if isinstance(table, dict) else table)]
    for function in entries:
        if isinstance(function, FunctionType) and function.__module__ in sys.modules:
            current = getattr(sys.modules[function.__module__], function.__name__, None)
            assert not isinstance(current, BuiltinFunctionType), function


def test_a_traceback_shows_the_real_file_and_line() -> None:
    with pytest.raises(BadArgumentsError) as raised:
        paths.check(b"relative")
    frame = traceback.extract_tb(raised.tb)[-1]
    assert (frame.filename, frame.line) == ("zkstore/model/paths.py", "raise BadArgumentsError(path)")


def test_a_compiled_class_has_its_own_name_and_file() -> None:
    with pytest.raises(TypeError) as raised:
        Summary().add([])
    assert traceback.extract_tb(raised.tb)[-1].filename == "zkstore/common/summary.py"
    assert (Summary.__name__, Summary.__module__) == ("Summary", "zkstore.common.summary")


@pytest.mark.parametrize("name", translation.compiled_modules())
def test_each_slot_keeps_a_value_of_its_type_and_refuses_others(name: str) -> None:
    def new(prefixed: str) -> object:
        units = (module for each, module in sys.modules.items() if each.startswith("zkstore.native._unit"))
        kind = next(vars(module)[prefixed] for module in (builtins, *units) if prefixed in vars(module))
        return kind.__new__(kind)

    import_module(name)
    slots = translated(name).slots
    owners, stored = {owner: new(owner) for owner, _, _ in slots}, {}
    for index, (owner, slot, kind) in enumerate(slots):
        stored[owner, slot] = index - (1 << 62) if kind == "i64" else index % 2 == 0 if kind == "bint" else new(kind)
        setattr(owners[owner], slot, stored[owner, slot])
        if kind not in ("object", "bint"):
            with pytest.raises(TypeError):
                setattr(owners[owner], slot, "text")
    for owner, slot, kind in slots:
        found = getattr(owners[owner], slot)
        assert found == stored[owner, slot] if kind == "i64" else found is stored[owner, slot]
        if kind not in ("i64", "bint"):
            delattr(owners[owner], slot)
            assert getattr(owners[owner], slot) is None


def test_compiled_objects_can_be_copied_and_pickled() -> None:
    tree = scenario.run("usual", 0).servers[0].tree
    copy = deepcopy(tree)
    names = set(Tree.__slots__) - {"deferred_writes", "quota_trie"}
    assert all(getattr(copy, name) == getattr(tree, name) for name in names)
    assert all(copy.quota_trie.at_or_above(path) == tree.quota_trie.at_or_above(path) for path in tree.records)
    assert copy.records is not tree.records
    summary = Summary()
    summary.add(3, times=2)
    assert pickle.loads(pickle.dumps(summary)).sum == 6


@pytest.mark.thorough
def test_scenarios_leak_no_objects_and_no_references() -> None:
    printed = subprocess.check_output([sys.executable, "-m", leaks.__name__], cwd=ROOT, text=True)
    assert printed.split() == ["0"] * (1 + len(leaks.SHARED))
