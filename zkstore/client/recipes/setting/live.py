"""The setting recipe: one znode as a live, typed value. `codec` defines how the value is stored."""

from __future__ import annotations

import logging
import math
import weakref
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from copy import copy
from functools import cached_property, partial
from types import EllipsisType
from typing import Final, NamedTuple, Self, cast

import anyio
import anyio.lowlevel

from zkstore.client.chroot import Chroot
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.operations import Operations
from zkstore.client.parents import make_parents
from zkstore.client.recipes.base import WriteOutcome
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import Change, ChangeKind, Znode
from zkstore.client.recipes.mirror_sources import while_worth_waiting
from zkstore.client.recipes.protected import RecipeClient, in_any_session, retry
from zkstore.client.recipes.setting import codec, folders, parsing
from zkstore.client.recipes.setting.dumps import short_repr
from zkstore.client.recipes.setting.resets import ResetGuard, StoredValue, listed
from zkstore.client.recipes.setting.secrets import SecretGuard, SettingClient
from zkstore.client.recipes.setting.threads import compute
from zkstore.client.recipes.setting.types import resolve_type
from zkstore.client.recipes.setting.update import Update
from zkstore.client.retrying import SESSION_ERRORS
from zkstore.client.session.session import FIRST_CONNECTION_S, Session
from zkstore.deploy.formats.listing import is_listing
from zkstore.errors import (
    BadVersionError,
    ConnectionLossError,
    InvalidSettingError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    NotReadOnlyError,
    ThrottledOpError,
)
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import wrap32
from zkstore.model.text_paths import parent_of
lazy from zkstore.client.recipes.setting.cache import SettingCache
lazy from zkstore.client.recipes.setting.report import SettingReport

UNREAD_BYTES_MAX = 16 << 20
"""An iterator with more unread bytes than this skips its oldest values, so it never delays `LiveSetting.value`."""

_VALUE_BYTES: Final = 400  # Python's memory overhead for one value, without its text
_OUTCOME_UNKNOWN: Final = (ConnectionLossError, ThrottledOpError, *SESSION_ERRORS)
_PARSERS: Final = {"yaml": "yaml.safe_load", "yml": "yaml.safe_load", "toml": "tomllib.loads"}
_PAUSE_S: Final = 0.05
# A request above the server's jute.maxbuffer loses the connection on every try, so the number of tries is limited.
_TRIES_MAX: Final = 8

_log = logging.getLogger("zkstore.client.recipes.setting")

type _Mismatches = set[codec.Mismatch]


class _Basis(NamedTuple):
    """The state that a write is based on. `znode` is None if it is missing.

    `successor` is empty until the setting sees the znode's next version, and then holds it (None for a deletion).
    """

    znode: Znode | None
    zxid: int
    successor: list[Znode | None]


class _Text(NamedTuple):
    """An encoded value, and those of pydantic's secrets that it has in plain text."""

    data: bytes
    secrets: frozenset[str]


