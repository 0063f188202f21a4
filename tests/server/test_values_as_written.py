"""Setting values as people write them: with quotes, comments and spaces around them, and paths that do not exist."""

import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkstore.admin import four_letter_words
from zkstore.errors import ConfigError
from zkstore.server.config import value_parsers
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.config.value_cleanup import QUOTES, clean_value, split_words, strip_invisible
from zkstore.settings import plain

pytestmark = pytest.mark.thorough

BARE = st.from_regex(r"/?[A-Za-z0-9_.-]+(/[A-Za-z0-9_. -]*[A-Za-z0-9_.-])*", fullmatch=True)
WORDS = st.from_regex(r"[a-z][A-Za-z.]{0,9}", fullmatch=True)
BLANKS = st.text(" \t", max_size=3)


def load_text(directory: Path, text: str | bytes, name: str = "zoo.cfg") -> tuple[Config, list[str]]:
    path = directory / name
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    config, warnings = load(path, {}, {})
    return config, [line.removeprefix(f"{path}:") for line in warnings]


def refusal(directory: Path, text: str | bytes, name: str = "zoo.cfg") -> str:
    with pytest.raises(ConfigError) as caught:
        load_text(directory, text, name)
    return str(caught.value).removeprefix(f"{directory / name}:")


@settings(deadline=None)
@given(value=BARE, invisible=st.text("\u00a0\u200b\u3000\ufeff \t", max_size=4), end=st.sampled_from(["", ";", ","]))
def test_invisible_characters_at_the_ends_are_not_part_of_a_value(value: str, invisible: str, end: str) -> None:
    for written in (f"{invisible}{value}{end}{invisible}", f'{invisible}"{value}"{end}'):
        assert clean_value(written, may_have_comment=False).value == value
    assert strip_invisible(invisible + value + invisible) == value


@settings(deadline=None)
@given(
    items=st.lists(st.tuples(WORDS, BARE), min_size=2, max_size=5), between=st.sampled_from([" ", "\n", "  ", " \t"])
)
def test_variables_hold_items_with_blanks_between_and_quotes_round_any_part(
    items: list[tuple[str, str]], between: str
) -> None:
    bare = [f"{key}={value}" for key, value in items]
    assert split_words(between.join(f'"{item}"' for item in bare)) == bare
    assert split_words(between.join(f"{key}='{value}'" for key, value in items)) == bare
    without_blanks = [item for item in bare if " " not in item]
    assert split_words(f'"{between.join(without_blanks)}"') == without_blanks


def test_a_comma_holds_a_list_together_but_not_two_settings() -> None:
    found = split_words("4lw=ruok, mntr, stat -Dx=1, -Dy=2 a=3, b=4")
    assert found == ["4lw=ruok, mntr, stat", "-Dx=1,", "-Dy=2", "a=3,", "b=4"]


@settings(deadline=None)
@given(value=BARE, quote=st.sampled_from(["", *QUOTES]), before=BLANKS, behind=BLANKS, comment=st.text())
def test_quotes_blanks_and_a_comment_are_no_part_of_a_value(
    value: str, quote: str, before: str, behind: str, comment: str
) -> None:
    written = f"{before}{quote}{value}{QUOTES.get(quote, '')}{behind}"
    assert clean_value(written, may_have_comment=True) == (value, "")
    assert clean_value(f"{written} #{comment}", may_have_comment=True).value == value
    assert clean_value(f"{written} #{comment}", may_have_comment=True).note


