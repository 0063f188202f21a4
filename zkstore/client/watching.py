"""`Watch`, the object from which users receive watch events."""

from zkstore.client.loops import Mailbox
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import ClientError, WatchOverflowError
from zkstore.limits import WATCH_EVENTS_MAX


class Watch(Mailbox[WatchEvent]):
    """A stream of events, in the order of the changes: use `async for event in watch`, or `await watch.receive()`.

        with Watch() as watch:
            data, stat = await client.get("/settings", watch=watch)
            event = await watch.receive()

    You may pass one Watch to any number of reads. The stream raises SessionLostError when the session is lost, and
    WatchOverflowError when 10,000 events are unread. After `close()`, it ends without an error. A watch from
    `add_watch` stays on the server until it is removed or the client closes.
    """

    def put(self, event: WatchEvent) -> None:
        """Internal: add an event."""
        if len(self._items) < WATCH_EVENTS_MAX:
            self.send_nowait(event)
        else:
            self.fail(
                WatchOverflowError(f"{WATCH_EVENTS_MAX} events were unread, so the one at {event.path} was dropped")
            )

    def fail(self, error: ClientError) -> None:
        """Internal: end the watch with `error`."""
        if not self.closed:
            self._error = error
            self.close()
