"""The errors inside an exception group."""

from zkstore.common.exception_groups import first_leaf, leaves


def test_the_errors_of_nested_groups_come_in_order() -> None:
    first, second, third = OSError(), ValueError(), KeyError()
    group = ExceptionGroup("", [ExceptionGroup("", [ExceptionGroup("", [first]), second]), third])

    assert list(leaves(group)) == [first, second, third]
    assert first_leaf(group) is first
