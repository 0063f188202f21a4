"""The plan's judgement of the old servers' settings, identities and clients."""

from pathlib import Path

import pytest

from zkstore.client.connect_string import Address
from zkstore.control.takeover import checks, plan
from zkstore.control.takeover.checks import Check, Outcome
from zkstore.control.takeover.old_machines import OldServer
from zkstore.control.takeover.old_settings import OldFiles
from zkstore.errors import ZkStoreError
from zkstore.server.access import authentication
from zkstore.server.config import loading
from zkstore.server.takeover import client_settings
from zkstore.server.takeover.client_settings import SUPER_DIGEST, USERS

SERVER = OldServer(1, "127.0.1.1", 2888, 3888, is_voter=True)
LINE = "server.1=127.0.1.1:2888:3888;2181\n"
JAAS = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ann="one" user_bob="two"; };'
SASL = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"


def compare(tmp_path: Path, old: str, new: str, jaas: str = "") -> list[Check]:
    """`old` has Java options and lines of a zoo.cfg, separated by spaces."""
    path = tmp_path / "zoo.cfg"
    path.write_text("\n".join([f"dataDir={tmp_path}", "clientPort=2182", *new.split()]))
    config, _ = loading.load(path, {}, {})
    options = [word for word in old.split() if word.startswith("-D")]
    lines = [word for word in old.split() if word not in options]
    files = OldFiles("\n".join(options), LINE + "\n".join(lines), "1", jaas)
    values = client_settings.of_server(config, authentication.load(config))
    return checks.settings({SERVER: files}, {Address("new", 2182): values})


@pytest.mark.parametrize(
    ("old", "new", "differing"),
    [
        ("", "", ""),
        ("maxClientCnxns=0", "", "maxClientCnxns"),
        ("maxClientCnxns=100", "maxClientCnxns=0", ""),
        ("tickTime=2000", "", "minSessionTimeout maxSessionTimeout"),
        ("maxSessionTimeout=-1", "", ""),
        ("-Djute.maxbuffer=0x400000", "", "jute.maxbuffer"),
        ("-Djute.maxbuffer=0x400000", "jute.maxbuffer=4194304", ""),
        ("jute.maxbuffer=4194304 -Dzookeeper.maxClientCnxns=0", "", ""),
        ("localSessionsEnabled=true", "", "localSessionsEnabled"),
        ("-Dzookeeper.skipACL=yes", "", "skipACL"),
        ("-Dzookeeper.skipACL=yes skipACL=no", "", ""),
        ("skipACL=true", "skipACL=true", "skipACL"),
        ("secureClientPort=2281", "", "secureClientPort ssl.clientAuth"),
        (f"{SASL} -Dzookeeper.sessionRequireClientSASLAuth=true", "", "authProvider sessionRequireClientSASLAuth"),
    ],
)
def test_settings_differ_if_clients_would_notice(tmp_path: Path, old: str, new: str, differing: str) -> None:
    expected = [(name, Outcome.FAILED) for name in differing.split()] or [("settings", Outcome.PASSED)]
    assert [(each.name, each.outcome) for each in compare(tmp_path, old, new)] == expected


def test_a_user_with_another_password_is_named(tmp_path: Path) -> None:
    (check,) = compare(tmp_path, f"-D{USERS}=jaas", "zkstore.saslPasswords=ann=one,bob=other,eve=more", JAAS)
    assert check.outcome is Outcome.FAILED
    assert "new:2182: user bob. Copy" in check.text


@pytest.mark.parametrize("old", [f"-D{USERS}=jaas", f"{SUPER_DIGEST}=hidden", "authProvider.1=org.example.Own"])
def test_what_cannot_be_read_stops_the_takeover_until_it_is_accepted(tmp_path: Path, old: str) -> None:
    (check,) = compare(tmp_path, old, "")
    with pytest.raises(ZkStoreError, match=f"Not checked: {check.name}"):
        checks.conclude([check], ["settings"])
    assert checks.conclude([check], [check.name]).endswith(f"except those you accepted: {check.name}")


@pytest.mark.parametrize(
    ("config", "myid", "outcome"),
    [
        (LINE, "1\n", Outcome.PASSED),
        ("server.1=0.0.0.0:2888:3888", "1", Outcome.PASSED),
        (LINE, "2", Outcome.FAILED),
        ("server.1=127.0.1.1:2889:3889", "1", Outcome.FAILED),
        ("server.1=127.0.9.1:2888:3888", "1", Outcome.NOT_CHECKED),
        ("", "", Outcome.NOT_CHECKED),
    ],
)
def test_a_process_of_another_server_cannot_be_accepted(config: str, myid: str, outcome: Outcome) -> None:
    (check,) = checks.identity({SERVER: OldFiles("", config, myid, "")})
    assert check.outcome is outcome
    assert check.is_accepted(["identity"]) is (outcome is Outcome.NOT_CHECKED)


@pytest.mark.parametrize(("ending", "outcome"), [("", Outcome.PASSED), (";2181", Outcome.FAILED)])
def test_client_addresses_in_the_old_lines_need_a_confirmation(ending: str, outcome: Outcome) -> None:
    check = checks.clients(plan.servers_in(f"server.1=a:2888:3888\nserver.2=b:2888:3888{ending}".encode()))
    assert check.outcome is outcome
    assert checks.conclude([check], ["clients"]).startswith("all checks have passed")
