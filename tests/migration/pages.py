"""Takes commands and settings from the manual, so that the story fails if the manual is wrong."""

import re

from zkstore import manual

_BLOCK = re.compile(r"^ *```\w+\n(.*?)^ *```", re.MULTILINE | re.DOTALL)


class Section:
    """The text below one heading. `lines` are those of its code blocks, without prompts."""

    def __init__(self, page: str, heading: str) -> None:
        text = manual.page(page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        assert text, f"{page}.md has no section {heading!r}"
        self.lines = [line.strip().removeprefix("$ ") for block in _BLOCK.findall(text) for line in block.splitlines()]
        self._spans = re.findall("`([^`]+)`", _BLOCK.sub("", text))

    def code(self, beginning: str) -> str:
        """Return the first line or span of code with this beginning."""
        found = [each for each in (*self.lines, *self._spans) if each.startswith(beginning)]
        assert found, f"the manual no longer says {beginning!r}"
        return found[0]


START_OBSERVER = Section("observe", "Start the observer")
USE_HISTORY = Section("observe", "Use the history")
MATCH_SETTINGS = Section("observe", "Match the ensemble's settings")
FOLLOW = Section("migrate", "1. Check that zkstore can follow")
START_SERVERS = Section("migrate", "2. Start the new servers")
GIVE_ADDRESSES = Section("migrate", "3. Give clients the new addresses")
PLAN = Section("migrate", "4. Check the plan")
TAKE_OVER = Section("migrate", "5. Take over")
CLEAN_UP = Section("migrate", "6. Clean up")
RETURN = Section("check-migration", "Return to ZooKeeper")
