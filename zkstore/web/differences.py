"""How two values differ, as the rows that the page shows. Call these functions in a thread."""

import json
import re
import zlib
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from zkstore.model import line_diff
from zkstore.model.escaping import is_text

type Row = tuple[str, str | int]
"""A sign of `line_diff` and its line; or "same" or "more", and how many unchanged or further lines are left out."""

CHARACTERS_MAX: Final = 400_000
_ROW_CHARACTERS: Final = 40  # What a row costs besides its text, so that empty lines are limited too.
_CONTEXT_LINES: Final = 3
_LONG_LINE_CHARACTERS: Final = 1_000
_CONTEXT_WORDS: Final = 20
_UNPACKED_BYTES_MAX: Final = 4 << 20
_JSON_DEPTH_MAX: Final = 40  # Deeper lines are indented no further, because the indentation would grow with the square.
_HEX_ROW_BYTES: Final = 16
_GZIP: Final = 31  # zlib's `wbits` for gzip
_LETTERS: Final = "".join(chr(byte) if 31 < byte < 127 else "·" for byte in range(256))
_JSON_TOKEN: Final = re.compile(r'"(?:\\.|[^"\\])*+"|\{\s*\}|\[\s*\]|[{}\[\],:]|[^\s{}\[\],:"]+')
_WORD: Final = re.compile(r"\w{1,16}\W?|\W{1,16}")
_LINE_END: Final = re.compile(r"(\r\n|\r|\n)")


def rows(was: bytes | None, now: bytes | None, characters_max: int = CHARACTERS_MAX) -> list[Row]:
    """Return the lines that differ, and a few around them. The list is empty only if the bytes are equal."""
    old, new = _comparable(was or b"", now or b"")
    found: list[Row] = []
    line_max = characters_max // 3
    characters_left = characters_max
    shown_until = beyond = 0
    for hunk in line_diff.hunks(old, new, _CONTEXT_LINES):
        if characters_left > 0:
            _shorten_long_lines(hunk, old, new)
            if hunk.old.start > shown_until:
                found.append(("same", hunk.old.start - shown_until))
            shown_until = hunk.old.stop
        for sign, line in line_diff.signed_lines(hunk, old, new):
            if characters_left <= 0:
                beyond += 1
                continue
            shown = _cut(line, line_max // 10 if sign == " " else line_max)
            found.append((sign, shown))
            characters_left -= _ROW_CHARACTERS + len(shown)
    return [*found, ("more", beyond)] if beyond else found


def with_original_line_ends(original: str, edited: str) -> str:
    """Restore the line ends that a browser's text field has normalised. A new line gets the most common one."""
    parts = _LINE_END.split(original)
    old_ends = parts[1::2]
    [(usual, _)] = Counter(old_ends or ["\n"]).most_common(1)
    lines = edited.split("\n")
    ends = [*old_ends, usual]
    new_ends: list[str] = []
    at = 0
    for change in line_diff.changes(parts[::2], lines):
        new_ends += ends[at : change.old.start] + [usual] * len(change.new)
        at = change.old.stop
    new_ends += ends[at:]
    return "".join(line + end for line, end in zip(lines, [*new_ends[:-1], ""], strict=True))


def _comparable(was: bytes, now: bytes) -> tuple[list[str], list[str]]:
    """Return the most readable lines for two values that still show them to differ."""
    for old, new in _readings(was, now):
        if old != new:
            if ("\r" in old) != ("\r" in new):  # Otherwise lines would differ invisibly.
                old, new = old.replace("\r", "␍"), new.replace("\r", "␍")
            old_lines = old.split("\n") if old else []
            new_lines = new.split("\n") if new else []
            return old_lines, new_lines
    return _hex(was), _hex(now)


def _readings(was: bytes, now: bytes) -> Iterator[tuple[str, str]]:
    for pair in dict.fromkeys([(_unpacked(was), _unpacked(now)), (was, now)]):
        if all(map(is_text, pair)):
            old, new = (data.decode().replace("\ufeff", "\\ufeff") for data in pair)
            if all(not text or _is_one_line_of_json(text) for text in (old, new)):
                yield _unfolded(old), _unfolded(new)
            yield old, new


def _unpacked(data: bytes) -> bytes:
    """Return the content of complete gzip data, and any other data as it is."""
    with suppress(zlib.error):
        reader = zlib.decompressobj(_GZIP)
        content = reader.decompress(data, _UNPACKED_BYTES_MAX)
        if reader.eof and not reader.unused_data:
            return content
    return data


def _is_one_line_of_json(text: str) -> bool:
    if text.startswith(("{", "[")) and "\n" not in text.rstrip():
        with suppress(ValueError, RecursionError):
            json.loads(text)
            return True
    return False


def _unfolded(text: str) -> str:
    """Give each value of a JSON text a line. Its numbers, escapes and repeated keys stay as they are written."""
    parts = []
    depth = 0
    for token in _JSON_TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        if token in ("{", "[", ",", "}", "]"):
            line_break = "\n" + "  " * min(depth, _JSON_DEPTH_MAX)
            parts.append(line_break + token if token in "}]" else token + line_break)
        else:
            parts.append(": " if token == ":" else token)
    return "".join(parts)


def _hex(data: bytes) -> list[str]:
    chunks = ((at, data[at : at + _HEX_ROW_BYTES]) for at in range(0, len(data), _HEX_ROW_BYTES))
    return [f"{at:06x}  {row.hex(' '):47}  {row.decode('latin-1').translate(_LETTERS)}" for at, row in chunks]


def _shorten_long_lines(hunk: line_diff.Hunk, old: list[str], new: list[str]) -> None:
    """Leave out most of what a long line shares with the line that replaces it, so that a cut hides no change."""
    for change in hunk.changes:
        for old_at, new_at in zip(change.old, change.new, strict=False):
            if min(len(old[old_at]), len(new[new_at])) > _LONG_LINE_CHARACTERS:
                old_words, new_words = _WORD.findall(old[old_at]), _WORD.findall(new[new_at])
                parts = list(line_diff.hunks(old_words, new_words, _CONTEXT_WORDS))
                if parts:
                    old[old_at] = _excerpts(old_words, [part.old for part in parts])
                    new[new_at] = _excerpts(new_words, [part.new for part in parts])


def _excerpts(words: list[str], spans: list[range]) -> str:
    text = " … ".join("".join(words[span.start : span.stop]) for span in spans)
    before = "… " if spans[0].start > 0 else ""
    after = " …" if spans[-1].stop < len(words) else ""
    return before + text + after


def _cut(line: str, characters_max: int) -> str:
    return line if len(line) <= characters_max else f"{line[:characters_max]} … ({len(line):,} characters)"