def test_quotes_that_belong_to_a_value_stay_and_so_does_a_secret(tmp_path: Path) -> None:
    assert clean_value('a "b" c', may_have_comment=True).value == 'a "b" c'
    assert clean_value("a#b", may_have_comment=True).value == "a#b"
    for written in ('"a #1"', "'a'", "a # the old one"):
        config, [warning] = load_text(tmp_path, f"dataDir=x\nSASLAuthenticationProvider.superPassword={written}")
        assert config.sasl_super_password == written
        assert (
            warning == "2: SASLAuthenticationProvider.superPassword: taken as it is written, with its quotes and all"
            " that follows"
        )
    _, warnings = load_text(tmp_path, "dataDir=x\nSASLAuthenticationProvider.superPassword=a#'1;")
    assert warnings == []


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("dataDir=${user.home}/zk", "${user.home} is not replaced here"),
        ("dataDir=$HOME/zk", "$HOME is not replaced here"),
        ("dataLogDir=/srv/{{ cluster }}/zk", "{{ cluster }} is not replaced here"),
        ("ssl.keyStore.location=%ZOO_HOME%/zk.pem", "%ZOO_HOME% is not replaced here"),
        ("dataDir=<data directory>", "<data directory> is not replaced here"),
        ("dataDir=C:/zookeeper", "this looks like a Windows path"),
        ("dataDir=\\\\\\\\nas\\\\zookeeper", "this looks like a Windows path"),
        ("dataDir=D:\\new\\data", "a backslash is an escape here"),
        ("dataDir=zk\\data", "the value is zkdata; give a path of this machine with /"),
        ("dataDir=file:///var/lib/zk", "not a URL"),
        ("dataDir=/srv/zk, clientPort=2181", "alone; clientPort has a line of its own"),
        ("dataDir=/srv/zk clientPort=2181", "alone; clientPort has a line of its own"),
        ("dataDir=C:\\zookeeper\\data\\\ntickTime=2000", "makes the next one, tickTime, a part of its value"),
        ('dataDir="/srv/zk', "without quotes; one quote is not closed"),
        ("dataDir=/srv/zk // the snapshots", "a comment has a line of its own"),
        ("dataDir=/srv/{env}/zk", "{env} is not replaced here"),
        ("dataDir=%(data)s/zk", "%(data)s is not replaced here"),
        ("dataDir=__ZK_DATA__", "__ZK_DATA__ is not replaced here"),
        ("dataDir=%S/zk", "%S is not replaced here"),
        ("dataDir=/srv/[% site %]/zk", "[% site %] is not replaced here"),
        ("dataLogDir=null", "only if the server has never had one"),
        ("dataDir=/srv/zk1,/srv/zk2", "and no more than one"),
        ("dataDir=/srv/zk*", "and no more than one"),
        ("dataDir=[/srv/zk]", "without brackets"),
        ("dataDir=~nobody-has-this-name/zk", "the home directory of ~nobody-has-this-name is unknown"),
    ],
)
def test_a_path_that_names_nothing_here_is_refused_with_its_line(tmp_path: Path, line: str, complaint: str) -> None:
    assert complaint in refusal(tmp_path, f"clientPort=2181\n{line}")
    assert refusal(tmp_path, f"clientPort=2181\n{line}").startswith(f"2: {line.partition('=')[0]}")


@pytest.mark.parametrize("mark", ["\u200b", "\u00ad", "\u202a", "\u200e", "\u2060"])
def test_zero_width_characters_do_not_change_a_setting_directory_or_server(tmp_path: Path, mark: str) -> None:
    text = f"data{mark}Dir={mark}/srv/{mark}zk\nserver.{mark}1=zk1:28{mark}88:3888{mark}\nstandaloneEnabled=false\n"
    config, _ = load_text(tmp_path, f"{text}zkstore.myId=1")
    assert config.data_dir == Path("/srv/zk")
    assert config.ensemble is not None
    assert config.ensemble.membership.format().startswith("server.1=zk1:2888:3888:participant\n")


def test_a_tilde_is_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    assert load(None, {"data_dir": "~/zk"}, {})[0].data_dir == tmp_path / "zk"


