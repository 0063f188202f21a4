"""Every command and route is run beside the programs, or is excused with a reason."""

import shlex
from collections.abc import Iterable

import pytest

from tests.in_use.curator import curator_command
from tests.in_use.ensemble import EnsembleInUse
from tests.in_use.large_writes import LARGE_WRITES
from tests.in_use.single_commands import EXCUSED, FOR_ANY_SERVERS, FOR_THREE_SERVERS, Call
from tools.harness.in_use import laws
from tools.harness.in_use.task import Asked
from zkstore.admin import http_routes
from zkstore.admin.commands.table import COMMANDS as ADMIN_COMMANDS
from zkstore.cli.inspect.program import COMMANDS as INSPECTIONS
from zkstore.cli.main import COMMANDS
from zkstore.cli.shell.commands import COMMANDS as SHELL_COMMANDS
from zkstore.net.http.routes import Route, Routes
from zkstore.server.service import Service
from zkstore.testing.servers import Server
from zkstore.web import factory

WITH_OWN_TESTS = ("sweep", "shell reconfig")
ALIASES = ("snap", "rest", "shed", *(alias for command in ADMIN_COMMANDS for alias in command.names[1:]))


def routes_of(service: Service) -> list[Route]:
    admin = [route for source in http_routes.SOURCES for route in source(service.view)]
    return [*admin, *factory.for_server(service).routes]


def test_each_command_and_route_is_either_run_or_excused() -> None:
    with Server() as server:
        routes = server.run(routes_of)
    existing = {
        *COMMANDS.keys() - {"inspect"},
        *(f"inspect {name}" for name in INSPECTIONS),
        *(f"shell {name}" for name in SHELL_COMMANDS),
        *(f"{route.method} {route.path}" for route in routes if route.path.removeprefix("/commands/") not in ALIASES),
    }

    def as_in_the_table(name: str) -> str:
        method, _, path = name.partition(" ")
        return f"{method} {Routes(routes).find(method, path).path}" if path.startswith("/") else name

    calls = [call for calls in (*FOR_ANY_SERVERS.values(), FOR_THREE_SERVERS) for call in calls]
    run = {as_in_the_table(name) for call in calls for name in call.names}
    run.update(WITH_OWN_TESTS, *(write.runs for write in LARGE_WRITES.values()))
    assert existing - run == EXCUSED.keys(), "add what is new to single_commands.py or large_writes.py"


def run_all(ensemble: EnsembleInUse, calls: Iterable[Call]) -> None:
    surprises = []
    for call in calls:
        ensemble.transcript.clear()
        outcome = call.run(ensemble)
        ensemble.require_none(laws.after_task(ensemble.task, outcome))
        if call.succeeds not in (None, outcome.is_success):
            surprises.append(f"{call.line} should {'succeed' if call.succeeds else 'fail'}: {outcome.last_line}")
    assert not surprises, "\n".join(surprises)


@pytest.mark.thorough
@pytest.mark.parametrize("name", FOR_ANY_SERVERS)
def test_the_laws_hold_on_one_server(ensemble: EnsembleInUse, name: str) -> None:
    run_all(ensemble, FOR_ANY_SERVERS[name])


@pytest.mark.heavy
@pytest.mark.parametrize("name", [*FOR_ANY_SERVERS, "ensemble"])
def test_the_laws_hold_on_three_servers(ensemble: EnsembleInUse, name: str) -> None:
    run_all(ensemble, FOR_ANY_SERVERS.get(name, FOR_THREE_SERVERS))


@pytest.mark.heavy
def test_the_laws_hold_while_a_member_is_reset_and_changes_its_role(ensemble: EnsembleInUse) -> None:
    servers = ensemble.servers
    with servers.stopped(3) as member:
        run_all(ensemble, [Call(f"reset {member.data_dir}")])
    line = servers.ensemble.network.line(3)
    as_observer = line.replace(";", ":observer;")
    run_all(ensemble, [Call(f"shell reconfig -add '{as_observer}'"), Call(f"shell reconfig -add '{line}'")])


@pytest.mark.heavy
def test_the_laws_hold_while_a_curator_program_is_swept(ensemble: EnsembleInUse) -> None:
    program = shlex.join([*curator_command(), "publish"])
    run_all(ensemble, [Call(f"sweep --server $SERVERS --faults expired-after -- {program}", Asked(scratch=("/",)))])
