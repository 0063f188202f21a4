"""Sweeps a pytest item: runs it in a forked process once for each fault at each of its requests.

For pytest and its plugins, the item remains a single test. Its setup creates only the fixtures that it shares with
other tests, and the sweep runs before its call phase. Each forked run goes through pytest's own setup, call and
teardown with all their hooks, and fails if any of these phases fails. If a run has failed, the item's call only reports
that.

A shared fixture may check something at its teardown, but it has seen none of the forked runs. So a test with shared
fixtures runs once more in this process. That run must not affect later tests.
"""

import gc
import logging
import multiprocessing
import sys
import tempfile
import threading
from collections.abc import Callable, Generator
from contextlib import nullcontext
from copy import copy
from functools import partial
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from multiprocessing.process import BaseProcess
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

import pytest
from _pytest.runner import runtestprotocol

from zkstore.errors import ConfigError
from zkstore.testing import servers  # noqa: F401 - Otherwise every run would import the server again.
from zkstore.testing.proxy import Proxy
from zkstore.testing.requests import PROGRAM_FAULTS
from zkstore.testing.sweep import report
from zkstore.testing.sweep.cases import Plan, parse_case, parse_faults
from zkstore.testing.sweep.runner import Results, Trial, sweep

_ARGUMENTS: Final = (
    "faults", "depth", "window", "jobs", "timeout_s", "duration_s", "session_timeout_s", "allow_unreached"
)  # fmt: skip
_JOBS: Final = 6  # Several runs can overlap, because a run mostly waits for its client to reconnect.
_ATTACH: Final = pytest.StashKey[Callable[[Proxy], None]]()  # schedules a run's faults; set only where a case is run
_PLAN: Final = pytest.StashKey[Plan]()
_PORTS: Final = pytest.StashKey[list[int]]()
_HAS_SHARED_FIXTURES: Final = pytest.StashKey[bool]()
_RUNNERS: Final = ("_pytest.tmpdir", "_pytest.cacheprovider", "_pytest.fixtures", "anyio", "pytest_asyncio", "xdist")
"""The shared fixtures of these modules check nothing, so the test need not run again in this process for them."""
_ENDING_S: Final = 1.0  # how long a thread or process gets to end before it counts as left running
_DEPTH_MAX: Final = 8  # how many references deep `_refers_to_port` searches
_WORDING: Final = report.Wording(
    "--zk-fault",
    "zk_proxy.address",
    "zk_sweep(allow_unreached=True)",
    "call zk_proxy.wait_until_healed(), and then wait for what you expect",
)


def prepare(item: pytest.Function, marker: pytest.Mark) -> None:
    """Replace the item's setup and teardown."""
    if _ATTACH in item.stash:  # This is a forked run, or one for the debugger.
        return
    try:
        plan = _plan_of(item, marker)
    except ConfigError as error:
        vars(item).update(setup=partial(pytest.fail, f"zk_sweep: {error}", pytrace=False), teardown=lambda: None)
        return
    if plan.only is not None and (item.config.getoption("usepdb", False) or item.config.getoption("trace", False)):
        item.stash[_ATTACH] = lambda proxy: _inject(plan, proxy)  # A debugger needs this process's terminal.
    else:
        item.stash[_PLAN] = plan
        vars(item).update(setup=partial(_set_up_shared, item), teardown=lambda: None)


def sweep_before_call(item: pytest.Function) -> None:
    """Sweep a prepared item. Then replace its call with the verdict, or set it up for an ordinary run."""
    if _ATTACH in item.stash:
        return
    plan = item.stash[_PLAN]
    with tempfile.TemporaryDirectory(prefix="zkstore-coverage-") as folder:
        coverage = _Coverage(Path(folder))
        leftover = Path(folder, "leftover")
        results = sweep(partial(_run, item, coverage, leftover), plan)
        coverage.merge()
        left = leftover.read_text() if leftover.exists() else ""
    if results.is_interrupted:
        raise KeyboardInterrupt
    remark = f"; its shared fixtures saw no run, because it leaves {left} running" if left else ""
    verdict = _verdict(item, plan, results, remark)
    if verdict or plan.only is not None or left or _HAS_SHARED_FIXTURES not in item.stash:
        vars(item).update(runtest=verdict or (lambda: None))
        return
    _restore_methods(item)
    item.addfinalizer(partial(_forget_modules, item, set(sys.modules)))
    item.addfinalizer(item.teardown)
    capture = item.config.pluginmanager.getplugin("capturemanager")
    with capture.item_capture("setup", item) if capture else nullcontext():
        item.setup()


