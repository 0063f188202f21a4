"""The blocking wrapper of a setting."""

from collections.abc import Callable
from functools import partial

from zkstore.client.recipes.setting.live import LiveSetting
from zkstore.client.threads.feeds import BlockingIterator
from zkstore.client.threads.loop import LoopThread
from zkstore.client.threads.wrappers import (
    Forwarded,
    LiveWrapper,
    blocking_method,
    documented_as,
)
from zkstore.errors import InvalidSettingError


class BlockingLiveSetting[T](LiveWrapper[LiveSetting[T]]):
    """A `LiveSetting` for threads.

    When the stored value changes, `validate` and `parse` are called in the client's background thread. They must
    therefore not block or use the client.

    Example:
        with client.setting("/config/limit", int, default=10) as limit:
            limit.update(lambda old: old + 1)
    """

    path = Forwarded[str]()
    error = Forwarded[InvalidSettingError | None]()
    is_behind = Forwarded[bool]()
    is_cached = Forwarded[bool]()
    sync = blocking_method(LiveSetting.sync)

    def __init__(self, loop: LoopThread, inner: LiveSetting[T]) -> None:
        super().__init__(loop, inner)
        self._fallback: T = self._content()

    def _content(self) -> T:
        return self._object._value

    def _must_enter(self) -> bool:
        return self._object._needs_value or self._object._cache is not None

    def _inherit(self, parents: LiveSetting[T]) -> None:
        self._object._inherit(parents)

    @property
    def value(self) -> T:
        """The last valid value. Reading it sends no request. Do not modify the object; call `update` instead."""
        if self._shows_fallback():
            return self._fallback
        return self._content() if self._block is not None else self._loop_thread.run_sync(lambda: self._object.value)

    @documented_as(LiveSetting.changes, "BlockingIterator")
    def changes(self) -> BlockingIterator[T]:
        return self._feed(lambda: self._inner.changes())

    @documented_as(LiveSetting.set)
    def set(self, value: T) -> None:
        self._call(lambda: self._inner.set(value))

    def update(self, function: Callable[[T], T]) -> T:
        """Store `function(value)` and return it; see `LiveSetting.update`. `function` runs in your thread."""
        while True:
            basis, update, old = self._call(self._inner._begin_update)
            new = function(old)
            if self._call(partial(self._inner._end_update, basis, update, new)):
                return new
