"""Commands that change or compare a live server work when it requires client certificates."""

from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.cli.main import main
from zkstore.testing.servers import Server


def test_a_tree_is_compared_restored_and_undone_over_tls(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    authority = Authority(tmp_path / "tls")
    tls = ["--ca", str(authority.ca_file), "--cert", str(authority.client("alice"))]
    data_dir, backup = str(tmp_path / "data"), str(tmp_path / "now.zkb")
    with Server(
        data_dir=data_dir,
        port_unification="true",
        tls_certificate_file=str(authority.server_file),
        tls_ca_file=str(authority.ca_file),
        enforce_auth="true",
        enforce_auth_schemes="x509",
    ) as server:

        def shell(*command: str) -> int:
            return main(["shell", "-server", server.address, *tls, *command])

        assert shell("create", "/app", "one") == 0
        assert main(["backup", data_dir, backup]) == 0
        assert shell("set", "/app", "two") == 0
        compare = ["diff", backup, server.address, "--path", "/app"]
        assert main([*compare, *tls]) == 1
        assert main(["restore", backup, "--to", server.address, "--subtree", "/app", "--overwrite", *tls]) == 0
        assert main([*compare, *tls]) == 0
        assert shell("set", "/app", "three") == 0
        capfd.readouterr()
        assert main(["undo", data_dir, "--subtree", "/app", "--since", "1m ago", "--to", server.address, *tls]) == 0
        assert main(compare) == 2
        assert "log in" in capfd.readouterr().err
