"""The manual and the README: every command in them works, and every page can be found."""

import ast
import inspect
import re
import signal
import subprocess
import sys
from fnmatch import fnmatch
from itertools import combinations, pairwise
from pathlib import Path
from typing import get_args

import pytest

from tests import documented
from tests.offline.backup.apache_server import require_apache
from tools.harness.checkers.definitions import INVARIANTS
from tools.harness.old_releases import RELEASES
from tools.release import command_tables, manual_tables
from tools.sim.exploration.leases import LEASE_SCENARIOS
from tools.sim.exploration.scenarios import SCENARIOS
from zkstore import client, consensus, manual
from zkstore.admin.four_letter_words import WORDS
from zkstore.cli.main import COMMANDS
from zkstore.cli.manual import program
from zkstore.cli.manual.layout import laid_out
from zkstore.cli.manual.program import contents, main
from zkstore.consensus.leading.discovery import Discovery
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.leading.synchronisation import Synchronisation
from zkstore.consensus.learning.learner import Learner
from zkstore.consensus.peer import Peer
from zkstore.protocol.messages import Message
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.learning import LearnerRole
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.renewal import Leases
from zkstore.replica.member import Member
from zkstore.server.config.settings import SETTINGS
from zkstore.server.config.unsupported_settings import UNSUPPORTED, UNSUPPORTED_ON_MEMBERS

README = Path(__file__).parents[1] / "README.md"
_PROOF = r"(?m)written while server 3 was down\r?$"
_PAGES_ABOUT_VERSIONS = ("changes", "upgrade", "formats", "compatibility", "performance")
"""The last two say on which release each figure was measured."""


@pytest.mark.heavy
@pytest.mark.interop
@pytest.mark.parametrize("topic", manual.TOPICS)
def test_what_a_page_shows_works_as_it_stands(topic: str, tmp_path: Path) -> None:
    page = manual.page(topic)
    if "```sh\n" not in page and "```python\n" not in page:
        assert "```sh" not in page
        return
    if topic in ("observe", "migrate"):
        require_apache()
    if topic == "recovery":
        page += (Path(__file__).parent / "restoring/rehearsals.md").read_text()
    documented.run(page, tmp_path)


@pytest.mark.heavy
@pytest.mark.interop
@pytest.mark.parametrize("topic", ["concepts", "basics"])
def test_a_reader_can_repeat_each_example_of_the_tutorial_and_then_the_whole_page(topic: str, tmp_path: Path) -> None:
    page = manual.page(topic)
    each_twice, examples = re.subn(r"(?ms)^```python\n.*?^```text\n.*?^```\n", r"\g<0>\n\g<0>", page)
    assert examples == page.count("```python")
    documented.run(each_twice + page, tmp_path)


@pytest.mark.thorough
@pytest.mark.interop
def test_what_the_readme_shows_to_programmers_works_as_it_stands(tmp_path: Path) -> None:
    text = re.sub("(?s)## (Kill the leader|If you run ZooKeeper).*?(?=\n## )", "", README.read_text())
    (inline,) = re.findall(r"`(with zkstore.testing.Server\(restore=[^`]+)`", text)
    from_the_snapshot = f"""
```python
import zkstore.testing
from zkstore.client import connect_blocking

{inline}
    with connect_blocking(server.address) as client:
        assert client.get("/shop/threads")[0] == b"8\\n"
```
"""
    documented.run(text + from_the_snapshot, tmp_path)


@pytest.mark.heavy
@pytest.mark.interop
def test_the_readmes_killed_leader_logs_its_recovery_and_its_catch_up(tmp_path: Path) -> None:
    (section,) = [part for part in README.read_text().split("\n## ") if part.startswith("Kill the leader")]
    documented.run(section, tmp_path)
    logs = "".join(path.read_text() for path in tmp_path.glob("*.err"))
    assert re.search(r"clients are served again after \d+ ms. Cause: ", logs)
    assert re.search(r"recovered .* after a crash", logs)
    assert re.search(r"caught up with server \d from zxid 0x\w+ by the log: [1-9]\d* txn", logs)
    assert re.search(_PROOF, (tmp_path / "0.shown").read_text())