class LiveSetting[T](AsyncOnly):
    """The value of one znode, kept up to date even after lost connections and sessions.

    While the znode is missing, the value is the default. The setting keeps its last valid value, and gives the reason
    in `error`, in these cases:

    - The stored value has the wrong type, or
      [seems to be meant for another setting](keep-copies-current.md#reject-a-wrong-object), judging by its keys.
    - `validate` raises an exception or returns False.
    - You lose the permission to read the znode.

    Entering the block raises NoAuthError if you may not read the znode. It raises InvalidSettingError if the values
    seem to be [in the znode's children](keep-copies-current.md#a-setting-is-one-znode) rather than in the znode itself.

    If you passed `wait=False` to `connect` and no server is reachable, entering does not wait. The setting then starts
    with its default, and `is_behind` is true until a server answers.

    A setting without a default behaves differently:

    - Entering raises InvalidSettingError if the znode is missing, empty or invalid.
    - Even with `wait=False`, entering waits up to `connect_timeout_ms` for a server, and then raises
      ConnectionLossError.
    - If the znode is deleted later, the setting keeps its last valid value, and sets `error`.

    If you pass `parse`, it is called with the znode's text. Its result is checked against the setting's type in the
    same way as parsed JSON. A setting with `parse` is read-only: `set` and `update` raise TypeError.


    See also [the arguments `cache` and `report`](sharing.md), and
    [how to store a secret](keep-copies-current.md#store-a-secret).

    Example:
        async with client.setting("/config/limit", int, default=10, validate=lambda limit: limit > 0) as limit:
            await limit.update(lambda old: old + 1)
            async for value in limit.changes():
                pool.resize(value)
    """

    def __init__(
        self,
        client: SettingClient,
        session: Session,
        chroot: Chroot,
        path: str,
        kind: object,
        default: T | EllipsisType,
        validate: Callable[[T], object] | None,
        acl: tuple[Acl, ...] | None,
        parse: Callable[[str], object] | None = None,
        cache: SettingCache | None = None,
        report: SettingReport | None = None,
    ) -> None:
        kind = resolve_type(kind)
        if validate is not None and not callable(validate):
            raise TypeError(f"validate is a function of the value, not {validate!r}")
        if parse is not None and not callable(parse):
            raise TypeError(f"parse is a function of the text, such as tomllib.loads, not {parse!r}")
        if parse is not None and kind is bytes:
            raise TypeError("a setting of bytes is not parsed; omit parse, or give the type of its result")
        self.path = path
        self._session = session
        self._client = client
        self._kind = kind
        self._validate = validate
        self._parse = parse
        self._cache = cache
        self._report = report
        # The znode that gave the last good value: None if it was missing, and ... until a server has given one.
        self._adopted: Znode | EllipsisType | None = ...
        self._is_cached = False
        self._is_inherited = False  # whether it continues a setting of the parent process
        self._is_provisional = False  # whether a setting with a cache has its value from that, or from its parent
        self._acl = OPEN_ACL if acl is None else acl
        self._mirror = _TopMirror(client, session, chroot, path, self._take, self._take_missing, self._take_access)
        self._default = None if isinstance(default, EllipsisType) else self._encode(default, "the default").data
        self._needs_value = self._default is None  # Until a required setting has started, nobody may see `_value`.
        self._value = cast("T", None) if self._default is None else self._decode(self._default)
        self._size = len(self._default or b"")
        self._is_default = self._default is not None
        self._error: InvalidSettingError | None = None
        self._resets = ResetGuard()
        self._is_unreadable = False
        self._successor: list[Znode | None] = []
        self._readers: weakref.WeakSet[SettingChanges[T]] = weakref.WeakSet()
        self._secret_guard = SecretGuard(client, path, acl)
        self._mismatches: _Mismatches = set()  # those of the last good value

    @cached_property
    def _writing(self) -> anyio.Lock:
        """Made on first use, in the client's loop. The thread that creates a blocking setting may run another loop."""
        return anyio.Lock()

    def __repr__(self) -> str:
        return f"<setting {self.path}: {'not open' if self._needs_value else short_repr(self._value)}>"

    async def __aenter__(self) -> Self:
        if self._mirror._is_used:
            raise RuntimeError("this setting was used before; call client.setting() again")
        if self._cache is not None and not self._is_provisional:
            await self._load(self._cache)
        if self._needs_value and not (self._session.waits or self._is_provisional):
            try:
                await self._session.wait_connected_in_time()
            except ConnectionLossError:
                raise self._no_server() from None
        deadline = anyio.current_time() + FIRST_CONNECTION_S if self._is_provisional else math.inf
        await (self._mirror.enter_by(deadline) if self._is_provisional else self._mirror.__aenter__())
        try:
            # Sync, so that a restarted program never sees an older value than before. The zxid is -1 if no server has
            # answered in time.
            if self._mirror.zxid >= 0:
                with suppress(NotReadOnlyError, ConnectionLossError), anyio.CancelScope(deadline=deadline):
                    await self._mirror.sync()
                if not (self._is_inherited or self._is_cached):
                    with anyio.CancelScope(deadline=deadline):
                        await self._refuse_folder()
            if self._default is None:
                self._start_required()
            if self._cache is not None:
                if self._is_cached:
                    why = self._error or "no server has answered yet"
                    _log.warning(
                        "%s; the setting of %s starts with its cache %s", why, self.path, self._cache.disk.file
                    )
                await self._cache.flush()
        except BaseException:
            self._mirror._close()
            raise
        if self._report is not None:
            self._client.in_background(partial(self._report.run, self, self._mirror))
        return self

    async def _load(self, cache: SettingCache) -> None:
        """Take the cached value. Any valid value from a server replaces it, so `_resets` does not learn of it."""

        def decode(stored: bytes) -> tuple[T, int]:
            try:
                data = self._translated(stored)
                return self._decode(data), len(data)
            except Exception as error:  # The user's `validate` and `parse` may raise anything.
                raise ValueError(str(self._invalid("the cached value", error))) from error

        if (cached := await cache.load(decode)) is not None:
            self._value, self._size = cached
            self._is_cached = self._is_provisional = True
            self._is_default = False
            if self._report is not None:
                self._report.target.note_runs(cache.version)

    async def _refuse_folder(self) -> None:
        """Raise InvalidSettingError if the values are in znodes below the setting's own."""
        znode = self._mirror.get(self.path)
        self._refuse_listing(znode)
        if znode is None or znode.data:
            return
        with suppress(NoNodeError, NoAuthError, *_OUTCOME_UNKNOWN):  # An outage must not prevent the start.
            lease = await self._client.session_lease(is_patient=False)
            if child := await folders.value_below(lease.client, self.path, self._kind):
                raise InvalidSettingError(folders.advice_for(self.path, child))

    def _refuse_listing(self, znode: Znode | None) -> None:
        if znode is not None and is_listing(znode.data):
            raise self._invalid("the stored value", ValueError(folders.PUSHED_FOLDER))

    def _start_required(self) -> None:
        """Raise unless a valid value is stored now, or the setting has inherited one, or may use its cache."""
        has_copy = self._mirror.zxid >= 0
        if has_copy and self._error is None and self.path not in self._mirror:
            self._adopt(None)  # A first copy reports no missing znode.
        if not self._needs_value:
            return
        if self._is_unreadable:
            raise NoAuthError(self.path)
        if not has_copy and not self._is_cached:
            raise self._no_server()
        if self._error is not None and not (self._is_cached and self._has_value(self._mirror.get(self.path))):
            raise InvalidSettingError(
                f"{self._error}; this setting is required, so check its path, and store a valid value there, for"
                " example with `zkstore put`"
            ) from self._error.__cause__
        self._needs_value = False

    def _no_server(self) -> ConnectionLossError:
        cause = self._session.no_connection_error()
        if self._cache is None:
            return ConnectionLossError(
                f"the setting {self.path} has no default, so it needs a server to start: {cause}"
            )
        return ConnectionLossError(
            f"the setting {self.path} has no valid value in {self._cache.disk.file}, so start it once with a server, or"
            f" give it a default: {cause}"
        )

    def _inherit(self, parents: LiveSetting[T]) -> None:
        """In a forked child, go on from the parent's last good value, if the setting is required or has a cache."""
        self._is_inherited = True
        if self._cache is not None and parents._cache is not None:
            self._cache.disk = parents._cache.disk  # The program may have changed its directory since.
            self._is_provisional = not (parents._needs_value or parents._is_default)
        if self._is_provisional or (self._needs_value and not parents._needs_value):
            self._value, self._size, self._resets = parents._value, parents._size, copy(parents._resets)
            self._is_cached = parents._is_cached
            self._needs_value = self._is_default = False
            if self._report is not None and parents._report is not None:
                self._report.target.note_runs(parents._report.target.report.runs)

    async def __aexit__(self, *_: object) -> None:
        await self._mirror.__aexit__()
        if self._cache is not None:
            await self._cache.flush()

    # --- reading ----------------------------------------------------------------------------------

    @property
    def value(self) -> T:
        """The last valid value. Reading it sends no request. Do not modify the object; call `update` instead."""
        self._check_entered()
        return self._value

    @property
    def error(self) -> InvalidSettingError | None:
        """The reason why the setting is not using the value that is stored now, or None if it is using that value."""
        return self._error

    @property
    def is_behind(self) -> bool:
        """Whether `value` may be out of date.

        This is true while the client is disconnected or catching up, while you may not read the znode, and after the
        setting is closed.
        """
        return self._mirror.is_behind

    @property
    def is_cached(self) -> bool:
        """Whether `value` comes from the setting's local `cache` file, because no server has sent a valid value yet."""
        return self._is_cached

    def changes(self) -> SettingChanges[T]:
        """Yield the current value, and then each new valid value in order, until the setting is closed.

        The setting's attribute `value` may already be newer than what the iterator has just yielded. The iterator may
        skip values if you leave 16 MiB of them unread. It may also skip values with Apache ZooKeeper, which does not
        report every change. The latest value is always delivered.

        Example:
            async for value in limit.changes():
                pool.resize(value)
        """
        reader = SettingChanges(self._mirror, self.value, self._size)
        self._readers.add(reader)
        return reader

    async def sync(self) -> None:
        """Wait until the setting reflects everything that was committed before this call."""
        self._check_entered()
        await self._mirror.sync()

    def _check_entered(self) -> None:
        if not self._mirror._is_entered or self._needs_value:
            raise RuntimeError("this setting is not open; use it inside its `async with` or `with` block")

    def _take(self, znode: Znode | None) -> None:
        """Adopt a new version of the znode, or its deletion."""
        # Each `_Basis` of the previous version shares this list, and so learns that it is outdated.
        self._successor.append(znode)
        self._successor = []
        if znode is None and self._default is not None:
            _log.info("%s is deleted, so the setting has its default again", self.path)
        self._adopt(znode)

    def _take_missing(self) -> None:
        """Note that the first copy lacks the znode. That outdates a cache, but is no change for other settings."""
        if self._cache is not None:
            self._adopt(None, is_new=False)

    def _take_access(self, is_unreadable: bool) -> None:
        """Note whether the znode is unreadable."""
        if is_unreadable == self._is_unreadable:
            return
        if is_unreadable:
            self._is_unreadable = True
            error = InvalidSettingError(f"this client may not read {self.path}; check its ACL, and the login")
            error.__cause__ = NoAuthError(self.path)
            self._keep_value(error)
        else:  # The znode is as it was before, so the mirror has reported no change.
            self._adopt(self._mirror._znodes.get(self.path), is_new=False)

    def _adopt(self, znode: Znode | None, *, is_new: bool = True) -> None:
        self._is_unreadable = False
        stored = self._stored(znode)
        if stored is None:
            self._keep_value(InvalidSettingError(f"{self.path} {'does not exist' if znode is None else 'is empty'}"))
            return
        is_default = not self._has_value(znode)
        mismatches: _Mismatches = set()
        try:
            data = stored if is_default else self._translated(stored)
            value = self._decode(data, mismatches)
            reset = self._resets.admit(StoredValue(self._kind, data, value) if znode and znode.data else None)
        except Exception as error:  # noqa: BLE001  # The user's `validate` and `parse` may raise anything.
            self._keep_value(self._invalid("the stored value", error))
            return
        if self._error is not None:
            _log.info("the setting of %s has a good value again", self.path)
        elif self._is_cached and self._mirror._is_entered:
            _log.info("a server has answered, so the setting of %s no longer uses its cache", self.path)
        self._value, self._size, self._error = value, len(data), None
        self._is_default, self._adopted = is_default, znode
        is_new |= self._is_provisional
        self._is_cached = self._is_provisional = False
        if self._cache is not None:
            self._cache.store(None if is_default else stored)
        if reset:
            _log.warning(
                "%s was rejected, but a declared key has changed since, so the setting takes its value; it lacks %s,"
                " which now take their defaults",
                self.path,
                listed(reset),
            )
        if is_new:
            for reader in self._readers:
                reader._add(value, len(data))
        self._warn_of_mismatches(mismatches - self._mismatches)
        self._mismatches = mismatches

    def _objection_to(self, data: bytes | None) -> InvalidSettingError | None:
        """Return the error that a write of `data`, or for None a deletion, would give. This changes nothing."""
        is_set = self.path in self._mirror._znodes
        if data is None or not (data or is_set or self._may_be_empty):
            is_required = self._default is None
            return InvalidSettingError(f"{self.path} is required, but would have no value") if is_required else None
        try:
            translated = self._translated(data)
            value = self._decode(translated)
            copy(self._resets).admit(StoredValue(self._kind, translated, value) if data else None)
        except Exception as error:  # noqa: BLE001  # The user's `validate` and `parse` may raise anything.
            return self._invalid("the offered value", error)
        return None

    def _keep_value(self, error: InvalidSettingError) -> None:
        self._error = error
        is_starting_cached = self._is_cached and not self._mirror._is_entered
        if not (self._needs_value or is_starting_cached):  # Otherwise, entering raises or logs it.
            outcome = "uses its default" if self._is_default else "keeps its last good value"
            _log.warning("%s; the setting %s", error, outcome)

    def _warn_of_mismatches(self, mismatches: Collection[codec.Mismatch]) -> None:
        for class_name in sorted({each.class_name for each in mismatches}):
            own = [each for each in mismatches if each.class_name == class_name]
            _log.warning(
                "%s has the keys %s, which %s does not declare, and lacks the fields %s, which take their defaults;"
                " that is fine if the keys are another program's, but if you have renamed a field, rename its key too",
                self.path,
                sorted({key for each in own for key in each.unknown}),
                class_name,
                sorted({name for each in own for name in each.defaulted}),
            )

    def _has_value(self, znode: Znode | None) -> bool:
        """Return False for a missing znode, and for one that was created empty and never set, such as a parent."""
        return znode is not None and bool(znode.data or znode.stat.version or self._may_be_empty)

    @property
    def _may_be_empty(self) -> bool:
        """Whether empty data is always a value. It is for the types str and bytes, unless it has to be parsed."""
        return self._kind in (str, bytes) and self._parse is None

    def _stored(self, znode: Znode | None) -> bytes | None:
        """Return the znode's data. If it has no value, return the encoded default, or None if there is none."""
        return (znode.data or b"") if znode and self._has_value(znode) else self._default

    def _translated(self, stored: bytes) -> bytes:
        if is_listing(stored):
            raise ValueError(folders.PUSHED_FOLDER)
        return stored if self._parse is None else parsing.translate(self._kind, stored, self._parse)

    def _decode(self, data: bytes, mismatches: _Mismatches | None = None) -> T:
        try:
            value = codec.decode(self._kind, data, mismatches)
        except ValueError as error:
            _, dot, suffix = self.path.lower().rpartition(".")
            if self._parse is None and dot and suffix in _PARSERS:
                raise ValueError(f"{error}; to read a .{suffix} file, pass parse={_PARSERS[suffix]}") from error
            raise
        return self._checked(value)

    def _checked(self, value: T) -> T:
        verdict = None if self._validate is None else self._validate(value)
        if verdict is not None and not verdict:
            raise ValueError(f"validate refuses {short_repr(value)}")
        return value

    def _encode(self, value: T, what: str = "the new value", update: Update | None = None) -> _Text:
        try:
            data, stored, _ = codec.round_trip(self._kind, value) if update is None else update.encode(value)
            self._checked(stored)
            secrets = codec.shown_secrets(self._kind, data, stored)
        except Exception as error:
            raise self._invalid(what, error) from error
        if is_listing(data):
            raise self._invalid(what, ValueError("its first line would mark the znode as a pushed folder"))
        if len(data) > FRAME_BYTES_MAX:
            raise self._invalid(what, ValueError(f"it takes {len(data)} bytes, and a setting holds less than 1 MiB"))
        return _Text(data, secrets)

    def _invalid(self, what: str, cause: Exception) -> InvalidSettingError:
        error = InvalidSettingError(f"{what} of {self.path} is invalid: {str(cause) or type(cause).__name__}")
        error.__cause__ = cause
        return error

    # --- writing ----------------------------------------------------------------------------------

    async def set(self, value: T) -> None:
        """Store `value`, creating the znode and its parents if necessary. An invalid value raises InvalidSettingError.

        When the call returns, the value has been stored, and the setting shows this value or a newer one.

        If the reply is lost, the client tries again, but never overwrites a newer value by doing so. If other clients
        have written meanwhile, your client may be unable to tell whether your value was stored. The call then raises
        ConnectionLossError.

        `set` replaces the whole stored value. To preserve JSON keys that only other programs use, call `update`
        instead. Both methods raise NoAuthError if you may not read the znode.
        """
        self._check_writable()
        data, secrets = self._encode(value)
        async with self._writing:
            outcome = WriteOutcome.NOT_DONE
            while outcome is WriteOutcome.NOT_DONE:
                basis = await self._basis()
                await self._check_secrets(basis, secrets)
                outcome = await self._compare_and_set(basis, data)
            seen = (*basis.successor, self._mirror.get(self.path))
            if outcome is WriteOutcome.UNKNOWN and not any(znode and znode.data == data for znode in seen):
                raise self._unknown_outcome("a set")

    async def update(self, function: Callable[[T], T]) -> T:
        """Call `function` with the current value, store its result, and return that result.

        If another client changes the znode first, `function` is called again with the new value.

        The result is stored at most once. If a reply is lost and the client cannot tell whether its write was applied,
        ConnectionLossError is raised. Raises InvalidSettingError if the stored value or the result is invalid.

        The stored JSON may have unknown keys: keys that your type does not declare. They may belong to another program,
        so `update` [preserves them](keep-copies-current.md#keep-the-keys-of-a-newer-program). Suppose that you replace
        a list item that has unknown keys, and no field such as `id` or `name` identifies the item. The client cannot
        tell whether the new item should get those keys, so it raises InvalidSettingError and writes nothing.

        A result larger than 128 KiB is encoded and validated in a worker thread.

        Some pydantic models need care:

        - Your model's validator may fill a field from an unknown key, such as the field's former name. If preserving
          that key would undo your change, `update` removes the key from all objects in the value. If the value has more
          than 20 different unknown keys, `update` raises InvalidSettingError instead of removing the key.
        - The keys of aliases, computed fields and excluded fields do not count as unknown. A field with aliases is
          stored under only one of its names.
        - If a field has only a `validation_alias` or only a `serialization_alias`, pydantic writes it under one key and
          reads it from another. The client therefore moves the value to the key that pydantic reads. It may skip this
          step if the value equals the field's default.
        - Before it stores a model, the client has pydantic convert the model to JSON and back, and compares the result
          with the original. That JSON has asterisks in place of each secret, such as a `SecretStr`, so your validators
          also see the asterisks. If the model loads the real secret from elsewhere, the comparison finds no difference,
          and only the asterisks are stored.
        - That comparison uses `==`, which ignores dataclass fields with `compare=False`. A model in such a field may
          therefore be stored incorrectly without an error.

        Example:
            await hosts.update(lambda old: [*old, "db3"])
        """
        async with self._writing:
            while True:
                basis, update, old = await self._begin_update()
                new = function(old)
                if await self._end_update(basis, update, new):
                    return new

    def _check_writable(self) -> None:
        if self._parse is not None:
            raise TypeError(
                f"the setting {self.path} is read-only, because it has `parse`; store the new text with client.set,"
                " `zkstore put` or `zkstore push`"
            )

    async def _begin_update(self) -> tuple[_Basis, Update, T]:
        self._check_writable()
        basis = await self._basis()
        stored = self._stored(basis.znode)
        if self._error is not None or stored is None:
            if stored and b"{" in stored:  # Even broken JSON may hold other programs' keys, which `set` would erase.
                raise InvalidSettingError(f"{self._error}; edit the znode to correct that, and keep its other keys")
            raise InvalidSettingError(f"{self._error}; set a good value before you update it")
        old = self._decode(stored)  # A copy, which the function may change in place.
        try:
            update = await compute(len(stored), partial(Update, self._kind, stored, old))
        except Exception as error:
            raise self._invalid("the stored value", error) from error
        return basis, update, old

    async def _end_update(self, basis: _Basis, update: Update, new: T) -> bool:
        """Store `new`. Return False if another writer came first, so that the update has to begin again."""
        size_bytes = len(self._stored(basis.znode) or b"")
        data, secrets = await compute(size_bytes, partial(self._encode, new, update=update))
        await self._check_secrets(basis, secrets)
        outcome = await self._compare_and_set(basis, data)
        if outcome is WriteOutcome.NOT_DONE:
            return False
        self._warn_of_unknown_keys(update)
        if outcome is WriteOutcome.UNKNOWN:
            raise self._unknown_outcome("an update")
        return True

    def _warn_of_unknown_keys(self, update: Update) -> None:
        if update.dropped:
            _log.warning(
                "an update of %s drops the unknown keys %s, because their objects were replaced or they would undo the"
                " change; to keep such keys, edit objects in place or declare the keys in your type",
                self.path,
                sorted(update.dropped),
            )
        if update.passed_on:
            _log.warning(
                "an update of %s passes the unknown keys %s on to an object with another name, or to a likely copy of"
                " another object; check that they fit it",
                self.path,
                sorted(update.passed_on),
            )

    async def _check_secrets(self, basis: _Basis, secrets: frozenset[str]) -> None:
        if secrets:
            stored = (basis.znode and basis.znode.data) or b""
            await self._secret_guard.check(is_new=not secrets <= codec.texts_in(self._kind, stored))

    def _unknown_outcome(self, call: str) -> ConnectionLossError:
        return ConnectionLossError(
            f"the reply to {call} of {self.path} was lost, and the znode has changed since, by this call or by another"
            " writer; look at the value before you repeat it"
        )

    async def _basis(self) -> _Basis:
        await self.sync()
        if self._is_unreadable:
            raise NoAuthError(self.path)
        znode = self._mirror.get(self.path)
        self._refuse_listing(znode)  # Without its listing, the next push would not know which files are its own.
        return _Basis(znode, self._mirror.zxid, self._successor)

    async def _compare_and_set(self, basis: _Basis, data: bytes) -> WriteOutcome:
        """Write `data` if the znode is unchanged since `basis`."""
        if self.is_behind:
            await self.sync()
        # Check here too: the server's version check would accept a recreated znode that has reached the same version.
        if basis.successor:
            return WriteOutcome.NOT_DONE
        is_in_doubt = False
        for _ in range(_TRIES_MAX):
            try:
                lease = await self._client.session_lease(is_patient=False)
                zxid = await self._write(lease.client, basis.znode, data)
            except BadVersionError, NodeExistsError, NoNodeError:
                if not is_in_doubt:
                    return WriteOutcome.NOT_DONE
            except _OUTCOME_UNKNOWN:
                is_in_doubt = True
                await anyio.sleep(_PAUSE_S)
            else:
                if not await self._mirror._reach(lease, zxid):
                    with suppress(ConnectionLossError):  # The write has succeeded regardless.
                        await self._mirror.sync()
                return WriteOutcome.DONE
            await self.sync()
            if basis.successor:
                is_overtaken = _is_overtaken(basis.znode, basis.successor[0], data)
                return WriteOutcome.NOT_DONE if is_overtaken else WriteOutcome.UNKNOWN
            # A mirror that is not exact can miss a znode that our write has created and another client has deleted.
            if basis.znode is None and not self._mirror.is_exact:
                parent = await in_any_session(self._client, lambda ops: retry(lambda: ops.exists(parent_of(self.path))))
                if parent is not None and parent.pzxid > max(basis.zxid, parent.czxid):
                    return WriteOutcome.UNKNOWN
        raise ConnectionLossError(
            f"{_TRIES_MAX} tries to write {len(data)} bytes to {self.path} got no reply, and one may still arrive;"
            " check the network, and the server's jute.maxbuffer"
        )

    async def _write(self, ops: Operations, old: Znode | None, data: bytes) -> int:
        if old is not None:
            return (await ops.set(self.path, data, version=old.stat.version)).mzxid
        try:
            _, stat = await ops.create_with_stat(self.path, data, acl=self._acl)
            return stat.czxid
        except NoNodeError:
            await in_any_session(self._client, lambda ops: retry(lambda: make_parents(ops, self.path, self._acl)))
            raise
        except NodeExistsError:
            # No server reports the creation of a znode that you may not read. In that case, this raises NoAuthError.
            await in_any_session(self._client, lambda ops: retry(lambda: ops.get(self.path)))
            raise


