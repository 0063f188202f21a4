"""A protection is applied, or it stops the start. Settings without one start, however they are written."""

import errno
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.access.same_settings.forms import EFFECTIVE, WITHOUT_EFFECT, Folder, Form
from zkstore.control.observing import flags_from_file
from zkstore.errors import ConfigError
from zkstore.server.config import java_options
from zkstore.server.config.config import Config
from zkstore.server.config.image_variables import DEFAULT_HTTP_HOST
from zkstore.server.config.loading import load

KEY = "sessionRequireClientSASLAuth"
NEED = f"-Dzookeeper.{KEY}"
MEMBERS = Form("zkstore.myId=1\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2", place="zoo.cfg")


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    return Folder(tmp_path)


def loaded(folder: Folder) -> Config:
    return load(folder.path / "zoo.cfg", {}, folder.environ)[0]


def refusal(folder: Folder) -> str:
    with pytest.raises(ConfigError) as caught:
        loaded(folder)
    return str(caught.value).replace(f"{folder.path}/", "")


@pytest.mark.parametrize("form", EFFECTIVE.values(), ids=EFFECTIVE)
def test_a_required_login_is_applied_or_its_file_is_named(folder: Folder, form: Form) -> None:
    folder.write(form, KEY, "true")
    if form.is_read:
        assert loaded(folder).require_sasl
    else:
        assert refusal(folder).startswith(("java.env:1: ", "java.env:2: ", "java.env:3: ", "part-1.txt:1: "))


@pytest.mark.parametrize("form", WITHOUT_EFFECT.values(), ids=WITHOUT_EFFECT)
def test_an_option_that_java_would_not_get_leaves_acls_on(folder: Folder, form: Form) -> None:
    folder.write(form, "skipACL", "yes")
    if not form.is_read:
        assert refusal(folder).endswith("move it to zoo.cfg, as skipACL=VALUE")
        folder.write(EFFECTIVE["a line"], "skipACL", "no")
    assert not loaded(folder).skip_acl


@pytest.mark.parametrize("name", sorted(EFFECTIVE | WITHOUT_EFFECT))
def test_the_same_forms_start_if_they_hold_no_protection(folder: Folder, name: str) -> None:
    plain = loaded(folder)
    folder.write((EFFECTIVE | WITHOUT_EFFECT)[name], "preAllocSize", "1024")
    assert loaded(folder) == plain


