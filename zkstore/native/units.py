"""Joins the translated modules into a few translation units, which are built in parallel.

Cython adds the same support code to each unit, and reads the declarations of all that it uses. With a unit for each
module, that would take half of the build's time. Calls within a unit are also direct.
"""

from __future__ import annotations

from graphlib import TopologicalSorter
from typing import Final, NamedTuple

from zkstore.native import unit_name
from zkstore.native.translation import Translated, as_text

UNITS_MAX: Final = 4
LINES_PER_MODULE: Final = 2_000
"""Each module gets this many lines of its unit, so that a division finds the real file and line."""


class Unit(NamedTuple):
    """Cython's input for some modules. It uses only earlier units."""

    name: str
    modules: list[str]
    code: str
    declarations: str


def join(translated: dict[str, Translated]) -> list[Unit]:
    """Return units of about equal size, given the translation of each module."""
    uses = {module: sorted({origin for origin, _ in each.uses}) for module, each in translated.items()}
    sizes = {module: len(each.code.split()) + 3 * len(each.declarations.split()) for module, each in translated.items()}
    groups: dict[int, list[str]] = {}
    done = 0
    for module in TopologicalSorter(uses).static_order():
        groups.setdefault(UNITS_MAX * (done + sizes[module] // 2) // sum(sizes.values()), []).append(module)
        done += sizes[module]
    homes = {module: unit_name(index) for index, group in enumerate(groups.values()) for module in group}
    return [_unit(group, translated, homes) for group in groups.values()]


def _unit(modules: list[str], translated: dict[str, Translated], homes: dict[str, str]) -> Unit:
    parts = [translated[module] for module in modules]
    used = {(homes[origin], name) for part in parts for origin, name in part.uses if origin not in modules}
    cimports = ["cimport cython", *(f"from {unit} cimport {name}" for unit, name in sorted(used))]
    cimports += sorted({line for part in parts for line in part.primitives})
    code = ""
    for module, part in zip(modules, parts, strict=True):
        lines = part.code.count("\n")
        assert lines < LINES_PER_MODULE, f"{module} is too long"
        code += part.code + "\n" * (LINES_PER_MODULE - lines)
    return Unit(homes[modules[0]], modules, code, as_text(cimports) + "".join(part.declarations for part in parts))


def with_real_lines(c_code: str, unit: Unit) -> str:
    """Make the tracebacks of a unit's C code show the real files and lines."""
    paths = ", ".join(f'"{module.replace(".", "/")}.py"' for module in unit.modules)
    path, line = f"((const char *[]){{{paths}}})[py_line / {LINES_PER_MODULE}]", f"py_line % {LINES_PER_MODULE}"
    c_code = c_code.replace("NewEmpty(filename, funcname, py_line)", f"NewEmpty({path}, funcname, {line})")
    return c_code.replace("SetLineNumber(py_frame, py_line)", f"SetLineNumber(py_frame, {line})")