def test_data_that_is_stored_under_an_odd_name_is_found_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for written in ('"zk"', "zk #1", "${zk}", "~"):
        Path(written).mkdir()
        (Path(written) / "format").write_text("")
        assert load_text(tmp_path, f"dataDir={written}")[0].data_dir == Path(written)


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("jute.maxbuffer=-1", "frame_bytes_max", Config().frame_bytes_max),
        ("maxClientCnxns=", "connections_per_address_max", 60),
        ("snapCount=", "checkpoint_txns", 100_000),
        ("autopurge.snapRetainCount=0", "snapshots_kept", 1),
        ("snapCount=-7", "checkpoint_txns", 2),
        ("globalOutstandingLimit=0", "outstanding_requests_max", 1),
        ("minSessionTimeout=0", "session_timeout_ms_min", 1),
        ("admin.serverAddress=", "admin_host", "127.0.0.1"),
        ("admin.serverPort=", "admin_port", 8080),
        ("znode.container.maxPerMinute=", "container_reaps", Config().container_reaps),
        ("ssl.quorum.keyStore.passwordPath=", "ensemble", None),
        ("X509AuthenticationProvider.superUser=", "x509_super_user", None),
        ("metricsProvider.httpHost=", "metrics_host", "127.0.0.1"),
        ("jute.maxbuffer=0x7fffffff", "frame_bytes_max", 1 << 30),
        ("4lw.commands.whitelist=ruok stats", "four_letter_words", frozenset({"ruok", "srvr"})),
    ],
)
def test_a_value_out_of_range_is_clamped_and_reported(tmp_path: Path, line: str, field: str, value: object) -> None:
    config, [warning] = load_text(tmp_path, f"dataDir=x\n{line}")
    assert getattr(config, field) == value
    assert warning.startswith(f"2: {line}: ")


@pytest.mark.parametrize("number", ["0", "-1", "-5"])
def test_a_number_that_means_no_limit_is_not_taken_as_the_smallest_limit(tmp_path: Path, number: str) -> None:
    config, warnings = load_text(tmp_path, f"dataDir=x\nadmin.idleTimeout={number}\nclientPortListenBacklog={number}")
    assert (config.admin_idle_timeout_ms, config.listen_backlog, warnings) == (2**31 - 1, None, [])


@settings(deadline=None)
@given(st.integers(1, 2**31 - 1))
def test_numbers_are_read_as_java_reads_them(number: int) -> None:
    read = plain.whole_number(1)
    arabic = str(number).translate({48 + digit: 0x660 + digit for digit in range(10)})
    assert read(f"+{number}") == read(f"{number:012}") == read(hex(number)) == read(arabic) == number


@settings(deadline=None)
@given(st.floats(0, 1))
def test_a_ratio_is_read_in_every_notation(value: float) -> None:
    for text in (repr(value), f"{value}d", f"+{value}", f"{value:e}"):
        assert plain.ratio(text) == pytest.approx(value)


@settings(deadline=None)
@given(words=st.sets(st.sampled_from(sorted(value_parsers.FOUR_LETTER_WORDS)), min_size=1), data=st.data())
def test_words_may_have_anything_between_them(words: set[str], data: st.DataObject) -> None:
    between = data.draw(st.sampled_from([",", " ", ", ", "\t", ";", " | ", '","']))
    assert value_parsers.four_letter_words(between.join(words)) == words


def test_all_words_that_are_answered_are_known() -> None:
    assert {word.decode() for word in four_letter_words.WORDS} == value_parsers.FOUR_LETTER_WORDS


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_may_come_from_any_editor(tmp_path: Path, encoding: str, end: str) -> None:
    for name, lines in [
        ("zoo.cfg", ["# Größe", "dataDir=/srv/zk", "tickTime=3000"]),
        ("zk.TOML", ["# Größe", 'data_dir = "/srv/zk"', "tick_ms = 3000"]),
    ]:
        config, warnings = load_text(tmp_path, end.join(lines).encode(encoding), name)
        assert (config.data_dir, config.tick_ms, warnings) == (Path("/srv/zk"), 3000, [])


@pytest.mark.parametrize("encoding", ["latin-1", "cp1250", "cp850"])
def test_only_a_comment_may_be_in_an_old_encoding(tmp_path: Path, encoding: str) -> None:
    for text in ("# für Müller\ndataDir=/srv/zk", "dataDir=/srv/zk # für Müller"):
        assert load_text(tmp_path, text.encode(encoding))[0].data_dir == Path("/srv/zk")
    assert refusal(tmp_path, "clientPort=1\ndataDir=/srv/für".encode(encoding)).startswith("2: dataDir: ")
    assert refusal(tmp_path, "a = 1\ndata_dir = '/srv/für'".encode(encoding), "a.toml").startswith("2: data_dir: ")


