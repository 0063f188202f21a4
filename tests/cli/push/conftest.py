"""A push, a folder and a program, each in a chroot of zkstore and of Apache."""

import os
import uuid
from contextlib import closing

import pytest
from kazoo.client import KazooClient

from tests.cli.push.fleet import Fleet
from tests.cli.push.steps import write
from tests.interop.processes import ServerProcess
from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S
from zkstore.cli.main import main
from zkstore.deploy.formats.reports import Report


@pytest.fixture(scope="module", params=["zkstore", pytest.param("apache", marks=pytest.mark.heavy)])
def hosts(request, tmp_path_factory):
    home = tmp_path_factory.mktemp("push")
    if request.param == "apache":
        require_apache()
    server = ApacheServer(home) if request.param == "apache" else ServerProcess(home / "data")
    server.start()
    yield server.hosts
    server.kill() if request.param == "apache" else server.close()


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def chroot():
    return f"/{uuid.uuid4()}"


@pytest.fixture
def program(hosts, chroot):
    client = KazooClient(hosts, auth_data=[("digest", "ops:pw")])
    client.start(DEADLINE_S)
    client.create(chroot)
    client.chroot = chroot
    yield client
    client.stop()
    client.close()


@pytest.fixture
def fleet(request, hosts, chroot, program, tmp_path):
    """A fleet without hosts, whose first push, v1, has named the group."""
    with closing(getattr(request, "param", Fleet)(hosts + chroot, program, tmp_path)) as made:
        made.push_v1()
        yield made


@pytest.fixture
def folder(tmp_path):
    write(tmp_path / "config", {"limit": b"5\n", "nginx/site.conf": b"listen 80;\nroot /a;\n"})
    return tmp_path / "config"


@pytest.fixture
def push(hosts, chroot, program, folder, capsys):
    def run(*flags, code=0, source=folder, path="/shop"):
        try:
            result = main(["push", str(source), path, "--server", hosts + chroot, *map(str, flags)])
        except SystemExit as leaving:
            result = leaving.code
        said = "".join(capsys.readouterr())
        assert result == code, said
        return said

    return run


@pytest.fixture
def report(program, chroot):
    def send(host, path="/shop", *, behind=0, problem="", **options):
        zxid = (program.exists(path) or program.exists("/shop")).mzxid - behind
        data = Report((chroot + path).rstrip("/"), zxid, problem, host).encode()
        if program.exists(f"/followers/{host}"):
            program.set(f"/followers/{host}", data)
        else:
            program.create(f"/followers/{host}", data, ephemeral=True, **options)

    program.create("/followers")
    return send
