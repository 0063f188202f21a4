"""The rules by which a module becomes Cython's input, on a small sample."""

from __future__ import annotations

import ast
import re

import pytest

from zkstore.native import translation
from zkstore.native.translation import Source, Translated

SAMPLE = """\
from zkstore import limits
from zkstore.model.tree import Tree
from zkstore.model.txns import Change, DeleteTxn, SetAclTxn, SetDataTxn, Txn
from zkstore.native.primitives import numbered

SMALL: Final = 1 << 10
HUGE: Final = 1 << 63
NAME: Final = b"name"
UNUSED: Final = 1
LAYOUT: Final = Struct(">4xiq")
LITTLE: Final = Struct("<i")

@compiled
@final
class Box:
    __slots__ = ("anything", "count", "data", "limit")

    @compiled
    def __init__(self, data: bytes, limit: i64 | None = None) -> None:
        self.data, self.anything = data, 0
        self.count: i64 = 0
        self.limit = limit

    def cold(self) -> None:
        self.data = NAME

@compiled
def pack(tree: Tree, paths: dict[bytes, None], number: int, *, is_new: bool = False) -> i64:
    path: bytes
    for path in paths:
        box = Box(numbered(path, SMALL) + NAME)
        print("ä", _txn(cast("bytes", path)), HUGE, limits.RECEIVE_BYTES)
    first, second = LAYOUT.unpack_from(box.data, SMALL - 1)
    print(LAYOUT.unpack_from(path, 0)[0], LITTLE.unpack_from(path, 0), LAYOUT.unpack_from(path, cold()))
    return box.count

@compiled
def _txn(path: bytes) -> DeleteTxn:
    return DeleteTxn(4, 0, 0, 0, path)

@compiled
def _fields(change: Change, txn: Txn, either: SetAclTxn | SetDataTxn) -> None:
    print(change.path, txn.path, either.time_ms, either.data, change.count)

def cold() -> int:
    return UNUSED
"""


@pytest.fixture(scope="module")
def sample(tmp_path_factory: pytest.TempPathFactory) -> Translated:
    path = tmp_path_factory.mktemp("sample") / "sample.py"
    path.write_text(SAMPLE, "utf-8")
    return translation._Translator(Source("zkstore.s", path)).run()


def line_of(sample: Translated, original: str) -> str:
    """Return the translation of the line that contains these words. It has the same number."""
    return sample.code.splitlines()[SAMPLE[: SAMPLE.index(original)].count("\n")].strip()


def test_marked_code_keeps_its_lines_and_the_rest_is_left_out(sample: Translated) -> None:
    ast.parse(sample.code)
    assert line_of(sample, "return box.count") == "return box.count"
    assert "def cold" not in sample.code + sample.declarations


def test_annotations_give_the_c_types(sample: Translated) -> None:
    declared = [line.strip() for line in sample.declarations.splitlines()]
    assert "cpdef i64 _s__pack(_model_tree__Tree tree, dict paths, object number, bint is_new=*) except? -1" in declared
    assert sample.uses == {("zkstore.model.tree", "_model_tree__Tree")}
    assert "@cython.locals(path=bytes)" in declared
    slots = {"cdef public i64 count", "cdef public object limit", "cdef public object anything"}
    assert {"@cython.final", *slots} <= set(declared)


def test_only_classes_and_public_functions_are_replaced(sample: Translated) -> None:
    assert "return {'Box': _s__Box, 'pack': _s__pack}" in sample.code
    assert "cdef object _s___txn(bytes path)" in sample.declarations.splitlines()


def test_the_globals_that_are_read_become_c_variables_if_they_fit(sample: Translated) -> None:
    for name, kind in {"SMALL": "i64", "HUGE": "object", "NAME": "bytes", "limits": "object"}.items():
        assert f"_s__{name} = cython.declare({kind})" in sample.code
        assert f"_s__{name} = _module.{name}" in sample.code
    assert "UNUSED" not in sample.code


def test_calls_of_classes_primitives_and_casts_are_rewritten(sample: Translated) -> None:
    made = "cython.cast(_s__Box, _s__Box.__new__(_s__Box))._init"
    assert line_of(sample, "box = Box") == f"box = {made}(_native_primitives__numbered(path, _s__SMALL) + _s__NAME)"
    assert line_of(sample, "print(") == 'print("ä", _s___txn((path)), _s__HUGE, _s__limits.RECEIVE_BYTES)'


def test_a_named_tuple_is_built_directly_so_its_file_belongs_to_the_sources(sample: Translated) -> None:
    assert line_of(sample, "return DeleteTxn") == "return new_tuple(_s__DeleteTxn, (4, 0, 0, 0, path))"
    assert translation.ROOT / "zkstore/model/txns.py" in sample.paths


def test_a_struct_is_unpacked_field_by_field_unless_c_cannot_or_an_argument_could_have_an_effect(
    sample: Translated,
) -> None:
    fields = "int32_at((box.data), (SMALL - 1) + 4), int64_at((box.data), (SMALL - 1) + 8)"
    both, others = (re.sub("_s__|_native_primitives__", "", line_of(sample, each)) for each in ("first,", "print(L"))
    assert both == f"first, second = ({fields},)"
    assert others == "print(int32_at((path), (0) + 4), LITTLE.unpack_from(path, 0), LAYOUT.unpack_from(path, cold()))"


def test_a_field_is_read_by_index_only_if_each_class_of_the_union_has_it_there(sample: Translated) -> None:
    line = line_of(sample, "print(change").replace("_native_primitives__", "")
    assert line == "print(item_at(change, 4), txn.path, item_at(either, 3), either.data, change.count)"