@pytest.mark.parametrize("key", ["server1", "server_1", "Server.1", "sever.1", "zk1", "server[1]"])
def test_a_line_that_is_nearly_a_servers_is_refused(tmp_path: Path, key: str) -> None:
    complaint = refusal(tmp_path, f"dataDir=x\n{key}=zk1:2888:3888;2181")
    assert re.match(r"2: .*did you mean server\.1\?", complaint)


@pytest.mark.parametrize(
    "line", ["servers=a:2888:3888,b:2888:3888", "cluster.nodes = a:2888:3888;2181 b:2888:3888;2181"]
)
def test_several_servers_on_one_line_do_not_leave_each_standalone(tmp_path: Path, line: str) -> None:
    assert refusal(tmp_path, line).endswith("did you mean server.1, server.2 and so on, with a line for each?")


def test_a_dynamic_file_that_is_not_there_is_named_with_the_line_that_names_it(tmp_path: Path) -> None:
    assert refusal(tmp_path, "dataDir=x\ndynamicConfigFile=zoo.dynamic").startswith(
        "2: dynamicConfigFile=zoo.dynamic: no such file"
    )


@pytest.mark.parametrize(
    "text",
    [
        "export dataDir=/srv/zk\nset tickTime=3000",
        "dataDir: /srv/zk\ntickTime 3000",
        "\ufeffdataDir\u00a0=\u00a0/srv/zk\n\u200btickTime=3000;",
        "dataDir=/old\ndataDir=/srv/zk\ntickTime=3000\ntickTime=3000",
    ],
)
def test_a_setting_is_known_in_whatever_form_it_was_copied(tmp_path: Path, text: str) -> None:
    config, _ = load_text(tmp_path, text)
    assert (config.data_dir, config.tick_ms) == (Path("/srv/zk"), 3000)


def test_the_last_of_two_values_counts_and_is_reported_unless_they_are_equal(tmp_path: Path) -> None:
    _, [warning] = load_text(tmp_path, "dataDir=/a\ntickTime=1\ndataDir=/b\ntickTime=1")
    assert warning == f"3: dataDir: {tmp_path}/zoo.cfg:1: dataDir sets it too; the last value applies"


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("```toml\ntick_ms = 1000\n```", "so remove it"),
        ("tick_ms\u00a0= 1000", "retype it"),
        ("data_dir = /srv/zk", "in TOML, text needs quotes"),
    ],
)
def test_a_toml_error_is_explained_where_the_parser_does_not(tmp_path: Path, text: str, hint: str) -> None:
    assert hint in refusal(tmp_path, text, "zk.toml")


@pytest.mark.parametrize("table", ["zkstore", "server", "zookeeper", "settings"])
def test_settings_may_stand_below_a_heading_in_toml(tmp_path: Path, table: str) -> None:
    config, warnings = load_text(tmp_path, f'[{table}]\ndata_dir = "/srv/zk"\nautopurge.snapRetainCount = 4', "a.toml")
    assert (config.data_dir, config.snapshots_kept, warnings) == (Path("/srv/zk"), 4, [])


@pytest.mark.parametrize("text", ['{"dataDir": "/srv/zk"}', "<configuration>\n<property/>", '\n  {"a":1}'])
def test_a_file_of_another_kind_is_refused_and_nothing_served_elsewhere(tmp_path: Path, text: str) -> None:
    assert "this is JSON or XML; give a zoo.cfg" in refusal(tmp_path, text)


@pytest.mark.parametrize("content", ["", "\n \n", "\0" * 512])
def test_an_empty_file_does_not_mean_the_defaults(tmp_path: Path, content: str) -> None:
    assert "there is nothing in this file" in refusal(tmp_path, content)