@pytest.mark.heavy
@pytest.mark.interop
@pytest.mark.parametrize("shell", ["bash --norc", "zsh -f"])
def test_each_block_of_the_readme_works_when_it_is_pasted_whole(shell: str, tmp_path: Path) -> None:
    text = README.read_text()
    install, _, *blocks, _ = re.findall(r"(?ms)^```sh\n(.*?)^```", text)  # The tests, and `observe`, need more.
    serve = f"{install.rpartition('&& ')[2].strip()} > demo.log 2>&1 &\n.venv/bin/zkstore status --wait 2m\n"
    stop = re.findall(r"`([^`]+)` stops the servers", text)[0]
    stopped = "for n in 1 2 3; do flock local-ensemble/$n/lock true; done"
    shown = documented.paste(shell, [serve, *blocks, f"{stop}\n{stopped}\n"], tmp_path)
    for stated, output in zip(re.findall(r"(?ms)^```text excerpt\n(.*?)^```", text), shown[1:3], strict=True):
        assert documented.matches(stated, output, is_excerpt=True), output
    assert re.search(_PROOF, shown[3])
    assert "serves clients" not in shown[3], "the servers' logs go to files"


@pytest.mark.heavy
@pytest.mark.interop
def test_all_commands_of_the_readme_work_one_after_the_other(tmp_path: Path) -> None:
    require_apache()
    documented.run(README.read_text(), tmp_path)


def test_the_readme_is_short_and_leads_to_the_index() -> None:
    text = README.read_text()
    assert len(text.splitlines()) <= 120
    assert "](zkstore/manual/README.md)" in text


def test_the_readme_ends_with_the_pages_of_the_guide_in_order() -> None:
    table = README.read_text().rpartition("\n\n")[2]
    assert re.findall(r"manual/([a-z-]+)\.md", table) == list(manual.PARTS["Guide"])


def test_each_page_of_the_guide_leads_to_the_next() -> None:
    for topic, following in pairwise(manual.PARTS["Guide"]):
        title = manual.source(following).partition("\n")[0].removeprefix("# ")
        assert manual.source(topic).endswith(f"\nNext: [{title}]({following}.md).\n")


def test_only_the_pages_about_versions_name_old_releases() -> None:
    old_releases = [f"0.{minor}.0" for minor in range(1, len(RELEASES) + 1)]
    pages = {topic: manual.source(topic) for topic in manual.TOPICS if topic not in _PAGES_ABOUT_VERSIONS}
    pages["README"] = README.read_text()
    named = [
        (topic, number)
        for topic, text in pages.items()
        for number in re.findall(r"\d+(?:\.\d+)+", text)
        if number in old_releases
    ]
    assert named == [], "describe today's product there, and put what is about older releases into changes.md"


def prose(path: Path) -> str:
    return re.sub(r"(?ms)^ *```.*?^ *```$", "", path.read_text())


def broken_links(path: Path) -> list[str]:
    broken = []
    for link in re.findall(r"\]\((?!https?:)([^)]+)\)", re.sub(r"`[^`]*`", "", prose(path))):
        name, _, anchor = link.partition("#")
        target = path.parent / (name or path.name)
        if not target.is_file() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    return broken


def anchors(path: Path) -> list[str]:
    return [re.sub(r"[^\w -]", "", each).lower().replace(" ", "-") for each in re.findall("(?m)^#+ (.+)", prose(path))]


def test_every_link_leads_to_a_file_and_to_its_section() -> None:
    paths = [README, README.parent / "tools/README.md", *Path(manual.__file__).parent.glob("*.md")]
    assert [(path.name, link) for path in paths for link in broken_links(path)] == []


