"""Finds the mutants of a module, and rewrites the module so that `switch.py` can turn on each of them."""

import ast
from collections import Counter
from typing import Final, Literal, NamedTuple

from tools.mutation import scope

type Kind = Literal["sync", "guard", "other"]

SWITCH: Final = "_mutant_switch"
_SIGNS: Final = {ast.Lt: ("<", "<="), ast.LtE: ("<=", "<"), ast.Gt: (">", ">="), ast.GtE: (">=", ">")}
_QUOTED_CHARACTERS_MAX: Final = 70


class Mutant(NamedTuple):
    """One change to the source. Its name has no line number, so that it outlasts edits of other lines."""

    name: str
    kind: Kind
    path: str
    line: int
    number: int


def rewrite(path: str, source: str, first_number: int = 0) -> tuple[str, list[Mutant]]:
    """Return a module's source with switches, and its mutants. `path` is relative to the package."""
    if not scope.may_have_mutants(path, source):
        return source, []
    module = ast.parse(source)
    rewriter = _Rewriter(path, first_number)
    rewriter.visit(module)
    if not rewriter.mutants:
        return source, []
    position = next(index for index, statement in enumerate(module.body) if not _must_come_first(statement))
    module.body[position:position] = ast.parse(f"import zkstore.{SWITCH} as {SWITCH}").body
    return ast.unparse(ast.fix_missing_locations(module)), rewriter.mutants


def _must_come_first(statement: ast.stmt) -> bool:
    match statement:
        case ast.Expr(ast.Constant()) | ast.ImportFrom(module="__future__"):
            return True
    return False


def _expression(source: str) -> ast.expr:
    return ast.parse(source, mode="eval").body


def _quoted(node: ast.AST) -> str:
    return f"`{ast.unparse(node)[:_QUOTED_CHARACTERS_MAX]}`"


def _assigns(node: ast.AST) -> bool:
    return any(isinstance(each, ast.NamedExpr) for each in ast.walk(node))


def _code_of(*nodes: ast.AST) -> str:
    """Return the names that these nodes use, without the words of their messages. A called name ends with `(`."""
    names = []
    for node in (each for top in nodes for each in ast.walk(top)):
        match node:
            case ast.Name(id=name) | ast.Attribute(attr=name):
                names.append(name)
            case ast.Call(ast.Name(id=name) | ast.Attribute(attr=name)):
                names.append(f"{name}(")
    return " ".join(names)


