"""Makes names for znodes."""


def name(number: int) -> bytes:
    """Return a distinct name without digits."""
    return bytes(ord("g") + int(digit) for digit in str(number))
