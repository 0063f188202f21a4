"""`zkstore init` writes a closed ensemble, changes only what it must, and refuses before it writes."""

import base64
import io
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from tests.trials import require
from zkstore.cli.init import main
from zkstore.client import profile
from zkstore.errors import DiskFullError
from zkstore.model.acl import digest_id
from zkstore.provisioning import certificates, change_log, changes, server_files, wheels
from zkstore.provisioning.inventory import Inventory
from zkstore.server.config import loading

ENSEMBLE = Path("ensemble")
Init = Callable[..., str]


def files() -> dict[str, bytes]:
    return {str(path.relative_to(ENSEMBLE)): path.read_bytes() for path in ENSEMBLE.rglob("*") if path.is_file()}


def changed_since(before: dict[str, bytes]) -> set[str]:
    now = files()
    return {Path(name).name for name in before if now[name] != before[name]} - {change_log.NAME}


def release(version: str, backup_script: str = "#!/bin/sh\n", requires: str = "") -> dict[str, bytes]:
    """Return a small stand-in for the program's wheels."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for file in Path(wheels.__file__).with_name("files").iterdir():
            text = backup_script if file.name == "zkstore-backup" else file.read_text()
            archive.writestr(zipfile.ZipInfo(f"zkstore/provisioning/files/{file.name}"), text)
        archive.writestr(zipfile.ZipInfo(f"zkstore-{version}.dist-info/METADATA"), requires)
    return {f"zkstore-{version}-py3-none-any.whl": packed.getvalue()}


def folder_with(name: str, contents: dict[str, bytes]) -> str:
    Path(name).mkdir()
    for file, content in contents.items():
        Path(name, file).write_bytes(content)
    return name


def is_accepted(certificate: str | Path, server: str = "server-zk1", authority: str = "") -> bool:
    """Ask OpenSSL, with a server's authorities and revocation lists, or with another `authority`."""
    require("openssl")
    trust = f"-CAfile {authority}" if authority else f"-CAfile {server}/ca.pem -CRLfile {server}/crl.pem -crl_check"
    command = f"openssl verify -x509_strict {trust} {certificate}"
    return subprocess.run(command.split(), cwd=ENSEMBLE, check=False).returncode == 0


def copy_of(name: str, to: str) -> Path:
    return Path(shutil.copy(ENSEMBLE / name, to)).absolute()


def deployed_in_order() -> list[str]:
    return server_files.order_in((ENSEMBLE / "deploy.sh").read_text())[0]


