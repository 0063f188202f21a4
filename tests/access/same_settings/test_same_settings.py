"""Apache ZooKeeper and zkstore get the same folder of settings. Whomever Apache refuses, zkstore refuses too.

TESTS_SETTINGS_SEED chooses other draws.
"""

import os
import random
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from tests.access.same_settings.forms import EFFECTIVE, WITHOUT_EFFECT, Folder, Form
from tests.access.same_settings.strangers import HOST, Ports, admitted
from tests.authority import Authority
from tests.trials import missing, trials
from tests.waiting import wait_until
from tools.harness.servers import under_test
from tools.harness.servers.process import ServerProcess
from zkstore.model.acl import digest_id
from zkstore.testing import environment
from zkstore.testing.ports import free_ports
from zkstore.testing.process import READY

FIRST_SEED: Final = int(os.environ.get("TESTS_SETTINGS_SEED", "0"))
LINES: Final = {name: form for name, form in EFFECTIVE.items() if form.place == "zoo.cfg"}
LIBRARIES: Final = (
    "netty-*[a-z].jar",
    "jetty9-server.jar",
    "jetty9-servlet.jar",
    "servlet-api.jar",
    "jackson-*[a-z].jar",
)
"""Apache's server needs these for TLS and HTTP."""


class Protection(NamedTuple):
    """Settings that shut a stranger out if they are written in one of these forms."""

    stranger: str
    settings: Mapping[str, str]
    forms: Mapping[str, Form] = EFFECTIVE


PROTECTIONS: Final = (
    Protection("only a certificate", {"sessionRequireClientSASLAuth": "true"}),
    Protection("no login", {"enforce.auth.enabled": "true", "enforce.auth.schemes": "x509"}),
    Protection("a made-up digest", {"DigestAuthenticationProvider.enabled": "false"}),
    Protection("old TLS", {"ssl.enabledProtocols": "TLSv1.3"}),
    Protection("HTTP", {"admin.enableServer": "false"}),
    Protection("HTTP from outside", {"admin.serverAddress": HOST}),
    Protection("plain from outside", {"clientPortAddress": HOST}, LINES),
    Protection("TLS from outside", {"secureClientPortAddress": HOST}, LINES),
    Protection("not in the ACL", {"skipACL": "yes"}, WITHOUT_EFFECT),
    Protection("a four-letter word", {"4lw.commands.whitelist": "conf"}, WITHOUT_EFFECT),
    Protection("no certificate", {"ssl.clientAuth": "none"}, WITHOUT_EFFECT),
    Protection(
        "a former super",
        {"DigestAuthenticationProvider.superDigest": digest_id(under_test.SUPER_CREDENTIAL)},
        WITHOUT_EFFECT,
    ),
)


class Site:
    """A folder of settings with a plain, a TLS and an HTTP port, on which one server after another is started."""

    def __init__(self, home: Path) -> None:
        self.folder = Folder(home)
        self._ports = Ports(*free_ports(3))
        self._authority = Authority(home / "keys")
        lines = {
            "dataDir": home / "data",
            "clientPort": self._ports.plain,
            "secureClientPort": self._ports.tls,
            "admin.serverPort": self._ports.http,
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "authProvider.2": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
            "ssl.keyStore.location": self._authority.store(self._authority.server_file, "secret"),
            # By default, Apache ZooKeeper 3.8 has no cipher for TLS 1.3.
            "ssl.ciphersuites": "TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "ssl.keyStore.password": "secret",
            "ssl.trustStore.location": self._authority.ca_file,
        }
        for key, value in lines.items():
            self.folder.write(LINES["a line"], key, str(value))
        users = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob="builder"; };'
        self.folder.write(Form('JVMFLAGS+=" -Djava.security.auth.login.config=<file>"', users))
        # The servers' defaults differ. This source is the lowest on both.
        self.folder.write(EFFECTIVE["Java's variable"], "ssl.enabledProtocols", "TLSv1.2,TLSv1.3")
        self.folder.write(EFFECTIVE["Java's variable"], "admin.serverAddress", "0.0.0.0")

    def admitted_by_zkstore(self) -> set[str] | None:
        """Return None if the start is refused."""
        with self._server("zkstore", under_test.zkstore().command) as server:
            wait_until(lambda: not server.is_running or re.search(READY, server.log()) is not None)
            if server.is_running:
                return admitted(self._ports, self._authority)
            assert server.exit_code == 2, server.log()
            assert re.search(rf"{self.folder.path}/[\w.-]+:\d+: ", server.log().decode())
            return None

    def admitted_by_apache(self) -> set[str]:
        with self._server("apache", apache_command()) as server:
            # This is the last step of its start, after all ports.
            wait_until(lambda: not server.is_running or b"Using checkIntervalMs" in server.log())
            assert server.is_running, server.log()
            return admitted(self._ports, self._authority)

    def _server(self, name: str, command: Sequence[str]) -> ServerProcess:
        home = self.folder.path
        shutil.rmtree(home / "data", ignore_errors=True)
        environ = {**environment.for_servers(), "JVMFLAGS": "", **self.folder.environ}
        return ServerProcess([*command, str(home / "zoo.cfg")], home / f"{name}.log", program=None, environ=environ)


