"""Builds the web UI for a running server, or for files that no server is using."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple, Protocol

from zkstore.net.client_port import ClientPort
from zkstore.net.http.routes import Route
from zkstore.page import web_page
from zkstore.page.orders import Orders
from zkstore.page.page import Live, Page
from zkstore.page.questions import Questions
from zkstore.page.storage_api import StorageApi
from zkstore.page.visitors import Visitors
from zkstore.page.writing import Sessions
from zkstore.past.trees import Trees
from zkstore.replica.replica import Replica
from zkstore.server import descriptors, memory
from zkstore.server.history.forgetting import Forgetting
from zkstore.server.view import ServerView


class ServerOfPage(Protocol):
    """What the web UI needs from a running server. `server.service.Service` implements it."""

    replica: Replica
    port: ClientPort
    forgetting: Forgetting

    @property
    def view(self) -> ServerView:
        """The server's configuration and stats."""


class Opened(NamedTuple):
    """A web UI and its routes. For a running server, `run` must be running too."""

    page: Page
    routes: list[Route]
    sessions: Sessions | None

    async def run(self) -> None:
        """Maintain the users' sessions until cancelled."""
        if self.sessions is not None:
            await self.sessions.run()


def of_server(server: ServerOfPage) -> Opened:
    """Build the web UI for a running server."""
    replica, config = server.replica, server.view.config()
    settings = replica.settings
    trees = Trees(config.data_dir, config.data_log_dir, lambda: replica.tree, memory.guard)
    server.forgetting.readers.append(trees.invalidate)
    sessions = Sessions(server.port.adopt, descriptors.http_bounds().sessions)
    live = Live(server.view, replica, sessions, tells_history=config.history_enabled)
    number = config.client_port or config.secure_client_port
    page = Page(f"port {number}", trees, Visitors(f"zkstore-{number}", settings), live)
    questions = Questions(page)
    first = web_page.routes(questions.preloaded_responses)
    return Opened(page, [*first, *questions.routes(), *Orders(page).routes(), *StorageApi(page).routes()], sessions)


def of_files(place: Path, log_directory: Path | None) -> Opened:
    """Build the web UI for a data directory, a snapshot or a backup. Raises StorageError for anything else."""
    trees = Trees(place, log_directory, None, memory.guard)
    trees.source()
    page = Page(str(place), trees, Visitors("zkstore-files", None), None)
    questions = Questions(page)
    return Opened(page, [*web_page.routes(questions.preloaded_responses), *questions.routes()], None)
