"""Opens the page of a running server, or of files that no server owns."""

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
    """What the page needs of a running server; `server.service.Service` is one."""

    replica: Replica
    port: ClientPort
    forgetting: Forgetting

    @property
    def view(self) -> ServerView:
        """The server's configuration and figures."""


class Opened(NamedTuple):
    """A page with its routes; `run` has to be running where it is of a server."""

    page: Page
    routes: list[Route]
    sessions: Sessions | None

    async def run(self) -> None:
        """Keep the visitors' sessions, until cancelled."""
        if self.sessions is not None:
            await self.sessions.run()


def of_server(server: ServerOfPage) -> Opened:
    """The page of a running server."""
    replica, config = server.replica, server.view.config()
    settings = replica.settings
    trees = Trees(config.data_dir, config.data_log_dir, lambda: replica.tree, memory.guard)
    server.forgetting.readers.append(trees.look_anew)
    sessions = Sessions(server.port.adopt, descriptors.http_bounds().sessions)
    live = Live(server.view, replica, sessions, tells_history=config.history_enabled)
    number = config.client_port or config.secure_client_port
    page = Page(f"port {number}", trees, Visitors(f"zkstore-{number}", settings), live)
    questions = Questions(page)
    first = web_page.routes(questions.first_answers)
    return Opened(page, [*first, *questions.routes(), *Orders(page).routes(), *StorageApi(page).routes()], sessions)


def of_files(place: Path, log_directory: Path | None) -> Opened:
    """The page of a data directory, a snapshot or a backup. Raises StorageError where it is none of these."""
    trees = Trees(place, log_directory, None, memory.guard)
    trees.source()
    page = Page(str(place), trees, Visitors("zkstore-files", None), None)
    questions = Questions(page)
    return Opened(page, [*web_page.routes(questions.first_answers), *questions.routes()], None)
