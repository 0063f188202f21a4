"""Parsing of command lines, options, paths and ACLs, compatible with zkCli.sh."""

import pytest

from zkstore.cli.shell import program
from zkstore.cli.shell.commands import COMMANDS
from zkstore.cli.shell.help_pages import PAGES, overview, wants_help
from zkstore.cli.shell.syntax import CommandLine, UsageError, check_path, parse_acl, split
from zkstore.model.acl import Acl


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("get /a", ["get", "/a"]),
        ("  create   /a\t'two words' \n", ["create", "/a", "two words"]),
        ('create /a "it\'s" ""', ["create", "/a", "it's", ""]),
        ('create /a say"hi" it\'s', ["create", "/a", 'say"hi"', "it's"]),
        ("", []),
        ("   ", []),
    ],
)
def test_quotes_at_the_beginning_of_a_word_keep_spaces_together(line: str, words: list[str]) -> None:
    assert split(line) == words


def test_options_may_stand_anywhere() -> None:
    for line in (["-s", "-v", "3", "/a", "x"], ["/a", "x", "-v", "3", "-s"], ["/a", "-s", "x", "-v", "3"]):
        parsed = COMMANDS["set"].parse(line)
        assert parsed == CommandLine(frozenset({"-s"}), {"-v": "3"}, ("/a", "x"))


@pytest.mark.parametrize(
    ("line", "apart"),
    [
        ("ls -sR /a", "ls -s -R /a"),
        ("create -es /a x", "create -e -s /a x"),
        ("set -sv2 /a x", "set -s -v 2 /a x"),
        ("set /a x -sv -1", "set /a x -s -v -1"),
        ("create -t=5000 /a", "create -t 5000 /a"),
        ("get /a --at=1h", "get /a --at 1h"),
        ("reconfig -add=server.1=a -add server.2=b", "reconfig -add server.1=a -add server.2=b"),
    ],
)
def test_options_may_be_written_together(line: str, apart: str) -> None:
    name, *words = line.split()
    assert COMMANDS[name].parse(words) == COMMANDS[name].parse(apart.split()[1:])


def test_a_negative_number_is_a_word_and_after_two_dashes_everything_is() -> None:
    assert COMMANDS["create"].parse(["/a", "-5"]).words == ("/a", "-5")
    assert COMMANDS["create"].parse(["/a", "--", "-s"]).words == ("/a", "-s")


