"""Finds the code marked `@compiled` that would mean something else in C. `translation` has the rules."""

import ast
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

type Fault = tuple[int, str]
"""A line number, and a description of the construct there that cannot be compiled."""

# Cython is known to read these as Python does. Any other syntax is refused, and so is whatever a later Python adds.
_STATEMENTS: Final = (
    *(ast.AnnAssign, ast.Assign, ast.AugAssign, ast.Delete, ast.Expr, ast.Pass),
    *(ast.Assert, ast.Break, ast.Continue, ast.For, ast.If, ast.Raise, ast.Return, ast.Try, ast.While, ast.With),
)
_EXPRESSIONS: Final = (
    *(ast.Attribute, ast.Call, ast.Constant, ast.Name, ast.NamedExpr, ast.Slice, ast.Starred, ast.Subscript),
    *(ast.BinOp, ast.BoolOp, ast.Compare, ast.IfExp, ast.UnaryOp),
    *(ast.Dict, ast.DictComp, ast.List, ast.ListComp, ast.Set, ast.SetComp, ast.Tuple),
    *(ast.FormattedValue, ast.JoinedStr),
)
_UNSUPPORTED: Final = {
    ast.AsyncFunctionDef: "an async function",
    ast.ClassDef: "a nested class",
    ast.FunctionDef: "a nested function",
    ast.GeneratorExp: "a generator expression",
    ast.Global: "`global`",
    ast.Import: "an import",
    ast.ImportFrom: "an import",
    ast.Lambda: "a lambda",
    ast.Match: "`match`",
    ast.TemplateStr: "a t-string",
    ast.TryStar: "`except*`",
    ast.TypeAlias: "a `type` statement",
    ast.Yield: "`yield`",
    ast.YieldFrom: "`yield`",
}
# These names depend on the Python frame, class or module around the code, which compiled code does not keep.
_NEED_A_FRAME: Final = {
    "__class__",
    "__file__",
    "__name__",
    "dir",
    "eval",
    "exec",
    "globals",
    "locals",
    "super",
    "vars",
}
_MUTABLE: Final = (ast.List, ast.Dict, ast.Set, ast.Call)
_DATACLASSES: Final = [f"dataclass(slots=True{more})" for more in ("", ", eq=False", ", unsafe_hash=True")]
_BASES: Final = ("Mapping",)
"""The allowed base classes. They only serve the type checker: a compiled class inherits nothing from them."""


def has_decorator(node: ast.AST, name: str) -> bool:
    """Return whether this is a definition with that decorator."""
    return any(ast.unparse(each) == name for each in getattr(node, "decorator_list", ()))


def is_marked(node: ast.AST) -> bool:
    """Return whether this is a definition that is marked for compilation."""
    return has_decorator(node, "compiled")


def has_float(node: ast.expr) -> bool:
    """Return whether an expression evidently computes with a float."""
    return any(
        isinstance(each, ast.Div) or type(getattr(each, "value", None)) is float or getattr(each, "id", "") == "float"
        for each in ast.walk(node)
    )


def faults_in(body: list[ast.stmt]) -> Iterator[Fault]:
    """Yield the faults of a module that its syntax alone shows."""
    nodes = [each for node in body for each in ast.walk(node)]
    rebound = {name for each in nodes if isinstance(each, ast.Global) for name in each.names}
    classes = [node for node in body if isinstance(node, ast.ClassDef) and is_marked(node)]
    methods = [each for node in classes for each in node.body]
    for node in nodes:
        if not isinstance(node, ast.stmt) or not is_marked(node):
            continue
        if isinstance(node, ast.ClassDef) and node in classes:
            yield from _class_faults(node)
        elif isinstance(node, ast.FunctionDef) and (node in body or node in methods):
            yield from _signature_faults(node, is_method=node in methods)
            yield from _body_faults(node, rebound)
        elif isinstance(node, ast.AsyncFunctionDef):
            yield node.lineno, _UNSUPPORTED[ast.AsyncFunctionDef]
        else:
            yield node.lineno, "a definition that is neither at the top level nor a method of a marked class"


