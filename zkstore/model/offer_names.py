"""Which file's value a znode offers in a trial. `deploy.formats.trials` describes the rest of a trial.

This much belongs to the model, because `forgetting` erases a file's offers with its own values.
"""

import re
from typing import Final

OFFER: Final = b".zkstore-offer"
_OFFER_PATH: Final = re.compile(rb"/trials/trial-[0-9a-f]{1,16}\.zkstore-offer(%2F[^/]*)\Z")


def offer_suffix(file: bytes) -> bytes:
    """Return how the name of a file's offer ends. For a folder, the offers below it go on from there."""
    return OFFER + file.replace(b"%", b"%25").replace(b"/", b"%2F")


def offered_file(path: bytes) -> bytes | None:
    """Return the file whose new value the znode at `path` offers, or None if that is no offer."""
    found = _OFFER_PATH.search(path) if OFFER in path else None
    return found[1].replace(b"%2F", b"/").replace(b"%25", b"%") if found else None
