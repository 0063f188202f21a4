"""What to tell a user who guesses a method that `Server` or `Ensemble` lacks."""

from typing import Final

_WAYS: Final = {
    **dict.fromkeys(
        ("snapshot", "backup", "restore", "rollback"),
        "run `zkstore backup DIR FILE` on a server's data_dir, and start a new Server or Ensemble with restore=FILE",
    ),
    **dict.fromkeys(("client", "connect", "hosts"), "give its `address` to your client"),
    "wait_for_leader": "Ensemble.leader() waits for a leader, and returns it",
    "kill_leader": "use ensemble.leader().crash()",
}


def explain_missing(owner: object, name: str) -> object:
    """Serve as `__getattr__`: raise an AttributeError that names the nearest way, or else what `owner` offers."""
    kind = type(owner)
    if name.startswith("_") or hasattr(kind, name):  # A property's own AttributeError must not be hidden.
        return object.__getattribute__(owner, name)
    way = _WAYS.get(name) or f"it has {', '.join(each for each in dir(owner) if not each.startswith('_'))}"
    raise AttributeError(f"{kind.__name__!r} object has no attribute {name!r}; {way}")