def apache_command() -> list[str]:
    """Let bash run the scripts, as Apache's start script does. Debian's does not read them."""
    program = under_test.apache() or missing("this test needs Debian's package zookeeper")
    java, *_, classpath, main = program.command
    jars = [str(jar) for name in ("slf4j-simple.jar", *LIBRARIES) for jar in Path("/usr/share/java").glob(name)]
    start = shlex.join([java, *under_test.FAST_START_JAVA_OPTIONS, "-cp", ":".join([*jars, classpath])])
    script = f"""
        ZOOCFGDIR=$(dirname "$0")
        for script in "$ZOOCFGDIR"/{{zookeeper-env.sh,java.env}}; do [ ! -f "$script" ] || . "$script"; done
        exec {start} $SERVER_JVMFLAGS $JVMFLAGS {main} "$0"
    """
    return ["bash", "-c", script]


def draw(folder: Folder, seed: int) -> set[str]:
    """Write some protections, and return the strangers whom they shut out."""
    chance = random.Random(seed)
    chosen = chance.sample(PROTECTIONS, chance.randint(1, 4))
    used: list[Form] = []  # Java takes only one options file.
    for protection in chosen:
        for key, value in protection.settings.items():
            forms = [form for form in protection.forms.values() if form not in used or form in LINES.values()]
            # One refusal hides all other protections of its draw.
            [form] = chance.choices(forms, [5 if form.is_read else 1 for form in forms])
            folder.write(form, key, value)
            used.append(form)
    return {protection.stranger for protection in chosen}


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + trials(120)))
def test_whoever_apache_refuses_is_refused_or_the_start_is(tmp_path: Path, seed: int) -> None:
    site = Site(tmp_path)
    shut_out = draw(site.folder, seed)
    theirs = site.admitted_by_apache()
    assert not theirs & shut_out
    assert site.admitted_by_zkstore() in (theirs, None)


@pytest.mark.heavy
def test_without_the_protections_both_servers_admit_every_stranger(tmp_path: Path) -> None:
    site = Site(tmp_path)
    for protection in PROTECTIONS:
        if protection.forms is WITHOUT_EFFECT:
            for key, value in protection.settings.items():
                site.folder.write(EFFECTIVE["an assignment"], key, value)
    everybody = {protection.stranger for protection in PROTECTIONS} | {"a foreign certificate"}
    assert site.admitted_by_apache() == site.admitted_by_zkstore() == everybody


def test_protections_in_scripts_close_every_port_of_a_running_server(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.folder.write(EFFECTIVE["an addition"], "sessionRequireClientSASLAuth", "true")
    site.folder.write(EFFECTIVE["a sourced file"], "admin.serverAddress", HOST)
    site.folder.write(WITHOUT_EFFECT["a comment in an argument file"], "4lw.commands.whitelist", "*")
    assert site.admitted_by_zkstore() == {"HTTP", "plain from outside", "TLS from outside"}
