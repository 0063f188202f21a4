"""How translated modules are joined into translation units."""

from zkstore.native import translation, units
from zkstore.native.translation import Translated


def module(*uses: str) -> Translated:
    return Translated("x = 1\n", "", set(), {(each, f"{each}__f") for each in uses})


def test_a_unit_imports_only_from_earlier_units() -> None:
    joined = units.join({"d": module("c", "a"), "c": module("b"), "b": module("a"), "a": module()})
    assert [unit.modules for unit in joined] == [["a"], ["b"], ["c"], ["d"]]
    assert joined[3].declarations.splitlines()[1:] == [
        "from zkstore.native._unit0 cimport a__f",
        "from zkstore.native._unit2 cimport c__f",
    ]


def test_each_real_module_is_in_one_unit_at_its_own_lines() -> None:
    translated = {name: translation.translate(name) for name in translation.compiled_modules()}
    joined = units.join(translated)
    assert len(joined) == units.UNITS_MAX
    assert sorted(name for unit in joined for name in unit.modules) == sorted(translated)
    for unit in joined:
        lines = unit.code.splitlines()
        for index, name in enumerate(unit.modules):
            own = translated[name].code.splitlines()
            assert lines[index * units.LINES_PER_MODULE :][: len(own)] == own
