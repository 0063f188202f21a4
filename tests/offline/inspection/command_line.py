"""Runs a command, and captures its output."""

from contextlib import redirect_stderr, redirect_stdout
from io import StringIO

from zkstore.cli.inspect.program import main


def run(arguments: list[str]) -> tuple[int, str, str]:
    """Run a command in this process, so that any crash is noticed. Return its exit code and output."""
    out, errors = StringIO(), StringIO()
    with redirect_stdout(out), redirect_stderr(errors):
        code = main(arguments)
    return code, out.getvalue(), errors.getvalue()