@pytest.mark.parametrize("key", ["datadir", "DataDir", "DATADIR"])
def test_capitals_do_not_matter_where_no_line_has_the_right_ones(tmp_path: Path, key: str) -> None:
    config, notes = load_text(tmp_path, f"{key}=/srv/zk")
    assert (config.data_dir, notes[0].rpartition(":")[2]) == (Path("/srv/zk"), " taken for dataDir")
    assert load_text(tmp_path, f"dataDir=/srv/zk\n{key}=/elsewhere")[0].data_dir == Path("/srv/zk")


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("sslQourum=true", "sslQuorum"),
        ("secureClientPorts=2281", "secureClientPort"),
        ("clientPortAdress=127.0.0.1", "clientPortAddress"),
        ("enforce.auth.enable=true", "enforce.auth.enabled"),
        ("sessionRequireSASLAuth=yes", "sessionRequireClientSASLAuth"),
    ],
)
def test_nobody_is_served_without_the_protection_that_a_misspelt_line_asks_for(
    tmp_path: Path, line: str, meant: str
) -> None:
    assert refusal(tmp_path, line).endswith(f"it may be meant to protect; did you mean {meant}?")
    assert "ignored" in load_text(tmp_path, f"{line.partition('=')[0]}=false\ndataDir=/srv")[1][0]


def test_settings_that_say_nothing_ask_for_nothing(tmp_path: Path) -> None:
    lines = ["ssl.keyStore.password=", "ssl.trustStore.location=", "ssl.trustStore.password=", "secureClientPort=-1"]
    assert load_text(tmp_path, "\n".join([*lines, "dataDir=/srv"]))[0].tls_ca_file is None
    config, [note] = load_text(tmp_path, "clientPortAddress=\ndataDir=/srv")
    assert config.client_host == "127.0.0.1"  # as Apache's server takes it
    assert "only this machine can connect" in note
    assert "clients need a port" in refusal(tmp_path, "clientPort=-1")


@pytest.mark.parametrize("name", ["CLIENT_PORT", "client-port", "Client_Port"])
def test_toml_may_name_settings_as_variables_and_flags_do(tmp_path: Path, name: str) -> None:
    config, notes = load_text(tmp_path, f'data-dir = "/srv/zk"\n{name} = 2191', "zk.toml")
    assert (config.data_dir, config.client_port) == (Path("/srv/zk"), 2191)
    assert notes == ["1: data-dir: taken for dataDir", f"2: {name}: taken for clientPort"]


@pytest.mark.parametrize(
    "text", ["broker.id=0\nlog.dirs=/var/lib/kafka", "ZOO_MY_ID=1\nZOO_TICK_TIME=2000", "dataDir\uff1d/srv/zk"]
)
def test_a_file_without_any_server_setting_is_refused(tmp_path: Path, text: str) -> None:
    assert "none of its lines is a setting of a server" in refusal(tmp_path, text)


@pytest.mark.parametrize("line", ["dataDir==/srv/zk", "dataDir => /srv/zk"])
def test_no_directory_is_made_whose_name_begins_with_a_sign(tmp_path: Path, line: str) -> None:
    assert refusal(tmp_path, line).endswith("give the path of a directory after one =")


@pytest.mark.parametrize("key", ["data.Dir", "dataDri", "dataDirs"])
def test_a_data_directory_under_a_misspelt_name_is_not_passed_over(tmp_path: Path, key: str) -> None:
    assert refusal(tmp_path, f"{key}=/srv/zk") == f"1: {key}=/srv/zk: no setting has this name; did you mean dataDir?"
    assert load_text(tmp_path, f"{key}=/srv/zk\ndataDir=/srv/zk")[0].data_dir == Path("/srv/zk")


def test_a_name_that_nobody_has_filled_in_is_refused(tmp_path: Path) -> None:
    for line in ("server.1=${ZK_1}:2888:3888", "clientPortAddress=$POD_IP", "server.1={{ host }}:2888:3888"):
        assert "is not replaced here" in refusal(tmp_path, f"dataDir=x\n{line}")


def test_quorum_limits_do_not_concern_a_standalone_server(tmp_path: Path) -> None:
    assert load_text(tmp_path, "dataDir=x\ninitLimit=0\nsyncLimit=-1")[1] == []


def test_units_are_for_bytes(tmp_path: Path) -> None:
    assert load_text(tmp_path, "dataDir=x\njute.maxbuffer=4MB")[0].frame_bytes_max == 4 << 20
