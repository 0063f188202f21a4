"""Folding paths into patterns."""

import pytest

from tests.replica.load.znode_names import name
from zkstore.replica.load.patterns import SIBLINGS_MAX, Patterns


@pytest.mark.parametrize(
    ("path", "pattern"),
    [
        ("/", "/"),
        ("/tables/17/log", "/tables/*/log"),
        ("/tables/3fa85f64-5717-4562-b3fc-2c963f66afa6/log/log-0000000042", "/tables/*/log/log-*"),
        ("/locks/_c_ABCDEFAB-ABCD-4ABC-ABCD-ABCDEFABCDEF-lock-0000000007", "/locks/_c_*-lock-*"),
        ("/locks/0d5c1f0e9b7a4c21a3f1e2d4c5b6a798__lock__0000000001", "/locks/*__lock__*"),
        ("/blocks/all_202612_1_15_3", "/blocks/all_*"),
        ("/sessions/0x1a2b3ae3f6d000e", "/sessions/*"),
        ("/services/10.0.0.7:8080", "/services/*"),
        ("/services/[fe80::1ff:fe23:4567:890a]:8080", "/services/[*]:*"),
        ("/pods/web-7d9f8b6c5-x2k4q", "/pods/web-*"),
        ("/s/10.1.0.5:1b3d-4e-4000-8000-00000000000000004", "/s/*"),
        ("/cafe/facade/node7", "/cafe/facade/node*"),
        ("/a" * 30, "/a" * 11 + "/..."),
    ],
)
def test_numbers_and_ids_are_folded_and_words_are_kept(path: str, pattern: str) -> None:
    assert Patterns().fold(path.encode()) == pattern.encode()


def test_siblings_are_folded_once_there_are_very_many() -> None:
    patterns = Patterns()
    first, *_, last = [patterns.fold(b"/users/%b/profile" % name(number)) for number in range(SIBLINGS_MAX + 1)]
    assert (first, last) == (b"/users/g/profile", b"/users/*/profile")
    assert patterns.refold(first) == last
    assert patterns.fold(b"/other/g") == patterns.refold(b"/other/g") == b"/other/g"