@pytest.mark.parametrize(
    ("name", "arguments", "message"),
    [
        ("create", ["-p", "/a/b"], "`put` creates missing parents"),
        ("get", ["-q", "/a"], "Unrecognized option: -q"),
        ("get", ["/a", "--json"], "give it to `zkstore shell` when you start it"),
        ("set", ["/a", "---"], "put -- before it, or use --file"),
        ("get", ["-sq", "/a"], "Unrecognized option: -sq"),
        ("get", ["-s=1", "/a"], "Unrecognized option: -s=1"),
        ("set", ["/a", "x", "-v"], "Missing argument for option: -v"),
        ("get", [], r"get \[-s\] \[-w\] \[-b\] \[-x\] path"),
        ("create", ["/a", "b", "c", "d"], r"create \[-s\]"),
    ],
)
def test_an_invalid_line_is_explained(name: str, arguments: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        COMMANDS[name].parse(arguments)


def test_an_invalid_number_names_its_option() -> None:
    line = COMMANDS["set"].parse(["/a", "x", "-v", "new"])
    with pytest.raises(UsageError, match="-v takes a number, not 'new'"):
        line.number("-v", -1)


def test_paths_are_absolute_and_do_not_end_in_a_slash() -> None:
    assert check_path("/") == "/"
    assert check_path("/a/b") == "/a/b"
    with pytest.raises(UsageError, match="Path must start with / character"):
        check_path("a")
    with pytest.raises(UsageError, match="Path must not end with / character"):
        check_path("/a/")


@pytest.mark.parametrize(
    ("path", "flaw"),
    [
        ("/a//b", "it has two slashes in a row"),
        ("/a/../b", "a znode cannot be named . or .."),
        ("/\udce9", "a char"),
    ],
)
def test_an_invalid_path_is_reported_without_a_lookup(path: str, flaw: str) -> None:
    with pytest.raises(UsageError, match=f"Invalid path string .*{flaw}"):
        check_path(path)


def test_an_acl_is_scheme_id_and_letters_and_the_id_may_hold_colons() -> None:
    assert parse_acl("world:anyone:r,digest:u:a=bc=:cdrwa, auth::a") == (
        Acl(1, "world", "anyone"),
        Acl(31, "digest", "u:a=bc="),
        Acl(16, "auth", ""),
    )
    assert parse_acl("world:anyone:r,") == (Acl(1, "world", "anyone"),)


@pytest.mark.parametrize(
    "subject", ["CN=alice,OU=a b,O=Example", r"CN=Smith\, John,1.2.840.113549.1.9.1=#1603", "CN=a"]
)
def test_a_certificate_s_subject_keeps_its_commas(subject: str) -> None:
    assert parse_acl(f"x509:{subject}:rw,world:anyone:r") == (Acl(3, "x509", subject), Acl(1, "world", "anyone"))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("foo", "foo does not have the form scheme:id:perm"),
        ("world:anyone", "world:anyone does not have the form scheme:id:perm"),
        ("world:anyone:rx", "Unknown perm type: x"),
    ],
)
def test_an_invalid_acl_is_explained(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_acl(text)


def test_every_command_shows_its_options_in_its_usage() -> None:
    for command in COMMANDS.values():
        shown = command.usage.replace("|", " ").replace("[", " ").replace("]", " ").split()
        assert {*command.flags, *command.value_options} <= set(shown), command.name


def test_help_says_what_every_command_and_option_does() -> None:
    assert PAGES.keys() == COMMANDS.keys()
    for name, command in COMMANDS.items():
        page = PAGES[name]
        assert page.options.keys() == {*command.flags, *command.value_options, *command.list_options}, name
        example, *arguments = split(page.example)
        assert example == name
        command.parse(arguments)


def test_help_fits_a_terminal_but_for_long_syntax() -> None:
    summaries = [page.summary for page in PAGES.values()]
    lines = overview(COMMANDS).expandtabs().splitlines()
    assert all(len(line) <= 80 for line in lines if any(line.endswith(summary) for summary in summaries))


@pytest.mark.parametrize("line", ["help get", "get -h", "get /a --help", "get --help"])
def test_one_command_is_explained_with_an_example(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(line.split()) == 0  # no server is needed
    shown = capsys.readouterr().out
    assert "show a znode's data" in shown
    assert "example: get -s /app/config" in shown


def test_a_word_that_asks_for_help_may_be_data() -> None:
    assert not wants_help(["/a", "--", "-h"])


@pytest.mark.parametrize(
    "words", [["get", "/\udce9"], ["set", "/a", "\udce9", "-v", "\udce9"], ["create", "/a", "x", "\udce9"]]
)
def test_only_data_may_be_bytes_that_are_no_text(words: list[str]) -> None:
    with pytest.raises(UsageError, match=r"xe9 is not UTF-8"):
        COMMANDS[words[0]].parse(words[1:])


@pytest.mark.parametrize(
    ("line", "modern", "note"),
    [
        ("get /a watch", "get -w /a", "watch is taken for -w"),
        ("ls / true", "ls / -w", "true is taken for -w"),
        ("stat /a WATCH", "stat -w /a", "WATCH is taken for -w"),
        ("delete /a 3", "delete -v 3 /a", "3 is taken for -v 3"),
        ("set /a count 0", "set -v 0 /a count", "0 is taken for -v 0"),
    ],
)
def test_scripts_for_older_shells_go_on(line: str, modern: str, note: str) -> None:
    name, *words = line.split()
    taken = COMMANDS[name].parse(words)
    assert taken == (*COMMANDS[name].parse(modern.split()[1:])[:3], note)
    with pytest.raises(UsageError, match="one word too many"):
        COMMANDS[name].parse([*words[:-1], "other"])


def test_a_word_too_many_is_named() -> None:
    with pytest.raises(UsageError, match="'world' is one word too many; put quotes around text with spaces"):
        COMMANDS["set"].parse(["/a", "hello", "world"])
    with pytest.raises(UsageError, match=r"^whoami\n'now' is one word too many$"):
        COMMANDS["whoami"].parse(["now"])