@pytest.mark.parametrize(
    "text",
    [
        "JVMFLAGS=\"-Xmx$(($(free -m | awk '/Mem/ {print $2}') / 2))m -Dhost=`my-name -f` $EXTRA\"",
        'JVMFLAGS="-Dcom.sun.management.jmxremote.ssl=true -Dcom.sun.management.jmxremote.authenticate=true"',
        'JVMFLAGS="$(java -version 2>&1 | grep -q 17 && echo -XX:+UseZGC)"',
        'JVMFLAGS="-Dzookeeper.sasl.client=false -Dzookeeper.ssl.keyStore.password= -Djava.security.egd=file:/x"',
        'JVMFLAGS="-Djdk.tls.server.protocols=TLSv1.3 -Dcom.sun.net.ssl.checkRevocation=false"',
        'true && JVMFLAGS="-Dzookeeper.skipACL=no -Dzookeeper.admin.enableServer=true"',
        '[ -f "$NOT_SET/more.env" ] && . "$NOT_SET/more.env"',
        "[ -f /no/where ] && JVMFLAGS=@/no/where",
        '. /no/where\n. "$ZOOCFGDIR/java.env"',
        'PORT=$(grep ^secureClientPort= "$ZOOCFGDIR/zoo.cfg")\nulimit -n 65536',
        'export ZOO_ENABLE_AUTH="${ZOO_ENABLE_AUTH:-no}" "${name}=$(< "${!file}")"',
        "echo it's open",
        'CLIENT_JVMFLAGS_SSL="-Dzookeeper.ssl.trustStore.location=/a"\nJVMFLAGS_CLIENT=-Dzookeeper.ssl.protocol=TLS',
        'HERE=$(dirname "$0")\n[ ! -f "${HERE}/local.env" ] || . $HERE/local.env\n. "$HERE"/zkEnv.sh',
        '[ $# = 0 ] || ZOOCFGDIR=$1\ntest -r "$ZOOCFGDIR/java.env" && source "$ZOOCFGDIR/java.env"',
        '[ -f $ZOOBINDIR/local.sh ] && . $ZOOBINDIR/local.sh\nJVMFLAGS="-cp $(my-jars)"',
        'log() { logger "$1"; }\nlog "$(my-name)"\nread -r SIZE < <(my-memory)\nJVMFLAGS=-Xmx$SIZE',
    ],
)
def test_a_script_without_a_protection_starts(folder: Folder, text: str) -> None:
    plain = loaded(folder)
    folder.write(Form(text))
    assert loaded(folder) == plain


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        (Form(f'JVMFLAGS={NEED}=true\nJVMFLAGS="{NEED}=false $JVMFLAGS"'), "java.env:2: "),
        (Form(f"JVMFLAGS={NEED}=true\nSERVER_JVMFLAGS={NEED}=false"), "java.env:2: "),
        (Form(f"if true; then ON=true; else ON=false; fi\nJVMFLAGS={NEED}=$ON"), "java.env:2: "),
        (Form(f"export $(xargs < <file>)\nJVMFLAGS={NEED}=${{ON:-false}}", "ON=true"), "java.env:2: "),
        (Form(f'\nZOOMAIN="-Dx=1\n  {NEED}=true Main"'), "java.env:3: "),
        (Form("JVMFLAGS=-Dzookeeper.SASLAuthenticationProvider.superPassword=$SECRET"), "a part of its value is not"),
        (Form('. "$(find-it)/more.env"'), "java.env:1: zkstore runs no script, so it cannot tell which file"),
        (Form(f"ON=false\nif a; then ON=true; else ON=false; fi\nb && JVMFLAGS={NEED}=$ON"), "java.env:3: "),
        (Form(f'JVMFLAGS={NEED}=false\nJVMFLAGS+=" $(echo {NEED}=true)"'), "java.env:2: "),
        (Form(f'CLIENT_OPTS_AUTH={NEED}=true\nZOOMAIN="$CLIENT_OPTS_AUTH Main"'), "java.env:1: "),
        (Form("cd /no/where && . ./more.env"), "cannot tell which file ./more.env is"),
        (Form(f"echo {NEED}=true | tee <file>\nJVMFLAGS=@<file>", "-Xmx1g"), "java.env:1: "),
        (Form("export ZOO_ENABLE_AUTH=yes"), "does not take ZOO_ENABLE_AUTH from a script"),
        (Form(f"-Dx=it's {NEED}=true -Dy=it's", place="JVMFLAGS"), f"JVMFLAGS: zookeeper.{KEY}: "),
        (Form("@/no/where", place="JVMFLAGS"), "JVMFLAGS: there is no file /no/where"),
        (Form("-Dcom.sun.net.ssl.checkRevocation=true", place="JVMFLAGS"), "zkstore.tlsCrlFile"),
        (Form("-Djava.security.manager", place="JVMFLAGS"), "Java's security policy"),
        (Form("-Djava.security.properties=<file>", "login.config.url.1=file:/j", "JVMFLAGS"), "part-1.txt:1: "),
        (Form("on", place="ZOO_ENABLE_AUTH"), "give yes or no"),
        (Form("zookeeper.skipACL=yes", place="zoo.cfg"), "Apache ZooKeeper ignores this name"),
        (Form("ssl.clientauth=none", place="zoo.cfg"), "Apache ZooKeeper ignores this name"),
        (Form(f"{KEY}=true\nzookeeper.{KEY}=false", place="zoo.cfg"), "zoo.cfg:3: "),
        (Form("admin.forceHttp=true", place="zoo.cfg"), "did you mean admin.forceHttps?"),
        (Form(f"{MEMBERS.text}\nquorum.auth.serverRequireSasl=yes", place="zoo.cfg"), "zkstore.ensembleSecretFile"),
        (Form(f"{MEMBERS.text}\nquorum.auth.serverRequireSASL=true", place="zoo.cfg"), "meant to protect"),
    ],
)
def test_a_protection_that_would_be_lost_stops_the_start(folder: Folder, form: Form, expected: str) -> None:
    folder.write(form)
    assert expected in refusal(folder)