def _forget_modules(item: pytest.Function, before: set[str]) -> None:
    """Unload the user's modules that this run has imported, if any of them refers to one of the run's ports.

    Later tests then import the modules again, and so do not use a stale address.
    """
    new = {
        name: vars(module)
        for name, module in sys.modules.copy().items()
        if name not in before and _is_users_module(name, module)
    }
    values = [each for names in new.values() for key, each in names.items() if key != "__builtins__"]
    if _refers_to_port(values, item.stash.get(_PORTS, [])):
        sys.meta_path.insert(0, _Forgotten({name: sys.modules.pop(name) for name in new}))
        for name in new:
            parent, _, child = name.rpartition(".")
            getattr(sys.modules.get(parent), "__dict__", {}).pop(child, None)


def _is_users_module(name: str, module: ModuleType) -> bool:
    """Return whether a module has a file, and is not part of zkstore, the standard library or an installed package."""
    package, _, _ = name.partition(".")
    if package == "zkstore" or package in sys.stdlib_module_names:
        return False
    file = getattr(module, "__dict__", {}).get("__file__")
    return bool(file and "-packages" not in file)


def _refers_to_port(values: list[object], ports: list[int]) -> bool:
    """Search `values`, and the objects that they refer to, for a number or a string that contains one of the ports."""
    for _ in range(_DEPTH_MAX):
        if any(type(each) in (int, str) and str(port) in str(each) for each in values for port in ports):
            return True
        inner = [each for each in values if not issubclass(type(each), ModuleType | FunctionType | logging.Logger)]
        values = list({id(each): each for each in gc.get_referents(*inner)}.values())
    return False


class _Forgotten(Loader):
    """An import hook for the modules that `_forget_modules` has unloaded.

    Some modules cannot be imported twice, for example because they register metrics. If the second import fails, the
    hook restores the original module.
    """

    def __init__(self, modules: dict[str, ModuleType]) -> None:
        self._modules = modules

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        spec = copy(getattr(self._modules.get(name), "__spec__", None))
        if spec is not None:
            spec.loader = copy(spec.loader)  # runpy and pkgutil need the original loader's other methods.
            vars(spec.loader).update(create_module=self.create_module, exec_module=self.exec_module)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        former = self._modules.pop(name)
        del sys.modules[name]
        try:
            import_module(name)
        except Exception:
            logging.getLogger(__name__).warning("%s cannot be imported again, so it stays", name, exc_info=True)
            sys.modules[name] = former


def attach(item: pytest.Item, proxy: Proxy) -> None:
    """Schedule the faults of the current run at the proxy."""
    if _ATTACH in item.stash:
        item.stash[_ATTACH](proxy)
    else:
        item.stash[_PORTS] = [*proxy._ports, *(each.address[1] for each in proxy._upstreams)]
        _inject(item.stash[_PLAN], proxy)


def _restore_methods(item: pytest.Function) -> None:
    for name in ("setup", "teardown", "runtest"):
        vars(item).pop(name, None)


def _inject(plan: Plan, proxy: Proxy) -> None:
    proxy.session_timeout_s = plan.session_timeout_s
    for fault, point in plan.only or ():
        proxy.inject(fault, point)


def _plan_of(item: pytest.Function, marker: pytest.Mark) -> Plan:
    if unknown := [*marker.args, *(name for name in marker.kwargs if name not in _ARGUMENTS)]:
        raise ConfigError(f"{unknown[0]!r} is not one of its keyword arguments: {', '.join(_ARGUMENTS)}")
    if "zk_proxy" not in item.fixturenames:
        raise ConfigError("the test needs the fixture zk_proxy, and has to connect to zk_proxy.address")
    options = {"jobs": _JOBS, "overlaps_waits": "jobs" not in marker.kwargs, **marker.kwargs}
    if "faults" in options:
        options["faults"] = parse_faults(options["faults"])
    only = item.config.getoption("zk_fault")
    plan = Plan(**options, only=None if only is None else parse_case(only))
    faults_of_case = [fault for fault, _ in plan.only or ()]
    if chosen := [each for each in (*plan.faults, *faults_of_case) if each in PROGRAM_FAULTS]:
        raise ConfigError(f"{chosen[0]} needs a program in a process of its own; use `zkstore sweep`")
    return plan


def _set_up_shared(item: pytest.Function) -> None:
    names = list(item.fixturenames)
    if "zk_ensemble" not in names:
        # zk_proxy requests zk_server only when it runs, so pytest lists neither that fixture nor its dependencies.
        names.append("zk_server")
    for name in names:
        known = item._fixtureinfo.name2fixturedefs.get(name)  # This also covers parametrized arguments.
        definitions = known or item.session._fixturemanager.getfixturedefs(name, item)
        if not definitions:
            continue
        if definitions[-1].scope == "function":
            names += [each for each in definitions[-1].argnames if each not in names]
        elif name in ("zk_server", "zk_ensemble", "zk_proxy"):
            pytest.fail(f"zk_sweep: each run needs its own {name}, so give it the scope function", pytrace=False)
        else:
            item._request.getfixturevalue(name)
            if not definitions[-1].func.__module__.startswith(_RUNNERS):
                item.stash[_HAS_SHARED_FIXTURES] = True


