"""Sweeps a pytest item.

For pytest and its plugins it stays one test. Its setup makes only the fixtures that it shares with other tests, and its
call is the sweep. Each forked run then does the real setup, call and teardown.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

import pytest

import zkstore.testing.servers  # noqa: F401 - Otherwise every run would import the server again.
from zkstore.errors import ConfigError
from zkstore.testing.proxy import Proxy
from zkstore.testing.sweep import report
from zkstore.testing.sweep.cases import Plan, parse_case, parse_faults
from zkstore.testing.sweep.runner import Trial, sweep

_ARGUMENTS: Final = ("faults", "depth", "window", "jobs", "timeout_s", "duration_s")
_JOBS: Final = 6  # A run mostly waits for its client to reconnect.
_ATTACH: Final = pytest.StashKey[Callable[[Proxy], None]]()


def prepare(item: pytest.Function, marker: pytest.Mark) -> None:
    """Replace the item's setup and call."""
    try:
        plan = _plan_of(item, marker)
    except ConfigError as error:
        vars(item).update(setup=partial(pytest.fail, f"zk_sweep: {error}", pytrace=False))
        return
    if plan.only is not None and (item.config.getoption("usepdb", False) or item.config.getoption("trace", False)):
        item.stash[_ATTACH] = lambda proxy: _inject(plan, proxy)  # A debugger needs this process's terminal.
    else:
        vars(item).update(setup=partial(_set_up_shared, item), runtest=partial(_sweep, item, plan))


def attach(item: pytest.Item, proxy: Proxy) -> None:
    """Order the faults of the current run."""
    item.stash[_ATTACH](proxy)


def _inject(plan: Plan, proxy: Proxy) -> None:
    for fault, point in plan.only or ():
        proxy.inject(fault, point)


def _plan_of(item: pytest.Function, marker: pytest.Mark) -> Plan:
    if unknown := [*marker.args, *(name for name in marker.kwargs if name not in _ARGUMENTS)]:
        raise ConfigError(f"{unknown[0]!r} is not one of its keyword arguments: {', '.join(_ARGUMENTS)}")
    if "zk_proxy" not in item.fixturenames:
        raise ConfigError("the test needs the fixture zk_proxy, and has to connect to zk_proxy.address")
    options = {"jobs": _JOBS, **marker.kwargs}
    if "faults" in options:
        options["faults"] = parse_faults(options["faults"])
    only = item.config.getoption("zk_fault")
    return Plan(**options, only=None if only is None else parse_case(only))


def _set_up_shared(item: pytest.Function) -> None:
    for name in item.fixturenames:
        if (definitions := item._fixtureinfo.name2fixturedefs.get(name)) and definitions[-1].scope != "function":
            if name in ("zk_server", "zk_ensemble", "zk_proxy"):
                pytest.fail(f"zk_sweep: each run needs its own {name}, so give it the scope function", pytrace=False)
            item._request.getfixturevalue(name)


def _sweep(item: pytest.Function, plan: Plan) -> None:
    results = sweep(partial(_run, item), plan)
    if results.is_interrupted:
        raise KeyboardInterrupt
    if results.runs and results.runs[0].skip_reason and not results.failed:
        pytest.skip(results.runs[0].skip_reason)
    item.user_properties.append(("zk_sweep", report.summary(results)))
    if problem := report.failures(results, "--zk-fault") or report.why_void(results, "zk_proxy.address"):
        if plan.jobs > 1 and any(not run.is_reached for run in results.failed):
            problem += "\n\nRuns overlap. If they share files, ports or a database, use zk_sweep(jobs=1)."
        pytest.fail(problem, pytrace=False)


def _run(item: pytest.Function, trial: Trial) -> None:
    def passes(step: Callable[[], None]) -> bool:
        if (error := pytest.CallInfo.from_call(step, "call").excinfo) is None:
            return True
        if isinstance(error.value, pytest.skip.Exception | pytest.xfail.Exception):
            trial.skip(str(error.value))
        else:
            trial.fail(error.exconly(tryshort=True), str(item._repr_failure_py(error, "short")))
        return False

    del vars(item)["setup"], vars(item)["runtest"]
    item.stash[_ATTACH] = trial.attach
    if item.config.getoption("zk_fault"):
        logging.getLogger().addHandler(logging.StreamHandler())
    item._request.getfixturevalue("tmp_path_factory")._basetemp = trial.folder.resolve()
    if passes(item.setup) and passes(item.runtest):
        passes(item._request.getfixturevalue("zk_proxy").check)
    # With the item's parent as the next one, only the fixtures of this run are torn down.
    passes(partial(item.session._setupstate.teardown_exact, item.parent))  # type: ignore[arg-type]