@pytest.mark.parametrize("name", ["an assignment", "a sourced file", "an argument file", "a printed file"])
def test_a_file_of_another_user_stops_the_start(folder: Folder, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.write(EFFECTIVE[name], "snapCount", "70")
    closed = "part-1.txt" if EFFECTIVE[name].second else "java.env"
    read_bytes = Path.read_bytes

    def read_as_other_user(path: Path) -> bytes:  # Modes do not hold for root.
        if path.name == closed:
            raise PermissionError(errno.EACCES, "Permission denied")
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", read_as_other_user)
    assert f"{closed}: cannot be read (Permission denied)" in refusal(folder)


@pytest.mark.parametrize(
    "text", ['HEAP=$(awk "BEGIN {print $MEMORY * 0.7}")', 'HEAP=$(my-memory | sed "s/.*: *//" | grep "kB .*")']
)
def test_a_star_in_a_program_names_no_file(folder: Folder, text: str) -> None:
    for name in ("java.env.orig", ".history"):
        (folder.path / name).write_text(f"JVMFLAGS={NEED}=true\n")
    folder.write(Form(text))
    assert not loaded(folder).require_sasl


def test_a_loop_over_names_finds_each_sourced_file(folder: Folder) -> None:
    (folder.path / "login.env").write_text(f"JVMFLAGS={NEED}=true\n")
    folder.write(Form('for part in login heap; do . "$ZOOCFGDIR/$part.env"; done'))
    assert refusal(folder).startswith("login.env:1: ")


@pytest.mark.parametrize("text", ["if ! . <file>; then exit 1; fi", "if false; then :; elif source <file>; then :; fi"])
def test_a_file_that_is_sourced_as_a_condition_is_read(folder: Folder, text: str) -> None:
    folder.write(Form(text, f"JVMFLAGS={NEED}=true"))
    assert loaded(folder).require_sasl


def test_options_that_a_program_prints_cause_a_warning(folder: Folder) -> None:
    folder.write(Form('JVMFLAGS="-Xmx$(my-memory)"\nJVMFLAGS+=" $(my-options)"'))
    _, [warning] = load(folder.path / "zoo.cfg", {}, {})
    assert "java.env:2: the computed part of JVMFLAGS is ignored" in warning


def test_a_link_to_a_missing_script_stops_the_start(folder: Folder) -> None:
    (folder.path / "environment").mkdir()
    (folder.path / "java.env").symlink_to("/no/where")
    assert refusal(folder).startswith("java.env: cannot be read")


def test_a_condition_around_other_options_leaves_a_grant_sure(folder: Folder) -> None:
    folder.write(Form('JVMFLAGS="-Dzookeeper.superUser=old -Dzookeeper.superUser=new"\ntrue && JVMFLAGS+=" -Xmx1g"'))
    assert loaded(folder).sasl_super_users == {"new"}


@pytest.mark.parametrize(
    "name", ["an addition", "a sourced file", "a file if present", "an argument file", "a default"]
)
def test_a_grant_applies_if_java_would_surely_get_it(folder: Folder, name: str) -> None:
    folder.write(EFFECTIVE[name], "4lw.commands.whitelist", "ruok")
    assert loaded(folder).four_letter_words == {"srvr", "ruok"}


def test_javas_limits_on_tls_must_be_repeated_as_settings(folder: Folder) -> None:
    folder.write(EFFECTIVE["a line"], "secureClientPort", "2281")
    folder.write(Form("JVMFLAGS=-Djdk.tls.server.protocols=TLSv1.3"))
    assert refusal(folder).endswith("set ssl.enabledProtocols in zoo.cfg")
    folder.write(EFFECTIVE["a line"], "ssl.enabledProtocols", "TLSv1.3")
    assert len(loaded(folder).tls_protocols) == 1


def test_a_mounted_file_does_not_drop_the_login_that_a_variable_requires(folder: Folder) -> None:
    folder.environ |= {"ZOO_CONF_DIR": str(folder.path), "ZOO_ENABLE_AUTH": "yes"}
    assert f"write {KEY}=true into that file" in refusal(folder)
    folder.write(EFFECTIVE["a line"], KEY, "true")
    assert loaded(folder).require_sasl


def test_every_source_overrides_the_images_open_http_port(folder: Folder) -> None:
    folder.environ[DEFAULT_HTTP_HOST] = "0.0.0.0"
    assert loaded(folder).admin_host == "0.0.0.0"
    folder.write(EFFECTIVE["Java's variable"], "admin.serverAddress", "127.0.0.1")
    assert loaded(folder).admin_host == "127.0.0.1"


@pytest.mark.parametrize(
    "form", [Form("<value>", place="ZOOCFGDIR"), Form("ZOOCFGDIR=<value>", "", "zookeeper-env.sh")]
)
def test_the_scripts_in_zoocfgdir_count_for_a_file_elsewhere(folder: Folder, form: Form) -> None:
    other = Folder(folder.path / "conf")
    other.path.mkdir()
    other.write(EFFECTIVE["an assignment"], KEY, "true")
    folder.write(form, value=str(other.path))
    assert loaded(folder).require_sasl


def test_debians_defaults_count_for_debians_directory(folder: Folder, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.write(Form("JAVA_OPTS=<option>", place="defaults"), KEY, "true")
    monkeypatch.setattr(java_options, "_DEBIAN_DEFAULTS", folder.path / "defaults")
    assert not loaded(folder).require_sasl
    monkeypatch.setattr(java_options, "_DEBIAN_DIRECTORY", folder.path.parent)
    assert loaded(folder).require_sasl


@pytest.fixture
def defaults(folder: Folder, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the file that stands for /etc/default/zookeeper."""
    monkeypatch.setattr(java_options, "_DEBIAN_DEFAULTS", folder.path / "defaults")
    monkeypatch.setattr(java_options, "_DEBIAN_DIRECTORY", folder.path)
    return folder.path / "defaults"


@pytest.mark.parametrize("quote", ["", '"'])
@pytest.mark.parametrize("before", ["", "-Xmx1g "])
@pytest.mark.parametrize(
    "script", [Form('JVMFLAGS="$JVMFLAGS -Dzookeeper.superUser=ann"'), Form('JVMFLAGS=""', place="environment")]
)
def test_a_file_that_systemd_has_passed_on_starts(
    folder: Folder, defaults: Path, quote: str, before: str, script: Form
) -> None:
    folder.environ["JVMFLAGS"] = f"{before}-Dzookeeper.4lw.commands.whitelist=ruok -Djava.security.auth.login.config=/j"
    folder.environ["CLIENT_JVMFLAGS"] = "-Xmx1g -Dzookeeper.ssl.trustStore.location=/a"
    defaults.write_text("".join(f"{name}={quote}{value}{quote}\n" for name, value in folder.environ.items()))
    folder.write(script)
    config = loaded(folder)
    assert (config.four_letter_words, config.sasl_users_file) == ({"srvr", "ruok"}, Path("/j"))


@pytest.mark.parametrize(
    ("name", "passed"), [("JVMFLAGS", ""), ("JVMFLAGS", f"-Xmx1g {NEED}=false"), ("ZK_OPTS", f"-Xmx1g {NEED}=true")]
)
def test_a_login_in_systemds_file_stops_the_start_unless_it_applies(
    folder: Folder, defaults: Path, name: str, passed: str
) -> None:
    defaults.write_text(f"{name}=-Xmx1g {NEED}=true\n")
    folder.environ[name] = passed
    assert refusal(folder).startswith("defaults:1: ")


def test_systemds_second_file_still_overrides_its_first(folder: Folder, defaults: Path) -> None:
    folder.write(Form(f"JAVA_OPTS={NEED}=false", place="environment"))
    defaults.write_text(f"JAVA_OPTS={NEED}=true\n")
    folder.environ["JAVA_OPTS"] = f"{NEED}=true"
    assert loaded(folder).require_sasl


def test_an_unreadable_form_is_harmless_if_the_same_value_applies(folder: Folder) -> None:
    folder.write(Form("OPTIONS=(-Djava.security.auth.login.config=/jaas)"))
    folder.write(Form("java.security.auth.login.config=/other", place="zoo.cfg"))
    assert refusal(folder).startswith("java.env:1: ")
    folder.write(Form("java.security.auth.login.config=/jaas", place="zoo.cfg"))
    assert loaded(folder).sasl_users_file == Path("/jaas")


def test_a_computed_file_below_a_system_script_causes_only_a_warning(folder: Folder) -> None:
    (folder.path / ".profile").write_text(f". {folder.path}/tool.sh\n")
    (folder.path / "tool.sh").write_text('. "$(find-it)"\n')
    folder.write(Form(f". {folder.path}/.profile"))
    _, [warning] = load(folder.path / "zoo.cfg", {}, {})
    assert "tool.sh:1: found no file" in warning


@pytest.mark.parametrize("schemes", ["digest", "sasl,ip"])
def test_enforce_auth_stands_for_the_images_switch_only_if_it_keeps_strangers_out(folder: Folder, schemes: str) -> None:
    folder.environ |= {"ZOO_CONF_DIR": str(folder.path), "ZOO_ENABLE_AUTH": "yes"}
    folder.write(Form(f"enforce.auth.enabled=true\nenforce.auth.schemes={schemes}", place="zoo.cfg"))
    assert refusal(folder).startswith("ZOO_ENABLE_AUTH: ")
    folder.write(EFFECTIVE["a line"], "enforce.auth.schemes", "sasl")
    assert loaded(folder).enforce_auth


@pytest.mark.parametrize("name", ["KAFKA_OPTS", "KAFKA_HEAP_OPTS", "EXTRA_ARGS"])
@pytest.mark.parametrize("key", [KEY, "enforce.auth.enabled", "admin.needClientAuth"])
def test_a_login_in_an_unread_kafka_variable_stops_the_start(folder: Folder, name: str, key: str) -> None:
    folder.environ[name] = f"@/no/where -Dzookeeper.{key}=true"
    assert refusal(folder).startswith(f"{name}: zookeeper.{key}: it would protect the server")
    folder.environ["SERVER_JVMFLAGS"] = f"-Dzookeeper.{key}=true"
    config = loaded(folder)
    assert config.require_sasl or config.enforce_auth or config.admin_needs_client_auth


@pytest.mark.parametrize(
    ("options", "warns"),
    [
        ("-Xmx1g -Djava.security.auth.login.config=/broker -Dzookeeper.sasl.client=true", False),
        ("-Dzookeeper.ssl.trustStore.location=/a", True),
        (f"{NEED}=true {NEED}=false", True),
        ("@/no/where", True),
    ],
)
def test_a_brokers_variable_changes_nothing(folder: Folder, options: str, warns: bool) -> None:
    config, warnings = load(folder.path / "zoo.cfg", {}, {"KAFKA_OPTS": options})
    assert config == loaded(folder)
    assert [each.partition(":")[0] for each in warnings] == ["KAFKA_OPTS"] * warns


def test_a_sasl_provider_without_users_causes_a_warning(folder: Folder) -> None:
    folder.write(EFFECTIVE["a line"], "authProvider.1", "org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
    _, [warning] = load(folder.path / "zoo.cfg", {}, {})
    assert "nobody can log in by SASL" in warning and "zkEnv.sh" in warning
    assert load(folder.path / "zoo.cfg", {"sasl_users_file": "/jaas"}, {})[1] == []


def test_an_observer_takes_the_protections_of_the_voters_scripts(folder: Folder) -> None:
    folder.write(MEMBERS)
    folder.write(EFFECTIVE["a sourced file"], KEY, "true")
    assert flags_from_file(folder.path / "zoo.cfg")[2:] == ["--require-sasl", "true"]
    folder.write(EFFECTIVE["a computed value"], "enforce.auth.enabled", "true")
    with pytest.raises(ConfigError, match=r"java\.env:2: "):
        flags_from_file(folder.path / "zoo.cfg")


PIECES = [*"\"'`(){}\\;|&<=$ \n", "$(", "${", "<<", "A", "A=", ":-", "JVMFLAGS=", "if ", "for ", "read ", ". ", "eval "]


@settings(deadline=None)
@given(text=st.lists(st.sampled_from(PIECES), max_size=12).map("".join))
def test_no_text_hides_the_protection_after_it(tmp_path_factory: pytest.TempPathFactory, text: str) -> None:
    home = tmp_path_factory.mktemp("script")
    (home / "java.env").write_text(f'{text}\nJVMFLAGS="{NEED}=true"\n')
    with suppress(ConfigError):
        assert load(None, {}, {"ZOOCFGDIR": str(home)})[0].require_sasl
