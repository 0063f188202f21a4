"""The runner of the manual's pages notices what is wrong in a page."""

from pathlib import Path

import pytest

from tests import documented

_PAGE = """\
```python
# greet.py
print("hello")
```

1. A step:

   ```sh
   cat > zoo.cfg <<EOF
   # zkstore serve reads this
   dataDir=data
   EOF
   python \\
       greet.py
   test -e nothing  # exits with 1: no file
   ```

   ```text
   hello
   ```
"""


def test_a_page_has_files_long_commands_and_their_output(tmp_path: Path) -> None:
    documented.run(_PAGE, tmp_path)
    assert (tmp_path / "empty" / "zoo.cfg").read_text() == "# zkstore serve reads this\ndataDir=data\n"


@pytest.mark.parametrize(
    ("right", "wrong"), [("   hello", "   goodbye"), ("-e nothing", "-e ."), ("exits with 1", ""), ("with 1", "with 2")]
)
def test_a_page_that_is_wrong_fails(right: str, wrong: str, tmp_path: Path) -> None:
    with pytest.raises(AssertionError):
        documented.run(_PAGE.replace(right, wrong), tmp_path)


@pytest.mark.parametrize(
    ("stated", "is_excerpt", "is_right"),
    [
        ("took 1,200 ms\n10 lost\ndone", False, True),
        ("took 3 ms\ndone", True, True),
        ("took 3 ms\ndone", False, False),
        ("done\ntook 3 ms", True, False),
        ("0 lost", True, False),
        ("took ... done", True, False),
    ],
)
def test_an_output_may_differ_only_in_what_varies(stated: str, is_excerpt: bool, is_right: bool) -> None:
    assert documented.matches(stated, "took  0.5 ms\n10 lost\ndone\n", is_excerpt=is_excerpt) == is_right


@pytest.mark.thorough
def test_a_page_restarts_and_stops_its_server(tmp_path: Path) -> None:
    page = """\
```sh
echo dataDir=data > zoo.cfg
zkstore serve --data-dir data
zkstore serve zoo.cfg  # again
zkstore shell ls /
# stop the server: Ctrl-C
python -c "import socket; socket.create_connection(('127.0.0.1', 2181))"  # exits with 1
```
```text excerpt
zkstore 0.6.0 serves clients
zkstore 0.6.0 serves clients
[zookeeper]
Connection refused
```
"""
    documented.run(page, tmp_path)
