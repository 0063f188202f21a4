"""The problems that `zkstore status` can find when it asks all servers, in a `survey`.

Code decides by a finding's kind; its text is only for people.
"""

from enum import Enum, auto
from typing import NamedTuple

from zkstore.server.health.kinds import FaultKind


class Kind(Enum):
    """The problems that only a survey can see. Those that the servers can see themselves have a `FaultKind`."""

    SILENT = auto()
    UNREACHABLE = auto()
    STARTING = auto()
    NOT_SERVING = auto()
    READ_ONLY = auto()
    NONE_LEADS = auto()
    SEVERAL_LEAD = auto()
    NO_ENSEMBLE = auto()
    TREE_DIFFERS = auto()
    CLONE = auto()  # Two different servers have answered under one id.


class Finding(NamedTuple):
    """One problem. In a survey's findings, `server` names the server that has it, unless it concerns several."""

    kind: Kind | FaultKind
    text: str
    server: str = ""
    cure: str = ""

    def __str__(self) -> str:
        return f"{self.server}: {self.text}" if self.server else self.text
