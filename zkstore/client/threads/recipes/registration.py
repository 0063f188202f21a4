"""The blocking wrapper of a registration."""

from zkstore.client.recipes.registration import Registration
from zkstore.client.threads.wrappers import (
    Forwarded,
    OpenableWrapper,
    blocking_method,
)


class BlockingRegistration(OpenableWrapper[Registration]):
    """A `Registration` for threads: `with client.register("/workers/w1", b"idle") as me: me.update(b"busy")`."""

    path = Forwarded[str]()
    data = Forwarded[bytes]()
    is_registered = Forwarded[bool]()
    update = blocking_method(Registration.update)
