"""The blocking wrappers of groups, services and announcements."""

from zkstore.client.recipes.groups import Announcement, Group, MemberChange, Members
from zkstore.client.recipes.mirror_copy import LiveMapping
from zkstore.client.recipes.service_formats import Instance
from zkstore.client.threads.feeds import BlockingIterator
from zkstore.client.threads.loop import LoopThread
from zkstore.client.threads.recipes.registration import BlockingRegistration
from zkstore.client.threads.wrappers import (
    Forwarded,
    LiveWrapper,
    OpenableWrapper,
    blocking_method,
    documented_as,
    factory_method,
)


class BlockingAnnouncement(OpenableWrapper[Announcement]):
    """An `Announcement` for threads: `with client.announce("/services/api", "10.0.0.7", 8080): serve()`."""

    path = Forwarded[str]()
    instance = Forwarded[Instance]()
    is_registered = Forwarded[bool]()
    update = blocking_method(Announcement.update)


class BlockingMembers[T](LiveWrapper[Members[T]], LiveMapping[T]):
    """A group or a service for threads. It may change between two look-ups, but `items()` is consistent."""

    path = Forwarded[str]()
    is_behind = Forwarded[bool]()
    sync = blocking_method(Members.sync)
    wait_for = blocking_method(Members.wait_for)

    def __init__(self, loop: LoopThread, inner: Members[T]) -> None:
        super().__init__(loop, inner)
        self._fallback: dict[str, T] = {}

    def _content(self) -> dict[str, T]:
        return self._object._now()

    def _now(self) -> dict[str, T]:
        """Return the members. The loop's thread computes them once after each change."""
        if self._shows_fallback():
            return self._fallback
        members = self._object._cached()
        return self._loop_thread.run_sync(self._content) if members is None else members

    def __getitem__(self, name: str) -> T:
        return self._now()[name]

    @documented_as(Members.changes, "BlockingIterator")
    def changes(self) -> BlockingIterator[MemberChange[T]]:
        return self._feed(lambda: self._inner.changes())


class BlockingGroup(BlockingMembers[bytes]):
    """A `Group` for threads: `with client.group("/workers") as workers, workers.join(): workers.wait_for(3)`."""

    join = factory_method(Group.join, lambda: BlockingRegistration)


class BlockingLiveService(BlockingMembers[Instance]):
    """A `LiveService` for threads: `with client.discover("/services/api") as api: print(api.instances)`."""

    @property
    def instances(self) -> list[Instance]:
        """The current instances, sorted by name."""
        return list(self._now().values())