def test_a_link_to_a_missing_file_or_section_is_noticed(tmp_path: Path) -> None:
    (path := tmp_path / "a.md").write_text("## 1. It's here\n[a](#1-its-here) [b](b.md) [c](a.md#gone) `[d](code)`")
    assert broken_links(path) == ["b.md", "a.md#gone"]


@pytest.mark.thorough
@pytest.mark.parametrize("width", [60, 80, 120])
@pytest.mark.parametrize("topic", ["configuration", "metrics", "alerts", "access"])
def test_a_terminal_shows_every_name_whole(topic: str, width: int) -> None:
    page = manual.page(topic)
    shown = re.sub(r"\x1b\[[\d;]*m", "", laid_out(page, width))
    assert max(map(len, shown.splitlines())) <= width
    for name in re.findall(r"`([^`\s|]+)`(?=[ ,.\n])", page):
        assert name in (shown if len(name) < width - 12 else "".join(shown.split()))


@pytest.mark.parametrize(
    ("link", "shown"),
    [
        ("[profiles](service.md#log-in)", "profiles (zkstore manual service)"),
        ("[sweeps](crash-testing.md)", "sweeps (zkstore manual crash-testing)"),
        ("[Sizing](sizing.md)", "zkstore manual sizing"),
        ("[Forks](#forks)", "Forks"),
        ("`list[int]()`", "list[int]()"),
    ],
)
def test_a_terminal_shows_the_command_for_a_linked_page(link: str, shown: str) -> None:
    assert re.sub(r"\x1b\[[\d;]*m", "", laid_out(link, 80)).strip() == shown


def test_code_can_be_copied_from_a_terminal() -> None:
    code = "curl \\\n  localhost\nif a:\n    b"
    assert re.sub(r"\x1b\[[\d;]*m", "", laid_out(f"```sh\n{code}\n```", 80)).strip("\n") == code


