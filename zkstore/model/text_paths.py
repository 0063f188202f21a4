"""Znode paths as text, as the client and the tools have them. `paths` is for the bytes that a server has."""


def child_of(parent: str, name: str) -> str:
    """Return the path of the child `name`. `parent` may be the root."""
    return f"{parent.rstrip('/')}/{name}"


def parent_of(path: str) -> str:
    """Return the path of a znode's parent."""
    return path.rpartition("/")[0] or "/"


def split(path: str) -> tuple[str, str]:
    """Return the path of a znode's parent, and the znode's name."""
    parent, _, name = path.rpartition("/")
    return parent or "/", name


def ancestors(path: str) -> list[str]:
    """Return the paths above `path`, from its parent up to the root."""
    found = []
    while path != "/":
        path = parent_of(path)
        found.append(path)
    return found


def is_within(path: str, top: str) -> bool:
    """Return whether `path` is `top`, or below it."""
    return top == "/" or path == top or path.startswith(top + "/")


def overlap(one: str, other: str) -> bool:
    """Return whether one of the paths is within the other."""
    return is_within(one, other) or is_within(other, one)