def _decorator_faults(node: ast.ClassDef | ast.FunctionDef, *known: str) -> Iterator[Fault]:
    for each in node.decorator_list:
        if ast.unparse(each) not in known:
            yield each.lineno, f"the decorator `{ast.unparse(each)}`"


def _class_faults(node: ast.ClassDef) -> Iterator[Fault]:
    yield from _decorator_faults(node, "compiled", "final", *_DATACLASSES)
    for base in (*node.bases, *node.keywords):
        if ast.unparse(base).partition("[")[0] not in _BASES:
            yield node.lineno, f"a class that inherits from `{ast.unparse(base)}`"
    has_slots = any(isinstance(each, ast.Assign) and ast.unparse(each.targets[0]) == "__slots__" for each in node.body)
    if not has_slots and not any("slots=True" in ast.unparse(each) for each in node.decorator_list):
        yield node.lineno, "a class without slots"
    marked = set()
    for method in node.body:
        if isinstance(method, ast.FunctionDef):
            if method.name in marked:
                yield method.lineno, f"a second definition of `{method.name}`, such as a setter"
            if is_marked(method):
                marked.add(method.name)


def _signature_faults(node: ast.FunctionDef, *, is_method: bool) -> Iterator[Fault]:
    allowed = ("compiled", "property") if is_method else ("compiled",)
    yield from _decorator_faults(node, *allowed)
    given = node.args
    if given.vararg or given.kwarg or given.posonlyargs:
        yield node.lineno, "`*args`, `**kwargs` or `/` among the parameters"
    if node.body[0].lineno == node.lineno:
        yield node.lineno, "a body on the line of its `def`"
    for default in (*given.defaults, *given.kw_defaults):
        if default and any(isinstance(each, (ast.Name, ast.BinOp, *_MUTABLE)) for each in ast.walk(default)):
            yield default.lineno, "a default that is not an immutable literal"


def _body_faults(function: ast.FunctionDef, rebound: set[str]) -> Iterator[Fault]:
    for node in (each for part in function.body for each in ast.walk(part)):
        if not isinstance(node, ast.stmt | ast.expr):
            continue
        if type(node) not in (*_STATEMENTS, *_EXPRESSIONS):
            yield node.lineno, _UNSUPPORTED.get(type(node), f"the syntax `ast.{type(node).__name__}`")
        elif _unpacks_items(node):
            yield node.lineno, "`*` or `**` before the item of a comprehension"
        elif isinstance(node, ast.JoinedStr) and _prints_its_source(node):
            yield node.lineno, "`=` after a field of an f-string, which would print the translated names"
        elif isinstance(node, ast.Return) and function.name == "__init__":
            yield node.lineno, "`return` in `__init__`"
        elif isinstance(node, ast.BinOp | ast.AugAssign) and isinstance(node.op, ast.Pow):
            yield node.lineno, "`**`, whose result has another type in C"
        elif isinstance(node, ast.Call) and ast.unparse(node.func) in ("min", "max") and has_float(node):
            yield node.lineno, "`min` or `max` of a float, which would turn an int into one"
        elif isinstance(node, ast.Name) and node.id in _NEED_A_FRAME:
            yield node.lineno, f"`{node.id}`"
        elif isinstance(node, ast.Name) and node.id in rebound:
            yield node.lineno, f"`{node.id}`, which a `global` statement may change after it was read"
        elif isinstance(node, ast.Attribute) and node.attr.startswith("__") and not node.attr.endswith("__"):
            yield node.lineno, f"the mangled name `{node.attr}`"


def _prints_its_source(node: ast.JoinedStr) -> bool:
    """In `f"{name=}"`, the parser puts the text "name=" before the field, at a position within that field."""
    return any(
        (text.end_lineno or 0, text.end_col_offset or 0) > (field.lineno, field.col_offset)
        for text, field in pairwise(node.values)
    )


def _unpacks_items(node: ast.AST) -> bool:
    if isinstance(node, ast.DictComp):
        return node.value is None
    return isinstance(node, ast.ListComp | ast.SetComp) and isinstance(node.elt, ast.Starred)