@pytest.mark.parametrize(
    ("word", "topic"),
    [
        ("page", "web-ui"),
        ("testing", "test-servers"),
        ("cli", "command-line"),
        ("commands", "admin-commands"),
        ("snapshot", "inspect"),
        ("TLS", "security"),
        ("ACLs", "basics"),
        ("restore", "backup"),
        ("faq", "questions"),
        ("watches", "basics"),
        ("limit", "limits"),
        ("load.md#top", "load"),
        ("migrate-details", "check-migration"),  # The alerts and scripts of older releases name such pages.
        ("service-details", "maintain-service"),
    ],
)
def test_a_keyword_shows_its_page(word: str, topic: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([word]) == 0
    assert capsys.readouterr().out == manual.page(topic)


def test_every_command_has_a_page() -> None:
    assert [command for command in COMMANDS if manual.find(command) is None] == ["manual"]


def test_every_keyword_belongs_to_one_page() -> None:
    words = " ".join(manual.KEYWORDS.values()).split()
    assert len(words) == len(set(words))
    assert manual.KEYWORDS.keys() <= manual.TOPICS.keys()


@pytest.mark.parametrize(
    ("words", "first"),
    [
        (["nginx", "proxy_pass"], "**nginx** (`zkstore manual proxy`)"),
        (["UWSGI", "thread"], "(`zkstore manual frameworks`): uWSGI before 2.0.27 needs `--enable-threads`."),
        (["former holder"], "**Keep a former holder from writing**"),
        (["partition([1],"], "`zk_ensemble` | `Ensemble` | three servers"),
    ],
)
def test_other_words_are_found_inside_pages(words: list[str], first: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(words) == 0
    assert first in capsys.readouterr().out.splitlines()[0]


def test_a_search_needs_all_words_in_one_section(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["uwsgi", "pydantic"]) == 2
    assert "the search found nothing" in capsys.readouterr().err


def test_a_search_finds_a_flag_as_it_is_typed(capsys: pytest.CaptureFixture[str]) -> None:
    for words in (["--ok-to-stop"], ["--", "--ok-to-stop"]):
        assert main(words) == 0
        assert "Ask before you stop a server" in capsys.readouterr().out


def test_a_search_puts_guides_before_internals() -> None:
    assert {"concepts", "recipes"} <= {hit.topic for hit in manual.search(["leader", "election"])[:6]}
    assert manual.search(["leader", "fastapi"])


@pytest.mark.parametrize(
    ("words", "topic"),
    [
        ("hypervisor", "guarantees"),
        ("disk full", "monitoring"),
        ("take snapshot", "inspect"),
        ("restore backup", "backup"),
        ("add server", "service"),
        ("nginx config file", "folders"),
    ],
)
def test_a_search_puts_the_guide_first(words: str, topic: str) -> None:
    assert manual.search(words.split())[0].topic == topic


def test_a_search_for_a_message_finds_the_heading_in_the_present_tense() -> None:
    assert manual.search(["session", "expired"])[0].heading == "Why did my session expire?"


def test_a_search_says_when_it_omits_results(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["the"]) == 0
    *results, _, last = capsys.readouterr().out.splitlines()
    assert f"the best {len(results)} of {len(manual.search(['the']))} sections" in last


@pytest.mark.parametrize(
    ("word", "topic", "heading"),
    [
        ("TLS", "security", "Switch on TLS"),
        ("certificates", "security", "Make certificates"),
        ("super", "security", "become super"),
        ("ACLs", "security", "Add users"),
        ("replace", "ensemble", "Replace a server"),
        ("backup", "backup", "Make a backup"),
        ("an hour ago", "recovery", "Restore the state of an hour ago"),
        ("undo", "history", "Undo"),
        ("probes", "monitoring", "Set up probes"),
        ("status", "monitoring", "Check the servers"),
        ("lock", "concepts", "Take a lock"),
    ],
)
def test_the_list_leads_to_each_task_whose_commands_are_run_with_its_page(word: str, topic: str, heading: str) -> None:
    assert word in manual.TOPICS[topic]
    (section,) = [part for part in manual.page(topic).split("\n## ")[1:] if heading in part.partition("\n")[0]]
    assert re.search("```(sh|python)\n", section)


def test_the_list_leads_to_the_meaning_of_every_alarm() -> None:
    rules = (Path(manual.__file__).parents[1] / "admin/metrics/files/alerts.yml").read_text()
    explained = re.findall(r"^\| (Zkstore\w+) \| \w.+ \| \w.+ \|$", manual.page("alerts"), re.MULTILINE)
    assert "alarm" in manual.TOPICS["alerts"]
    assert explained == re.findall(r"alert: (\w+)", rules) != []


@pytest.mark.thorough
def test_every_message_of_the_page_on_troubleshooting_is_one_that_the_program_says() -> None:
    package = Path(manual.__file__).parents[1]
    said = [path.read_text() for path in package.glob("web/static/*.js")]
    for path in package.rglob("*.py"):
        nodes = ast.walk(ast.parse(path.read_text()))
        said += [node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)]
    everything = "\n".join(said)
    cells = re.findall(r"^\| (`.*?) \|", manual.source("troubleshooting"), re.MULTILINE)
    quoted = re.findall("`(.*?)`", " ".join(cells))
    assert len(quoted) > 20
    assert [message for message in quoted if message not in everything] == []


def test_the_description_of_consensus_has_every_message_and_names_only_what_exists() -> None:
    page = f"{manual.source('consensus')}{consensus.__doc__}"
    assert [kind for kind in get_args(Message) if f"`{kind.__name__}`" not in page] == []
    owners = Peer, Leader, Learner, Discovery, Synchronisation, LeaderRole, LearnerRole, Leases, Expiry, Member
    classes = {each.__name__: each for each in owners}
    handlers = re.findall(r"(?m)^ +`([A-Z]\w+)\.(\w+)` ", page)
    assert handlers
    assert all(hasattr(classes[owner], name) for owner, name in handlers)
    assert set(re.findall(r"\b[FIRS]\d+\b", page)) <= INVARIANTS.keys()
    assert set(re.findall(r"scenario `(.+?)`", page)) <= {*SCENARIOS, *LEASE_SCENARIOS}


def functions_in(path: Path) -> list[str]:
    return re.findall(r"(?m)^ *(?:async )?def (\w+)", path.read_text())


def test_each_stop_of_the_reading_tour_starts_at_a_function_of_its_file() -> None:
    page = manual.source("architecture")
    stops = re.findall(r"(?m)^\| \d+ \| `(\S+)` \| `(\w+)` \|", page)
    package = Path(manual.__file__).parents[1]
    assert len(stops) == len(re.findall(r"(?m)^\| \d", page)) > 0
    assert [(file, name) for file, name in stops if name not in functions_in(package / file)] == []


@pytest.mark.parametrize("topic", ["architecture", "consensus", "formats", "hacking", "verification"])
def test_the_source_files_that_a_page_names_are_there(topic: str) -> None:
    roots = [README.parent / folder for folder in (".", "zkstore", "tools")]
    named = re.findall(r"[` ]([\w/]+(?:\.py|/))[` ]", manual.source(topic))
    assert named
    assert [path for path in named if not any((root / path).exists() for root in roots)] == []


@pytest.mark.parametrize("topic", [manual.INDEX, *manual.TOPICS])
def test_the_generated_tables_of_a_page_are_current(topic: str) -> None:
    source = manual.source(topic)
    assert manual_tables.refreshed(source) == source, "run: python -m tools update-manual"
    assert "<!--" not in manual.page(topic)


def test_the_charts_alerts_and_dashboard_are_current() -> None:
    for path in manual_tables.CHART_FILES.iterdir():
        assert path.read_text() == (manual_tables.FILES / path.name).read_text(), "run python -m tools update-manual"


def test_a_stale_table_is_replaced_and_the_text_around_it_is_kept() -> None:
    text = manual_tables.refreshed("before\n\n<!-- generated: settings -->\nstale\n<!-- end -->\n\nafter\n")
    assert "stale\n" not in text and "| `tickTime` |" in text
    assert text.startswith("before\n\n<!-- generated: settings -->\n") and text.endswith("<!-- end -->\n\nafter\n")


def test_all_files_are_pages_and_all_pages_are_files() -> None:
    files = {path.stem for path in Path(manual.__file__).parent.glob("*.md")}
    assert files == {manual.INDEX, *manual.TOPICS}


@pytest.mark.parametrize("topic", manual.TOPICS)
def test_pages_that_a_page_refers_to_are_there(topic: str) -> None:
    for other in re.findall(r"`zkstore manual ([a-z-]+)", manual.page(topic)):
        assert other in manual.TOPICS


def test_every_setting_stands_in_the_manual_with_all_its_names() -> None:
    page = manual.page("configuration")
    for setting in SETTINGS:
        assert f"| `{setting.key}` | `{setting.field}` |" in page


@pytest.mark.parametrize("entries", [UNSUPPORTED, UNSUPPORTED_ON_MEMBERS])
def test_the_most_specific_name_of_a_foreign_setting_applies_as_the_manual_says(entries) -> None:
    patterns = [entry.pattern for entry in entries]
    assert [(first, later) for first, later in combinations(patterns, 2) if fnmatch(later, first)] == []


def test_every_command_and_word_stands_in_the_manual_and_no_other() -> None:
    rows = dict(re.findall(r"^\| `(\w+)` \| (.*) \|$", manual.page("admin-commands"), re.MULTILINE))
    assert rows.keys() >= command_tables.MEANINGS.keys()
    words = manual.source("admin-commands").partition("generated: four-letter words")[2]
    assert set(re.findall(r"`(\w{4})`", words)) >= {word.decode() for word in WORDS} | {"hlth"}
    assert rows["shed_connections"].startswith("`shed` | POST | closes")
    assert rows["configuration"].startswith("`conf`, `config` | GET | ")


def test_the_reference_has_every_public_name_of_the_client_and_each_member() -> None:
    page = manual.page("reference")
    for name in client.__all__:
        assert re.search(rf"^(##+ {name}$|{name} = |\| `{name}` \|)", page, re.MULTILINE)
    for member in (name for name in dir(client.Client) if not name.startswith("_")):
        assert f"\n### Client.{member}\n" in page
    assert "```py\nasync def delete(path: str, *, version: int = -1, recursive: bool = False) -> None\n```" in page
    assert "### BlockingClient.time_limit" in page and "Watch.fail" not in page


def test_the_reference_names_each_method_that_only_a_class_for_threads_has() -> None:
    page = manual.page("reference")
    for name in client.__all__:
        if name.startswith("Blocking") and (twin := getattr(client, name.removeprefix("Blocking"), None)):
            methods = inspect.getmembers(getattr(client, name), inspect.isfunction)
            public = {each for each, method in methods if each[0] != "_" and "Internal:" not in (method.__doc__ or "")}
            own = public - {*dir(twin), "open", "close"}
            assert [each for each in own if not re.search(rf"(?m)^### Blocking\w+\.{each}$", page)] == []


def test_the_examples_of_the_reference_are_python() -> None:
    examples = re.findall(r"^```py\n(.*?)^```", manual.page("reference"), re.MULTILINE | re.DOTALL)
    assert len(examples) > 100
    for example in examples:
        ast.parse(f"{example.rstrip()}: ..." if re.fullmatch(r"(?s)(async )?def .* -> [^\n:]+\n", example) else example)


def test_the_defaults_of_an_ensembles_members_are_told() -> None:
    rows = dict(re.findall(r"^\| `(\w+)` \| `\w+` \| .* \| (\S*) \|$", manual.page("configuration"), re.MULTILINE))
    assert (rows["initLimit"], rows["syncLimit"], rows["standaloneEnabled"]) == ("10", "5", "true")


def test_the_list_of_pages_names_each(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 0
    shown = capsys.readouterr().out
    assert shown == contents()
    assert all(f"`{topic}`" in shown for topic in manual.TOPICS)


def test_an_unknown_topic_suggests_the_nearest(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["ensembel"]) == 2
    assert "did you mean ensemble?" in capsys.readouterr().err


def test_a_vertical_line_stays_in_its_cell() -> None:
    assert manual_tables.table(("a",), [("x|y",)]).splitlines()[-1] == r"| x\|y |"


def test_what_looks_like_markup_in_a_cell_is_shown_as_it_is() -> None:
    text = "use RULE:[1:$1](a), <name> or *, and a.*.b.*"
    assert text in re.sub(r"\x1b\[[\d;]*m", "", laid_out(manual_tables.table(("a",), [(text,)]), 80))


def test_the_manual_is_a_command() -> None:
    assert "manual" in COMMANDS
    done = subprocess.run(
        [sys.executable, "-m", "zkstore", "manual", "clients"], capture_output=True, text=True, check=True
    )
    assert done.stdout == manual.page("clients")


@pytest.mark.own_process
def test_ctrl_c_is_for_the_pager_and_does_not_end_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise InterruptedError

    shown = tmp_path / "shown"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(program, "_PAGER", ("sh", "-c", f"kill -INT $PPID; sleep 0.1; cat > '{shown}'"))
    before = signal.signal(signal.SIGINT, interrupt)
    try:
        assert main(["clients"]) == 0
        assert signal.getsignal(signal.SIGINT) is interrupt
    finally:
        signal.signal(signal.SIGINT, before)
    assert shown.stat().st_size > 0
