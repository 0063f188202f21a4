"""`zkstore inspect DIR deleted`: folded rows, pages, and the names of subtrees."""

import json
import shlex
from collections.abc import Iterator

import pytest

from tests.interop.processes import ServerProcess
from tests.offline.inspection.command_line import run
from zkstore.cli.main import main
from zkstore.client import connect_blocking


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    server = ServerProcess(tmp_path_factory.mktemp("deleted") / "data")
    server.start()
    with connect_blocking(f"127.0.0.1:{server.port}") as client:
        for path in ("/q", "/x", "/y", "/kafka", "/kafka/marker", "/kafka/topic", "/kafka/topic/0"):
            client.create(path)
        client.create("/alive", ephemeral=True)
        multi = client.transaction()
        for path in ("/x", "/y", "/kafka/marker", "/kafka/topic/0", "/kafka/topic"):
            multi.delete(path)
        multi.commit()
        for number in range(25):
            client.delete(client.create(f"/q/task{number}"))
    yield server
    server.close()


def rows(server: ServerProcess, *arguments: str) -> list[dict]:
    _, out, _ = run([str(server.data_dir), "deleted", "--json", *arguments])
    return [json.loads(line) for line in out.splitlines()]


def test_a_flood_is_one_row_whose_command_only_lists_it(server: ServerProcess) -> None:
    *others, flood = rows(server)
    assert [each["path"] for each in others] == ["/kafka", "/x", "/y"]
    assert (flood["path"], flood["folded"], flood.keys()) == ("/q", 25, others[0].keys())
    assert "/q  25 znodes below it in 25 deletions (/q/task0, " in run([str(server.data_dir), "deleted"])[1]
    _, out, _ = run(shlex.split(flood["command"])[2:])
    assert out.count("zkstore restore") == 25


def test_a_page_may_end_within_a_txn(server: ServerProcess) -> None:
    first, cursor = rows(server, "--limit", "1")
    assert [first, *rows(server, "--after", cursor["after"])] == rows(server)


def test_an_entry_and_its_restore_name_the_subtrees(server: ServerProcess, capsys: pytest.CaptureFixture[str]) -> None:
    (entry,) = rows(server, "/kafka")
    assert entry["subtrees"] == ["/kafka/topic", "/kafka/marker"]
    command = [*shlex.split(entry["command"].replace("HOST:PORT", f"127.0.0.1:{server.port}"))[1:], "--dry-run"]
    assert main(command) == 0
    assert "--subtree can choose one: /kafka/topic with 1 below, /kafka/marker\n" in capsys.readouterr().err
    assert main(["/kafka/topic" if word == "/kafka" else word for word in command]) == 0
    shown = capsys.readouterr().out
    assert "create /kafka/topic/0" in shown
    assert "marker" not in shown


def test_the_search_for_an_ephemeral_leads_to_its_history(server: ServerProcess) -> None:
    _, _, note = run([str(server.data_dir), "deleted", "/alive"])
    assert "Ephemeral znodes are not listed" in note
    assert "because its session ended" in run(shlex.split(note.rpartition("zkstore inspect ")[2]))[1]