class _Rewriter(ast.NodeTransformer):
    def __init__(self, path: str, first_number: int) -> None:
        self.mutants: list[Mutant] = []
        self._path = path
        self._first_number = first_number
        self._ancestors: list[ast.AST] = []
        self._repeats: Counter[str] = Counter()

    def visit(self, node: ast.AST) -> ast.AST:
        # No input reaches the failure of an assertion, and a message keeps no guarantee.
        if isinstance(node, ast.Assert | ast.JoinedStr):
            return node
        self._ancestors.append(node)
        # A mutant is turned on after the imports, so it can only change what a function does.
        rewritten: ast.AST = super().visit(node) if self._function() else self.generic_visit(node)
        self._ancestors.pop()
        return rewritten

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        called = ast.unparse(node.value.func) if isinstance(node.value, ast.Call) else ""
        if scope.SYNC.fullmatch(called):
            return self._droppable(node, "sync", f"without {_quoted(node)}")
        if self._path.startswith(scope.PERMISSIONS_ONLY) and scope.PERMISSION_CHECK.fullmatch(called):
            return self._droppable(node, "guard", f"without {_quoted(node)}")
        return self.generic_visit(node)

    def visit_Raise(self, node: ast.Raise) -> ast.AST:
        error = node.exc.func if isinstance(node.exc, ast.Call) else node.exc
        change = f"without {_quoted(ast.Raise(error))}"
        code = _code_of(ast.Raise(error))
        parent = self._ancestors[-2]
        if isinstance(parent, ast.If) and node in parent.body:
            change += f" if {_quoted(parent.test)}"
            code += f" {_code_of(parent.test)}"
        kind = self._kind(code)
        return self._droppable(node, kind, change) if kind else node

    def visit_If(self, node: ast.If) -> ast.AST:
        # The body comes first, because a `raise` in it is named after the unchanged condition.
        test = node.test
        last = node.body[-1]
        for block in (node.body, node.orelse):
            for index, statement in enumerate(block):
                rewritten = self.visit(statement)
                assert isinstance(rewritten, ast.stmt)
                block[index] = rewritten
        if isinstance(last, ast.Raise):
            node.test = self._rewritten(test)
        else:
            node.test = self._whole_condition(test, neutral=not isinstance(last, ast.Return | ast.Continue | ast.Break))
        return node

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        node.iter = self._rewritten(node.iter)
        node.ifs = [self._whole_condition(test, neutral=True) for test in node.ifs]
        return node

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        is_and = isinstance(node.op, ast.And)
        if not is_and and self._chooses_a_default(node):
            return self.generic_visit(node)
        node.values = [self._operand(value, neutral=is_and) for value in node.values]
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        kind = self._kind(_code_of(node))
        if not kind or not all(type(each) in _SIGNS for each in node.ops):
            return self.generic_visit(node)
        signs = []
        for each in node.ops:
            sign, moved = _SIGNS[type(each)]
            signs.append((self._add(node, kind, f"`{moved}` in {_quoted(node)}"), sign))
        values = map(self._rewritten, [node.left, *node.comparators])
        return ast.Call(_expression(f"{SWITCH}.compare"), [_expression(repr(tuple(signs))), *values], [])

    def _function(self) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
        functions = (each for each in self._ancestors[::-1] if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef))
        return next(functions, None)

    def _chooses_a_default(self, node: ast.BoolOp) -> bool:
        """Return whether this `or` is no condition, but has the form `value or default`."""
        match self._ancestors[-2], self._function():
            case (ast.If(test) | ast.While(test) | ast.IfExp(test), _) if test is node:
                return False
            case (ast.BoolOp() | ast.UnaryOp(), _) | (ast.Return(), ast.FunctionDef(returns=ast.Name("bool"))):
                return False
        has_condition = any(isinstance(each, ast.Compare | ast.UnaryOp | ast.BoolOp) for each in node.values)
        return not has_condition and not scope.PERMISSION.search(_code_of(node))

    def _kind(self, code: str) -> Kind | None:
        if self._path.startswith(scope.ALL_CONDITIONS):
            return "guard" if scope.GUARD.search(code) else "other"
        if self._path.startswith(scope.PERMISSIONS_ONLY) and scope.PERMISSION.search(code):
            return "guard"
        return None

    def _rewritten(self, node: ast.expr) -> ast.expr:
        rewritten = self.visit(node)
        assert isinstance(rewritten, ast.expr)
        return rewritten

    def _whole_condition(self, test: ast.expr, *, neutral: bool) -> ast.expr:
        """Let a guard be dropped even if it is the only operand of its condition."""
        if not isinstance(test, ast.BoolOp) and self._kind(_code_of(test)) == "guard":
            return self._operand(test, neutral=neutral)
        return self._rewritten(test)

    def _operand(self, node: ast.expr, *, neutral: bool) -> ast.expr:
        kind = self._kind(_code_of(node))
        if not kind or _assigns(node):  # Without the assignment, any test would fail with a NameError.
            return self._rewritten(node)
        number = self._add(node, kind, f"{neutral} for {_quoted(node)}")
        arguments = [ast.Constant(number), ast.Constant(neutral), self._rewritten(node)]
        recorded = ast.Call(_expression(f"{SWITCH}.operand"), arguments, [])
        return ast.IfExp(_expression(f"{SWITCH}.active == {number}"), ast.Constant(neutral), recorded)

    def _droppable(self, node: ast.stmt, kind: Kind, change: str) -> ast.stmt:
        return ast.If(_expression(f"{SWITCH}.keeps({self._add(node, kind, change)})"), [node], [])

    def _add(self, node: ast.stmt | ast.expr, kind: Kind, change: str) -> int:
        definitions = ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
        place = ".".join(each.name for each in self._ancestors if isinstance(each, definitions))
        name = f"{self._path} {place}: {change}"
        self._repeats[name] += 1
        if self._repeats[name] > 1:
            name += f" ({self._repeats[name]})"
        number = self._first_number + len(self.mutants)
        self.mutants.append(Mutant(name, kind, self._path, node.lineno, number))
        return number
