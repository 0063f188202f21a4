"""The manual's web site, built by MkDocs in strict mode."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from tools.harness.servers.under_test import CHECKOUT
from zkstore import manual

pytestmark = pytest.mark.thorough

CONFIG = CHECKOUT / "tools/release/mkdocs.yml"


def build(config: Path, site: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mkdocs", "build", "-f", config, "-d", site]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def structure(html: str) -> list[str]:
    return re.findall(r"<(h\d|ol|ul|/ol|/ul|li|pre|tr|td)\b", html)


def test_the_site_has_every_page_in_its_search_and_with_the_structure_of_its_source(tmp_path: Path) -> None:
    done = build(CONFIG, tmp_path)
    assert done.returncode == 0, done.stderr
    index = json.loads((tmp_path / "search/search_index.json").read_text())
    assert {entry["location"] for entry in index["docs"]} >= {f"{topic}/" for topic in manual.TOPICS}
    for topic in manual.TOPICS:
        html = (tmp_path / topic / "index.html").read_text().partition('role="main"')[2]
        assert structure(html) == structure(MarkdownIt().enable("table").render(manual.source(topic))), topic


def test_a_link_to_a_missing_section_fails_the_build(tmp_path: Path) -> None:
    (tmp_path / "pages").mkdir()
    (tmp_path / "pages/index.md").write_text("[a](index.md#gone)")
    (config := tmp_path / "mkdocs.yml").write_text(f"INHERIT: {CONFIG}\ndocs_dir: pages\nhooks: []")
    done = build(config, tmp_path / "site")
    assert done.returncode == 1
    assert "#gone" in done.stderr
