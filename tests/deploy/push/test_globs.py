"""The patterns of `push --merge` and `push --exclude`."""

import pytest

from zkstore.deploy.push.globs import Globs

PATHS = [".env", "a.md", "d", "d/a.md", "d/e", "d/e/f", "e"]


@pytest.mark.parametrize("top", ["/", "/shop"])
@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        ("*", PATHS),
        ("*.md", ["a.md", "d/a.md"]),
        ("/a.md", ["a.md"]),
        ("./a.md", ["a.md"]),
        ("d/*.md", ["d/a.md"]),
        ("e", ["d/e", "d/e/f", "e"]),
        ("d/", ["d", "d/a.md", "d/e", "d/e/f"]),
        ("d/**/f", ["d/e/f"]),
        ("d/**", ["d/a.md", "d/e", "d/e/f"]),
        ("**", PATHS),
        ("d/**/**/e", ["d/e", "d/e/f"]),
        ("d[!a]e", []),
        ("e/f", []),
        ("shop", []),
    ],
)
def test_a_pattern_matches_as_in_gitignore_but_never_the_top(top, pattern, matches):
    globs = Globs(top, [pattern])
    assert [path for path in PATHS if f"{top.rstrip('/')}/{path}" in globs] == matches
    assert top not in globs


def test_many_stars_that_nearly_match_come_to_an_end():
    assert "/" + "a" * 255 not in Globs("/", ["*a" * 19 + "*b"])
    assert "/a" * 200 not in Globs("/", ["**/a/" * 10 + "b"])