def _verdict(item: pytest.Function, plan: Plan, results: Results, remark: str) -> Callable[[], object] | None:
    """Return a call that skips or fails the test, or None if the sweep has passed."""
    if results.runs and results.runs[0].skip_reason and not results.failed:
        return partial(pytest.skip, results.runs[0].skip_reason)
    item.user_properties.append(("zk_sweep", report.summary(results) + remark))
    if problem := report.failures(results, _WORDING) or report.why_void(results, plan, _WORDING):
        if plan.jobs > 1 and any(not run.is_reached for run in results.failed):
            problem += "\n\nRuns overlap. If they share files, ports or a database, use zk_sweep(jobs=1)."
        return partial(pytest.fail, problem, pytrace=False)
    return None


def _run(item: pytest.Function, coverage: _Coverage, leftover: Path, trial: Trial) -> None:
    """Run the item afresh. Its changes to pytest's state affect only the forked process."""
    config = item.config
    coverage.divert(trial)
    item.stash[_ATTACH] = trial.attach
    if config.getoption("zk_fault"):
        logging.getLogger().addHandler(logging.StreamHandler())
    item._request.getfixturevalue("tmp_path_factory")._basetemp = trial.folder.resolve()
    _restore_methods(item)
    state = item.session._setupstate
    del state.stack[item]
    for finalizers, _ in state.stack.values():
        finalizers.clear()  # The parent tears its own fixtures down.
    item._initrequest()

    config.option.tbstyle = "short"
    config.option.runxfail = True  # An xfail mark is about the whole sweep.
    if (capture := config.pluginmanager.getplugin("capturemanager")) is not None:
        # Turn off pytest's capturing, because all runs would share its files. Each run has its own output file
        # instead, which can be read even after a hang.
        _kept_open = capture._global_capturing  # The reference keeps those files from being closed.
        capture._global_capturing = None
        capture._method = "no"
        capture.start_global_capturing()
    for hook in (config.hook.pytest_runtest_logreport, config.hook.pytest_exception_interact):
        hook._hookimpls.clear()  # The terminal, xdist and the debugger belong to the parent.
    config.pluginmanager.register(_Reports(trial))

    runtestprotocol(item, nextitem=item.parent)  # type: ignore[arg-type]
    state.teardown_exact(None)  # fixtures of a wider scope that only this run has asked for
    if not trial.has_faults and _HAS_SHARED_FIXTURES in item.stash and (left := _left_running()):
        leftover.write_text(left)


def _left_running() -> str:
    """Return the name of a thread or process that would keep Python from exiting, or "" if there is none.

    An idle thread of a pool does not count, because it ends by itself.
    """
    workers: list[threading.Thread | BaseProcess] = [*threading.enumerate(), *multiprocessing.active_children()]
    for each in workers:
        if not each.daemon and each not in (threading.main_thread(), threading.current_thread()):
            each.join(_ENDING_S)
            frame = sys._current_frames().get(each.ident or 0)
            if each.is_alive() and (frame is None or frame.f_globals["__name__"] != "concurrent.futures.thread"):
                return each.name
    return ""


class _Reports:
    """The plugin that turns a run's reports into its result."""

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        self._is_expected = False

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, object, object]:
        made = yield
        self._is_expected = call.excinfo is not None and call.excinfo.errisinstance(pytest.xfail.Exception)
        return made

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        crash = getattr(report.longrepr, "reprcrash", None)
        message = report.longreprtext if crash is None else crash.message
        if report.skipped or self._is_expected:
            if not hasattr(report, "context"):  # A skipped subtest does not skip its test.
                # A skip's `longrepr` is (file, line, reason).
                self._trial.skip(report.longrepr[2] if isinstance(report.longrepr, tuple) else message)
        elif not report.passed:
            self._trial.fail(message.strip() or f"its {report.when} has failed", report.longreprtext)


class _Coverage:
    """Merges the coverage data of the forked runs into this process's data, if coverage.py is active."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._module: Any = sys.modules.get("coverage")
        coverage_class = getattr(self._module, "Coverage", None)
        current = coverage_class.current() if coverage_class else None
        self._collector: Any = getattr(current, "_collector", None)

    def divert(self, trial: Trial) -> None:
        """In a forked run, write the coverage data to a file of that run, for `merge` to read."""
        if (collector := self._collector) is None:
            return
        path = self._folder / trial.folder.name

        def save() -> None:
            collector.flush_data()
            if path.exists():
                path.rename(path.with_suffix(".whole"))  # `merge` must not read the partial file of a killed run.

        collector.use_data(self._module.CoverageData(str(path)), collector.static_context)
        trial.at_exit = save

    def merge(self) -> None:
        for path in self._folder.glob("*.whole"):
            data = self._module.CoverageData(str(path))
            data.read()
            self._collector.covdata.update(data)
