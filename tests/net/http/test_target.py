"""Parsing of the request target, for any input."""

from urllib.parse import quote, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.net.http.messages import HttpError
from zkstore.net.http.parser import parse_target

TEXT = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=20)


@given(st.binary(max_size=200))
def test_any_bytes_are_a_path_or_an_error(data: bytes) -> None:
    try:
        found = parse_target(data.decode("latin-1"))
    except HttpError as error:
        assert error.response.status == 400
    else:
        assert found.path.startswith("/")
        assert ".." not in found.path.split("/")


@given(TEXT.filter(lambda text: not {".", ".."} & set(text.split("/"))), st.dictionaries(TEXT, TEXT, max_size=5))
def test_a_path_and_its_parameters_come_through_whole(path: str, query: dict[str, str]) -> None:
    assert parse_target(f"/{quote(path)}?{urlencode(query)}") == (f"/{path}", query)


def test_an_absolute_url_as_sent_to_a_proxy_is_accepted() -> None:
    assert parse_target("http://localhost:8080/a?b=c") == ("/a", {"b": "c"})
    assert parse_target("http://localhost") == ("/", {})


@pytest.mark.parametrize("text", ["*", "a", "ftp://a/b", "http://[/", "/%zz/../a", "/a%0a"])
def test_a_target_that_is_not_a_path_is_refused(text: str) -> None:
    with pytest.raises(HttpError, match="400"):
        parse_target(text)
