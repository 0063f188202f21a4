"""Which tests a run takes. Markers decide; pyproject.toml says what each means.

A plain `pytest` runs before every change, so it leaves out the `thorough` and the `heavy` tests. To run these, set
`CI=true`, name their marker with `-m`, or name their file. The `long` tests need `-m long`.
A gate instead names one of the parts in `gates.py`.
"""

import re
from pathlib import Path
from typing import Final

import pytest

from tests.plugins import gates
from tests.trials import IN_CI
from zkstore import native

SLOW: Final = frozenset({"thorough", "heavy"})

AGAIN: Final = {"python-alone": {"request_path", "python_alone"}, "other-hosts": {"localhost"}}
"""The release gate's second runs, and the markers of the tests that each takes."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=list(gates.PARTS), help="take this part of a gate")
    parser.addoption("--again", choices=list(AGAIN), help="take the tests that a gate runs a second time in this way")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.again == "python-alone" and (native.is_allowed() or not IN_CI):
        raise pytest.UsageError("--again=python-alone needs CI=true and ZKSTORE_COMPILED=false")


def pytest_report_header(config: pytest.Config) -> list[str]:
    build = native.used_build()
    lines = [f"the C extension is used ({build} build)" if build else "the C extension is not used"]
    return lines if _takes_slow_tests(config) else [*lines, "slow tests are left out; CI=true runs them too"]


def _asked_markers(config: pytest.Config) -> set[str]:
    return set(re.findall(r"\w+", config.option.markexpr))


def _takes_slow_tests(config: pytest.Config) -> bool:
    return IN_CI or bool(config.option.again or config.option.part) or not SLOW.isdisjoint(_asked_markers(config))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker the import of files that the part has no test in."""
    if config.option.part and collection_path.suffix == ".py":
        return gates.omits(config.option.part, collection_path.relative_to(config.rootpath).as_posix()) or None
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Runs after `-m` and `-k` have selected."""
    named = {Path(argument.partition("::")[0]).resolve() for argument in config.args}
    markers = {item: {marker.name for marker in item.iter_markers()} for item in items}
    if config.option.part:
        taken = [item for item in items if gates.part_of(item.nodeid, markers[item]) == config.option.part]
        if config.args_source is not pytest.Config.ArgsSource.ARGS and not config.option.keyword:
            gates.require_whole(config.option.part, [item.nodeid for item in taken])
    else:
        taken = [item for item in items if "long" not in markers[item] or "long" in _asked_markers(config)]
    if config.option.again:
        taken = [item for item in taken if AGAIN[config.option.again] & markers[item]]
    if not _takes_slow_tests(config) and "long" not in _asked_markers(config):
        # If you ask for nothing but slow tests, you want them.
        taken = [item for item in taken if SLOW.isdisjoint(markers[item]) or item.path in named] or taken
    config.hook.pytest_deselected(items=list(markers.keys() - set(taken)))
    items[:] = taken