def _is_overtaken(old: Znode | None, now: Znode | None, data: bytes) -> bool:
    """Return whether `now` proves that another write was applied instead of our write of `data`.

    Our write could only have created the version directly after `old`. So it has failed if that version has other data.
    """
    if old is None or now is None or now.stat.czxid != old.stat.czxid:
        return False
    return now.stat.version == wrap32(old.stat.version + 1) and now.data != data


class _TopMirror(Mirror):
    """A mirror of one znode, which passes each version to `take` at once, so the setting never lags behind it.

    `take_missing` is called if the first copy has no such znode. `take_access` is told after each update whether
    that znode is unreadable.
    """

    _noun = "setting"

    def __init__(
        self,
        client: RecipeClient,
        session: Session,
        chroot: Chroot,
        path: str,
        take: Callable[[Znode | None], None],
        take_missing: Callable[[], None],
        take_access: Callable[[bool], None],
    ) -> None:
        super().__init__(client, session, chroot, path)
        self._take = take
        self._take_missing = take_missing
        self._take_access = take_access
        self._down_to(0)
        self._keep_while_unreadable()

    async def enter_by(self, deadline: float) -> None:
        """Enter, but wait for the first copy only until `deadline`, even if the client would wait longer."""
        self._is_used = True
        self._client.in_background(self._run)
        try:
            with anyio.CancelScope(deadline=deadline):
                await while_worth_waiting(self._client, self._first_copy)
        except BaseException:
            self._close()
            raise
        self._is_entered = True

    def _note_access(self) -> None:
        self._take_access(self._copy.is_unreadable)

    def _publish(self, changes: list[Change]) -> None:
        if self._lease is None:  # The mirror is loading for the first time, and reports no changes for that.
            if (znode := self._znodes.get(self.path)) is not None:
                self._take(znode)
            elif not self._copy.is_unreadable:
                self._take_missing()
        else:
            for change, following in zip(changes, [*changes[1:], None], strict=False):
                if change.kind is not ChangeKind.DELETED:
                    self._take(change.znode)
                # A znode that is replaced within one txn was never missing.
                elif following is None or following.zxid != change.zxid:
                    self._take(None)
        super()._publish(changes)


class SettingChanges[T]:
    """An iterator over a setting's values; see `LiveSetting.changes`."""

    def __init__(self, mirror: Mirror, value: T, size: int) -> None:
        self._mirror = mirror
        self._unread: deque[tuple[T, int]] = deque()
        self._unread_bytes = 0
        self._add(value, size)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        await anyio.lowlevel.checkpoint()
        while not self._unread:
            if self._mirror._failure is not None:
                raise self._mirror._failure
            if self._mirror._is_closed:
                raise StopAsyncIteration
            await self._mirror._moved.wait()
        return self._pop()

    def _add(self, value: T, size: int) -> None:
        while self._unread_bytes > UNREAD_BYTES_MAX:
            self._pop()
        self._unread.append((value, size + _VALUE_BYTES))
        self._unread_bytes += size + _VALUE_BYTES

    def _pop(self) -> T:
        value, size = self._unread.popleft()
        self._unread_bytes -= size
        return value
