"""Joins the translated modules into a few translation units, which are built in parallel.

Cython adds the same support code to each unit, and reads the declarations of all that it uses. With a unit for each
module, that would take half of the build's time. Calls within a unit are also direct.

The C compiler's time grows with the code that it gets, so `finish` and units.h shorten what Cython has written.
"""

import re
from graphlib import TopologicalSorter
from typing import Final, NamedTuple

from zkstore.native import unit_name
from zkstore.native.translation import Translated, as_text

UNITS_MAX: Final = 4
LINES_PER_MODULE: Final = 2_000
"""Each module gets this many lines of its unit, so dividing a line number by it gives the real file and line."""

_BUILTINS: Final = {"i64": "Long", "bint": "Bool", "object": "BaseObject", "frozenset": "FrozenSet"}


class Unit(NamedTuple):
    """Cython's input for some modules. It uses only earlier units."""

    name: str
    modules: list[str]
    code: str
    declarations: str
    slots: list[tuple[str, str, str]]


def join(translated: dict[str, Translated]) -> list[Unit]:
    """Return units of about equal size, given the translation of each module."""
    uses = {module: sorted({origin for origin, _ in each.uses}) for module, each in translated.items()}
    # A module's size is its number of words, where a word in a declaration counts three times.
    sizes = {module: len(each.code.split()) + 3 * len(each.declarations.split()) for module, each in translated.items()}
    groups: dict[int, list[str]] = {}
    done = 0
    for module in TopologicalSorter(uses).static_order():
        # Cut the modules, in order of dependency, into equal parts. A module goes to the part that has its middle.
        middle = done + sizes[module] // 2
        groups.setdefault(UNITS_MAX * middle // sum(sizes.values()), []).append(module)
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
    declarations = as_text(cimports) + "".join(part.declarations for part in parts)
    slots = [slot for part in parts for slot in part.slots]
    # The call takes the place of the last blank line, so that it stays within the last module's lines.
    return Unit(homes[modules[0]], modules, code[:-1] + "expose_slots()\n", declarations, slots)


def finish(c_code: str, unit: Unit) -> str:
    """Return the C compiler's input, given Cython's output for a unit."""
    return f'#include "units.h"\n{_with_real_lines(_shortened(c_code), unit)}{_slot_table(c_code, unit)}'


def _shortened(c_code: str) -> str:
    """Remove needless C code. If another version of Cython words it differently, the build is merely slower."""
    # An error need not record its file, because `_with_real_lines` derives the file from the line number.
    c_code = c_code.replace("{ __PYX_MARK_ERR_POS(f_index, lineno) goto", "{ __pyx_lineno = lineno; goto")
    # Mark each function's error exit as cold, instead of giving a branch hint at every condition.
    # So the macros `likely(x)` and `unlikely(x)` are redefined as plain `(!!(x))`.
    c_code = re.sub(r"(#define (?:un)?likely\(x\)) .*", r"\1 (!!(x))", c_code)
    c_code = c_code.replace("_error:;\n", "_error: COLD;\n")
    # Release references by a call instead of an inline macro, for arguments from Python code and after an error.
    c_code = c_code.replace("Py_XDECREF(values[", "release(values[")
    # The pattern matches the run of `__Pyx_XDECREF(...)` lines that follows an error label.
    return re.sub(r"COLD;\n( *__Pyx_XDECREF.*\n)+", lambda run: run[0].replace("__Pyx_XDECREF", "release"), c_code)


def _slot_table(c_code: str, unit: Unit) -> str:
    """Return the C table for `expose_slots`. Cython's own getters and setters would make the code a fifth longer."""
    # Cython declares each class as `*__pyx_ptype_7zkstore_6native_6_unit0_NAME;`. Map NAME to the text after "ptype_".
    mangled = {name: whole for whole, name in re.findall(r"\*__pyx_ptype_(\w+?_unit\d+_(\w+));", c_code)}
    types = {name: f"&__pyx_mstate_global_static.__pyx_ptype_{whole}" for name, whole in mangled.items()}
    rows = ""
    for owner, slot, kind in unit.slots:
        kinds = f"0, {types[kind]}" if kind in types else f"&Py{_BUILTINS.get(kind, kind.title())}_Type"
        offset = f"offsetof(struct __pyx_obj_{mangled[owner]}, slot_{slot})"
        # Each row initialises a `Slot` of units.h: {{"name"}, owner, offset, builtin type, marked type}.
        rows += f'{{{{"{slot}"}}, {types[owner]}, {offset}, {kinds}}},\n'
    return f"static Slot *unit_slots(void) {{ static Slot slots[] = {{\n{rows}{{0}}}}; return slots; }}\n"


def _with_real_lines(c_code: str, unit: Unit) -> str:
    """Make the tracebacks of a unit's C code show the real files and lines."""
    paths = ", ".join(f'"{module.replace(".", "/")}.py"' for module in unit.modules)
    path = f"((const char *[]){{{paths}}})[py_line / {LINES_PER_MODULE}]"
    line = f"py_line % {LINES_PER_MODULE}"
    c_code = c_code.replace("NewEmpty(filename, funcname, py_line)", f"NewEmpty({path}, funcname, {line})")
    return c_code.replace("SetLineNumber(py_frame, py_line)", f"SetLineNumber(py_frame, {line})")
