"""Explains what to do when a program calls the client as it would call kazoo."""

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

_KAZOO_NAMES: Final = {
    "get_children": "children",
    "get_acls": "get_acl",
    "set_acls": "set_acl",
    "start": "open",
    "stop": "close",
    "reconfig": "reconfigure",
    "add_listener": "states",
    "DataWatch": "setting",
    "ChildrenWatch": "mirror",
    **{name: name.lower() for name in ("Lock", "Election", "Semaphore", "Queue", "Counter", "Barrier")},
}


class AsyncOnly:
    """A base class for async context managers. It raises a helpful TypeError if you use one in a plain `with`."""

    __slots__ = ()

    if not TYPE_CHECKING:  # A type checker that saw these methods would accept a plain `with`.

        def __enter__(self, *_):
            raise TypeError(f"{type(self).__name__} needs `async with`; without an event loop, use connect_blocking()")

        __exit__ = __enter__


def missing_attribute(client: object, name: str) -> Any:
    """A `__getattr__` for clients. For the name of a kazoo method, its error names the method to use instead."""
    if name in _KAZOO_NAMES:
        raise AttributeError(f"{name} is kazoo's name; this client has {_KAZOO_NAMES[name]}()")
    return object.__getattribute__(client, name)


def explains_timeout[**P, T](method: Callable[P, T]) -> Callable[P, T]:
    """Make a function that takes `timeout_ms` raise a helpful TypeError if it is given kazoo's `timeout` argument."""

    @functools.wraps(method)
    def checked(*args: P.args, **kwargs: P.kwargs) -> T:
        if "timeout" in kwargs:
            raise TypeError(f"{method.__name__}() takes timeout_ms, in milliseconds, instead of timeout")
        return method(*args, **kwargs)

    return checked
