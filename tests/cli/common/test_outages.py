"""What `undo` and `restore` do while their server is away."""

from zkstore.cli.common import finishing
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.restoring import executor
from zkstore.testing.servers import Server


def test_a_restore_says_that_it_waits_and_finishes_once_its_server_is_back(monkeypatch, capsys):
    write, warn = executor._Run.write, finishing.Writes._warn_of_outage

    async def crash_and_write(*arguments):
        monkeypatch.setattr(executor._Run, "write", write)
        server.crash()
        await write(*arguments)

    def warn_and_start(*arguments):
        warn(*arguments)
        server.start()

    monkeypatch.setattr(finishing, "_WARN_AFTER_S", 0)
    monkeypatch.setattr(executor._Run, "write", crash_and_write)
    monkeypatch.setattr(finishing.Writes, "_warn_of_outage", warn_and_start)
    with Server() as server:
        with connect_blocking(server.address) as client:
            client.create("/a", b"value")
        target = ["--to", server.address, "--auth", "digest:ops:pw"]  # The owner's login would end with the server.
        assert main(["restore", str(server.data_dir), "--subtree", "/a", "--as", "/b", *target]) == 0
        with connect_blocking(server.address) as client:
            assert client.get("/b")[0] == b"value"
    assert f"waiting, because no server of {server.address} answers" in capsys.readouterr().err