@pytest.fixture
def init(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Init:
    """Return a function that runs the command, and checks that a failure changes no file."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(wheels, "installed", lambda: release("1.0"))

    def run(arguments: str, code: int = 0) -> str:
        before = files()
        with pytest.raises(SystemExit) as exit_:
            sys.exit(main(shlex.split(arguments)))
        output = "".join(capsys.readouterr())
        assert exit_.value.code == code, output
        assert code in (0, 3) or files() == before
        return output

    return run


@pytest.mark.parametrize(
    ("arguments", "servers", "plain_port"),
    [
        ("zk1", "zk1:2281", None),
        ("--plain-port ZK1.,10.0.0.2 [FD00::3]", "zk1:2281,10.0.0.2:2281,[fd00::3]:2281", 2181),
    ],
)
def test_a_server_takes_its_folder_without_a_warning(init: Init, arguments: str, servers: str, plain_port: int) -> None:
    init(arguments)
    own = ENSEMBLE / "server-zk1"
    flags = {"data_dir": str(own), "ensemble_secret_file": str(own / "secret")}
    config, warnings = loading.load(own / "zoo.cfg", flags, {})
    assert (warnings, config.client_port, config.close_root, config.inherit_acl) == ([], plain_port, True, True)
    supers = profile.load(ENSEMBLE / "client-super")
    assert (supers.server, digest_id(supers.auth[0][1])) == (servers, config.super_digest)


def test_the_authoritys_key_and_supers_password_stay_with_the_operator(init: Init) -> None:
    output = init("zk1 zk2 zk3 --client shop")
    written = files()
    key, password = written["private/authority.pem"].splitlines()[2], written["private/super.auth"].strip()[-48:]
    holders = {name for name, content in written.items() if key in content or password in content}
    assert holders == {"private/authority.pem", "private/super.auth", "client-super/profile.toml"}
    assert password.decode() not in output
    assert [path for path in Path().rglob("*") if path.stat().st_mode & 0o077] == []


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", "name the hosts"),
        ("''", "'' is not a host"),
        ("zk1 zk2:2181", "leave out the port"),
        ("root@zk1", "without a user"),
        ("../zk1", "or a path"),
        ("zk_1", "letters, digits and inner hyphens"),
        ("'zk1;ls'", "letters, digits and inner hyphens"),
        ("zk1..org", "between two dots"),
        ("10.0.0.256", "the name or the IP address"),
        ("0.0.0.0", "the name or the IP address"),
        ("3", "the name or the IP address"),
        ("zk1 ZK1", "zk1 is server 1 already"),
        ("zk1 localhost", "other machines cannot reach"),
        ("zk1 --client ../x", "not a client name"),
        ("zk1 --client a --client-dir here", "absolute path"),
        ("zk1 --valid-for 90", "with its unit"),
        ("zk1 --program /home/me/zkstore", "cannot see home"),
        ("zk1 --kubernetes default", "server 1 is zkstore-1"),
        ("--kubernetes ''", "not a namespace"),
        ("zk1 --wheels nowhere", "no wheel of zkstore"),
        ("zk1 --revoke shop", "--revoke is for an ensemble that exists"),
        ("--add zk4 --rotate secret", "change the servers first"),
    ],
)
def test_bad_arguments_leave_no_folder(init: Init, arguments: str, message: str) -> None:
    assert message in init(arguments, 2)
    assert not ENSEMBLE.exists()


def test_nothing_that_exists_is_overwritten(init: Init, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "there is no ensemble here" in init("--renew", 1)
    init("zk1 zk2 zk3 --client shop")
    assert "an ensemble is here already" in init("zk1 zk2 zk3", 1)
    assert "exists already" in init("zk1 --dir ensemble/private", 1)
    assert "not a folder" in init("zk1 --dir ensemble/inventory.json", 1)
    assert "exists already" in init("--client new --client shop", 1)
    assert "zk2 is server 2 already" in init("--add zk4 zk2", 2)
    assert "at least one server" in init("--remove zk1 zk2 zk3", 2)
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    assert "and you are user 54321" in init("--renew", 1)


@pytest.mark.parametrize("content", ["", "{}", "[1"])
@pytest.mark.parametrize(
    "name",
    ["inventory.json", "server-b/server.pem"]
    + [f"private/{each}" for each in ("authority.pem", "super.auth", "secret", "crl.pem")],
)
def test_a_damaged_file_is_named_and_never_made_anew(init: Init, name: str, content: str) -> None:
    init("a b")
    (ENSEMBLE / name).write_text(content)
    assert name in init("--renew", 1)


@pytest.mark.parametrize("name", ["server-b/server.pem", "server-b/crl.pem", "browser.pem", "server-d/notes"])
def test_what_is_moved_away_as_advised_is_made_anew_and_later_changes_stay(init: Init, name: str) -> None:
    init("a b c")
    init("--client app")
    (ENSEMBLE / name).parent.mkdir(exist_ok=True)
    damaged = re.sub(rb"(?m)^MI", b"AA", files().get(name, b"mine"))
    (ENSEMBLE / name).write_bytes(damaged)
    found = re.search(r"(?s)(\S+): this (?:file|folder) .*Move it away, and run this again", init("--add d", 1))
    assert found
    with (ENSEMBLE / "server-b/zoo.cfg").open("a") as settings:
        settings.write("maxClientCnxns=77\n")
    before = files()
    Path(found[1]).rename("away")
    init("--add d")
    assert (ENSEMBLE / found[1].partition("ensemble/")[2]).exists() and files().get(name) != damaged
    assert b"maxClientCnxns=77" in files()["server-b/zoo.cfg"]
    assert not changed_since({each: before[each] for each in before if each != name}) & {"authority.pem", "secret"}


def test_a_first_run_that_fills_the_disk_can_be_repeated(init: Init, monkeypatch: pytest.MonkeyPatch) -> None:
    def replace_file(path: Path, content: bytes, like: Path | None) -> None:
        if path.name == "client.pem":
            raise DiskFullError("the disk is full")
        path.write_bytes(content)

    with monkeypatch.context() as patch:
        patch.setattr(changes, "replace_file", replace_file)
        init("zk1", 1)
    init("zk1")


def test_a_change_of_servers_keeps_edits_and_secrets_and_reuses_no_id(init: Init) -> None:
    init("zk1 zk2 zk3 --client shop")
    with (ENSEMBLE / "server-zk1/zoo.cfg").open("a") as file:
        file.write("snapCount=5")
    shop = ENSEMBLE / "client-shop/profile.toml"
    shop.write_text(shop.read_text().replace("zk3:2281", "zk3:2281/shop"))
    before = files()
    init("--remove zk3")
    assert "exists already" in init("--add zk3", 1)
    init("--add a b c")
    init("--client other")
    assert server_files.order_in(files()["deploy.sh"].decode()) == (["a", "b", "zk1", "zk2", "c"], ["c"])
    settings = {"zoo.cfg", "profile.toml", "kazoo.json", "java.properties", "prometheus.yml", "deploy.sh"}
    assert changed_since(before) == settings | {*server_files.LISTS, "inventory.json", "issued.json", "browser.pem"}
    assert b'["zk1:8080", "zk2:8080", "a:8080", "b:8080", "c:8080"]' in files()["prometheus/prometheus.yml"]
    assert files()["server-a/myid"] == b"4\n"
    assert b"server.2=zk2:2888:3888\nsnapCount=5\nserver.4=a:2888:3888\n" in files()["server-a/zoo.cfg"]
    inventory = ENSEMBLE / "inventory.json"
    inventory.write_text(json.dumps(json.loads(inventory.read_text()), sort_keys=True))
    init("--remove b")
    assert profile.load(shop).server == "zk1:2281,zk2:2281,a:2281,c:2281/shop"


def test_a_client_needs_its_folder_again_only_if_more_than_the_browsers_authority_is_new(init: Init) -> None:
    init("zk1 --client shop")
    (ENSEMBLE / "client-shop/browser.pem").unlink()
    assert "to their clients again" not in init("--upgrade")
    assert files()["client-shop/browser.pem"] == files()["browser.pem"]
    output = init("--alias lb.example.org")
    assert "to their clients again" not in output
    assert "If you use browser.pem, load it again" in output
    assert "Give these folders to their clients again: client-shop." in init("--renew")


def test_a_renewal_changes_every_certificate_and_no_key(init: Init) -> None:
    init("zk1 --client shop")
    before = files()
    init("--alias lb.example.org")
    assert changed_since(before) == {"inventory.json", "issued.json", "browser.pem", "server.pem"}
    init("--renew")
    assert changed_since(before) == {"inventory.json", "issued.json", "browser.pem", "server.pem", "client.pem"}
    for name in ("server-zk1/server.pem", "client-shop/client.pem"):
        assert files()[name].partition(b"END PRIVATE")[0] == before[name].partition(b"END PRIVATE")[0]
    assert certificates.covers(files()["server-zk1/server.pem"], ["zk1", "lb.example.org"])


def test_a_clients_certificate_cannot_serve_even_under_a_servers_name(init: Init) -> None:
    require("openssl")
    init("zk1 --client zk1")

    def is_valid(purpose: str, name: str) -> bool:
        command = f"openssl verify -x509_strict -purpose {purpose} -CAfile server-zk1/ca.pem {name}-zk1/{name}.pem"
        return subprocess.run(command.split(), cwd=ENSEMBLE, check=False).returncode == 0

    assert is_valid("sslserver", "server") and is_valid("sslclient", "client") and not is_valid("sslserver", "client")


def test_a_clients_settings_name_the_place_where_it_keeps_them(init: Init) -> None:
    init("zk1 --client shop")
    shutil.move(ENSEMBLE / "client-shop", "given")
    init("--client shop --client-dir /etc/bücher")
    assert json.loads(files()["client-shop/kazoo.json"])["ca"] == "/etc/bücher/ca.pem"
    assert rb"location=/etc/b\u00fccher/ca.pem" in files()["client-shop/java.properties"]


def test_a_replacement_keeps_the_id_and_the_edits_and_shuts_the_old_host_out(init: Init) -> None:
    init("zk1 zk2 zk3")
    (ENSEMBLE / "server-zk1/users").write_text("bob = builder")
    assert "zk2 is server 2 already" in init("--replace zk3 zk2", 2)
    assert "zk9 is not a server" in init("--replace zk9 zk4", 2)
    init("--replace zk3 zk4")
    init("--replace zk4 fd00::5 --renew")
    new = {name.removeprefix("server-fd00::5/"): content for name, content in files().items()}
    assert (new["myid"], new["users"], deployed_in_order()) == (b"3\n", b"bob = builder", ["fd00::5", "zk1", "zk2"])
    assert all(b"server.3=[fd00::5]:2888:3888\n" in each for each in (new["zoo.cfg"], new["server-zk2/zoo.cfg"]))
    assert certificates.covers(new["server.pem"], ["fd00::5", "zk4", "zk3"])
    assert [is_accepted(f"server-{host}/server.pem") for host in ("zk3", "zk4", "fd00::5")] == [False, False, True]
    former = copy_of("server-zk2/server.pem", "former.pem")
    init("--replace zk2 zk2")
    assert not is_accepted(former) and is_accepted("server-zk2/server.pem") and deployed_in_order()[0] == "zk2"


def test_the_only_server_is_not_replaced_by_an_empty_one(init: Init) -> None:
    init("zk1")
    assert "empty tree" in init("--replace zk1 zk2", 2)


def test_a_revocation_takes_every_certificate_that_a_client_has_had_and_no_other(init: Init) -> None:
    init("zk1 --client shop --client billing --client zk1")
    first = copy_of("client-shop/client.pem", "first.pem")
    init("--renew")
    second = shutil.move(ENSEMBLE / "client-shop", Path("given").absolute()) / "client.pem"
    assert "names no certificates" in init("--revoke shpo", 2)
    assert "give client-zk1 or server-zk1" in init("--revoke zk1", 2)
    assert "has not issued" in init("--revoke ensemble/server-zk1/ca.pem", 2)
    assert "warning" not in init("--revoke shop")
    init("--renew")
    assert not (is_accepted(first) or is_accepted(second) or (ENSEMBLE / "client-shop").exists())
    assert is_accepted("client-billing/client.pem")


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("client-shop/client.pem", "--revoke shop --client shop"),
        ("client-shop/client.pem", "--revoke former.pem --client shop"),
        ("client-super/client.pem", "--revoke super"),
        ("server-zk2/server.pem", "--revoke ZK2"),
    ],
)
def test_a_holder_that_stays_gets_a_new_key(init: Init, name: str, arguments: str) -> None:
    init("zk1 zk2 --client shop")
    former = copy_of(name, "former.pem")
    init(arguments)
    init("--revoke former.pem")
    assert not is_accepted(former) and is_accepted(name)
    assert files()[name].partition(b"END PRIVATE")[0] != former.read_bytes().partition(b"END PRIVATE")[0]


@pytest.mark.parametrize(
    ("what", "private", "edit", "changed"),
    [
        ("secret", "secret", "0123456789abcdef", {"secret"}),
        ("password", "super.auth", "digest:super:mine", {"super.auth", "zoo.cfg", "profile.toml"}),
    ],
)
def test_all_folders_get_a_new_secret_or_password_or_none_does(
    init: Init, what: str, private: str, edit: str, changed: set[str]
) -> None:
    init("zk1 zk2 zk3")
    before = files()
    (ENSEMBLE / "private" / private).write_text(edit)
    assert f"--rotate {what}" in init("--add zk4", 1)
    (ENSEMBLE / "private" / private).unlink()
    init(f"--rotate {what}")
    init("--add zk4")
    init("--remove zk4")
    assert changed_since(before) - {*server_files.LISTS} == changed | {"inventory.json", "issued.json", "browser.pem"}
    digest = digest_id(profile.load(ENSEMBLE / "client-super").auth[0][1])
    for own in ENSEMBLE.glob("server-*"):
        assert (own / "secret").read_bytes() == files()["private/secret"]
        assert re.findall("superDigest=(.*)", (own / "zoo.cfg").read_text()) == [digest]


@pytest.mark.parametrize("form", ['"{}"', "'{}'", "{}  # ours"])
def test_settings_are_read_as_a_server_reads_them(init: Init, form: str) -> None:
    init("zk1 zk2 zk3")
    file = ENSEMBLE / "server-zk1/zoo.cfg"
    file.write_text(re.sub(r"((?:superDigest|CrlFile|server\.3)=)(.*)", r"\1" + form.format(r"\2"), file.read_text()))
    assert "warning" not in init("--replace zk3 zk4")
    assert f"server.3={form.format('zk4:2888:3888')}\n" in file.read_text()


def test_a_revocation_that_a_server_would_not_read_is_no_success(init: Init) -> None:
    init("zk1 zk2 --client shop")
    with (ENSEMBLE / "server-zk2/zoo.cfg").open("a") as file:
        file.write("zkstore.tlsCrlFile=/etc/pki/ours.crl")
    assert "server-zk2/zoo.cfg has its own zkstore.tlsCrlFile" in init("--revoke shop", 3).splitlines()[-1]


def test_the_browsers_authority_vouches_for_the_servers_and_for_no_other_site(init: Init) -> None:
    init("zk1 dev 10.0.0.3")
    init("--add zk4.example.org --alias lb.example.org")
    assert all(is_accepted(each.absolute(), authority="browser.pem") for each in ENSEMBLE.glob("*/server.pem"))
    assert files()["client-super/browser.pem"] == files()["browser.pem"]
    authority = certificates.Authority(files()["private/authority.pem"], timedelta(days=1))
    for site in ("example.org", "bank.example", "bank.dev", "10.0.0.4", "::2"):
        (ENSEMBLE / "site.pem").write_bytes(authority.issue(site, [site], None))
        assert is_accepted("site.pem") and not is_accepted("site.pem", authority="browser.pem")


def test_prometheus_takes_its_folder(init: Init) -> None:
    require("promtool")
    init("zk1 fd00::2")
    subprocess.run(["promtool", "check", "config", ENSEMBLE / "prometheus/prometheus.yml"], check=True)


def test_only_an_upgrade_changes_the_program_and_it_keeps_edits(init: Init, monkeypatch: pytest.MonkeyPatch) -> None:
    init("zk1 zk2")
    (ENSEMBLE / "server-zk2/zkstore-backup").write_text("mine")
    monkeypatch.setattr(wheels, "installed", lambda: release("2.0", "second"))

    def carried(host: str) -> list[str]:
        return [each.name for each in ENSEMBLE.glob(f"server-{host}/wheels/*.whl")]

    init("--add zk3 --renew")
    assert carried("zk1") == carried("zk3") == [*release("1.0")]
    assert "server-zk2/zkstore-backup has edits, and stays" in init("--upgrade")
    assert "Wrote nothing" in init("--upgrade")
    assert carried("zk1") == carried("zk2") == [*release("2.0")]
    assert [files()[f"server-zk{number}/zkstore-backup"] for number in "123"] == [b"second", b"mine", b"second"]
    init("--wheels ensemble/former-wheels")
    assert carried("zk3") == [*release("1.0")] and files()["server-zk3/zkstore-backup"] == b"#!/bin/sh\n"


def test_wheels_that_no_host_could_run_are_refused(init: Init) -> None:
    init("zk1")
    ((name, whole),) = release("2.0").items()
    for number, (contents, message) in enumerate(
        [
            (release("2.0") | release("3.0"), "zkstore 2.0 and 3.0; keep one release"),
            (release("2.0", requires="Requires-Dist: trio>=0.25\nRequires-Dist: x; extra == 'test'"), "lacks trio."),
            ({name: whole[:-30]}, f"{name} is damaged"),
            (release("0.12.0"), "needs 0.13.0 or later"),
        ]
    ):
        assert message in init(f"--wheels {folder_with(str(number), contents)}", 2)


def test_a_folder_of_the_last_release_goes_on(init: Init) -> None:
    init("--program /opt/zkstore/bin/zkstore zk1 zk2 zk3 --client shop")
    for pattern in ("*/*crl.pem", "private/issued.json", "deploy.sh", "**/browser.pem", "prometheus/*"):
        for file in ENSEMBLE.glob(pattern):
            file.unlink()
    for file in ENSEMBLE.glob("*/zoo.cfg"):
        file.write_text(re.sub(r".*CrlFile.*\n", "", file.read_text()))
    inventory = json.loads(files()["inventory.json"])
    del inventory["former_hosts"], inventory["templates"]
    (ENSEMBLE / "inventory.json").write_text(json.dumps(inventory))
    before = files()
    first = copy_of("client-shop/client.pem", "first.pem")
    assert "warning" not in init("--renew")
    assert changed_since(before) == {"inventory.json", "server.pem", "client.pem"}  # So no server restarts.
    assert "An earlier certificate of client-shop may stay valid" in init("--revoke shop")
    assert b"\nzkstore.tlsCrlFile=/etc/zkstore/crl.pem\n" in files()["server-zk2/zoo.cfg"] and not is_accepted(first)
    assert len(x509.load_pem_x509_crl(files()[f"server-zk2/{server_files.EMPTY_LIST}"])) == 0


def test_a_lost_folder_begins_anew_and_trusts_the_old_certificates_until_told(init: Init) -> None:
    init("zk1 zk2 zk3 --client shop --client gone --alias lb")
    init("--revoke gone")
    assert "is here already" in init("--recover", 1)
    lost = ENSEMBLE.rename("lost").absolute()
    for host in ("zk2", "zk3"):
        shutil.copytree(lost / f"server-{host}", ENSEMBLE / f"server-{host}", ignore=lambda *_: ["myid", "wheels"])
    assert "warning" not in init("--recover --client shop")
    inventory = Inventory.from_json(files()["inventory.json"].decode())
    assert (inventory.servers, inventory.aliases) == ({"zk1": 1, "zk2": 2, "zk3": 3}, ["lb"])
    assert files()["server-zk1/secret"] == (lost / "private/secret").read_bytes()
    assert is_accepted(lost / "client-shop/client.pem") and not is_accepted(lost / "client-gone/client.pem")
    assert is_accepted("client-shop/client.pem") and is_accepted(
        "server-zk2/server.pem", authority="client-shop/ca.pem"
    )
    assert is_accepted("server-zk2/server.pem", authority=str(lost / "client-shop/ca.pem"))
    assert "An earlier certificate of server-zk1 may stay valid" in init("--replace zk1 zk1")
    assert "first --renew" in init("--revoke former-authority", 2)
    init("--renew")
    init("--revoke former-authority")
    assert is_accepted("server-zk2/server.pem") and not is_accepted(lost / "client-shop/client.pem")


def test_pods_take_a_new_secret_in_two_rounds(init: Init) -> None:
    init("--kubernetes shop --client shop")
    former = files()["kubernetes/secret"].strip()
    assert init("--rotate secret").count("rollout restart") == 2
    new = files()["kubernetes/secret"].strip()
    for name, secrets in ("secret-first.yaml", new + b"," + former), ("secret.yaml", new):
        assert b"ensemble-secret: " + base64.b64encode(secrets) + b"\n" in files()[f"kubernetes/{name}"]
    assert "restart" not in init("--revoke shop")
    assert base64.b64encode(files()["private/crl.pem"]) in files()["kubernetes/secret.yaml"]


def test_a_new_password_is_also_for_the_charts_backups(init: Init) -> None:
    init("--kubernetes shop")
    assert "kubectl -n shop create secret generic zkstore-super " in init("--rotate password")
    assert "zkstore-super" not in init("--renew")


def test_pods_change_in_steps_that_keep_a_majority(init: Init) -> None:
    init("--kubernetes shop")
    assert "lose its majority" in init("--add zkstore-4 zkstore-5 zkstore-6 zkstore-7", 2)
    assert "replicas: 5" in init("--add zkstore-4 zkstore-5")
    assert certificates.covers(files()["kubernetes/server.pem"], ["zkstore", "zkstore-5.zkstore-headless.shop.svc"])
    assert "lose its majority" in init("--remove zkstore-4 zkstore-5", 2)
    assert "replicas: 4" in init("--remove zkstore-5")


@pytest.mark.parametrize("unit", ["zkstore.service", "zkstore-backup.service"])
def test_systemd_rates_the_exposure_of_a_service_at_two_or_less(init: Init, unit: str) -> None:
    require("systemd-analyze")
    init("zk1")
    command = ["systemd-analyze", "security", "--offline=true", "--threshold=20", ENSEMBLE / "server-zk1" / unit]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and unit not in done.stderr, done


@pytest.mark.parametrize(
    ("first", "change", "joining"),
    [
        ("zk1", "--add zk2 zk3", {"zk2", "zk3"}),
        ("zk1 zk2 zk3", "--replace zk1 zk4 --replace zk3 zk3", {"zk4", "zk3"}),
        ("zk1 zk2 zk3", "--revoke zk2", set()),
    ],
)
def test_only_new_hosts_are_no_founders_also_after_later_runs(init: Init, first: str, change: str, joining) -> None:
    for arguments in (first, change, "--renew", "--client shop"):
        init(arguments)
    hosts = json.loads(files()["inventory.json"])["servers"]
    counts = {host: files()[f"server-{host}/zoo.cfg"].count(b"\nzkstore.founders=none\n") for host in hosts}
    assert counts == {host: int(host in joining) for host in hosts}


def test_new_pods_leave_the_founding_to_the_first(init: Init) -> None:
    for arguments in ("--kubernetes default", "--add zkstore-4", "--add zkstore-5"):
        init(arguments)
    assert files()["kubernetes/zoo.cfg"].count(b"\nzkstore.founders=1\n") == 1


def test_a_client_with_a_new_key_must_get_it_before_the_deploy(init: Init) -> None:
    assert "Before you deploy" not in init("zk1 --client mail")
    assert "Before you deploy" in init("--revoke mail --client mail")


def test_the_new_parents_of_a_folder_have_the_usual_mode(init: Init) -> None:
    Path("usual").mkdir()
    init("--dir a/b zk1")
    assert Path("a").stat().st_mode == Path("usual").stat().st_mode
    assert Path("a/b").stat().st_mode & 0o777 == 0o700
