"""A reader can run each example of the tutorial again."""

import re
from pathlib import Path

from zkstore import manual
from zkstore.testing.servers import Server


def test_each_example_of_the_basics_can_be_run_twice(zk_server: Server) -> None:
    page = Path(manual.__file__).with_name("basics.md").read_text().replace("127.0.0.1:2181", zk_server.address)
    examples = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert examples
    for example in examples:
        for _ in range(2):
            exec(example, {})
