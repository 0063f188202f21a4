"""A REST API for znodes, compatible with ClickHouse Keeper's storage API.

    GET /api/v1/storage/app                the data
    GET /api/v1/storage/app?children=true  the children's names, and the Stat
    HEAD, POST, PUT ?version=, DELETE ?version=

Source: ClickHouse's documentation, "Keeper HTTP API and Dashboard".
"""

from typing import Any, Final

from zkstore.model import record
from zkstore.net.http import json_text
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.web import parameters, reading, values
from zkstore.web.app import WebApp, json_handler
from zkstore.web.writing import single

_PATH: Final = "/api/v1/storage*"
_ANY: Final = -1
_BUFFERED_NAMES_MAX: Final = 1000


class StorageApi:
    """Serves the API from the `WebApp` of a running server."""

    def __init__(self, app: WebApp) -> None:
        self._app = app

    def routes(self) -> list[Route]:
        """Return a route for each HTTP method."""
        return [
            Route("GET", _PATH, json_handler(self._get)),
            Route("POST", _PATH, json_handler(self._create), self._app.body_bytes_max, changes=True),
            Route("PUT", _PATH, json_handler(self._set), self._app.body_bytes_max, changes=True),
            Route("DELETE", _PATH, json_handler(self._delete), changes=True),
        ]

    async def _get(self, request: Request) -> Any:
        reader = self._app.reader(request)
        path = parameters.valid_path(request.rest or "/")
        if request.query.get("children") != "true":
            data = await self._app.read(reader, lambda: reading.data(reader, path, ""), is_past=False)
            return Response(content=data, content_type="application/octet-stream")

        tree = reader.trees.current()
        stat = record.stat_of(reader.record(tree, path))
        names = await self._app.read(reader, lambda: tree.names(path), is_past=False)
        texts = map(values.text, names)
        stat_value = _stat_value(stat._asdict())
        if len(names) > _BUFFERED_NAMES_MAX:
            return json_text.streamed_response({"child_node_names": texts, "stat": stat_value}, 200, {})
        return {"child_node_names": list(texts), "stat": stat_value}

    async def _create(self, request: Request) -> Response:
        path = parameters.valid_path(request.rest).decode()
        data = await request.read()
        client, _ = await self._app.client(request, sets_cookie=False)
        await single.create(client, path, data, bytes_max=self._app.frame_bytes_max)
        return Response(content=b"OK\n", status=201)

    async def _set(self, request: Request) -> Response:
        path = parameters.valid_path(request.rest).decode()
        data = await request.read()
        client, _ = await self._app.client(request, sets_cookie=False)
        version = parameters.version_of(request.query, _ANY)
        await single.set_data(client, path, data, version, bytes_max=self._app.frame_bytes_max)
        return Response(content=b"OK\n")

    async def _delete(self, request: Request) -> Response:
        path = parameters.valid_path(request.rest).decode()
        client, _ = await self._app.client(request, sets_cookie=False)
        single.check_path_size(path, self._app.frame_bytes_max)
        await client.delete(path, version=parameters.version_of(request.query, _ANY))
        return Response(status=204)


def _stat_value(stat: dict[str, int]) -> dict[str, int]:
    """Rename a Stat's fields to the names in ZooKeeper's own records."""
    names = {
        "ctime_ms": "ctime",
        "mtime_ms": "mtime",
        "ephemeral_owner": "ephemeralOwner",
        "data_length": "dataLength",
        "num_children": "numChildren",
    }
    return {names.get(name, name): value for name, value in stat.items()}
