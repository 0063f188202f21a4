"""Two managers change roles and ACLs at once, beside elections. `access` must show what each login can really do."""

import json
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.access.http_callers import Tab
from tests.cli.access.conftest import credential, who
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.client import connect_blocking
from zkstore.errors import NoAuthError
from zkstore.testing.servers import Ensemble

MANAGERS = ("ann", "bob")
USERS = ("cat", "dan", "eve")
ROLES = ("one", "two")
PATHS = ("/shop", "/shop/a", "/shop/a/b", "/shop/c")
ROUNDS = 10
REFUSALS = ("is not in role", "still admits")


def login(user, ensemble):
    return ["--server", ensemble.address, "--auth", f"digest:{credential(user)}"]


def draw(rng, user, role):
    """Return the words of a change that concerns only this user or this role."""
    grantee = rng.choice([who(user), f"role:{role}"])
    return rng.choice(
        [
            [f"role:{rng.choice(ROLES)}", "--grant", who(user)],
            [f"role:{rng.choice(ROLES)}", "--grant", who(user)],
            [f"role:{rng.choice(ROLES)}", "--revoke", f"digest:{user}"],
            [rng.choice(PATHS), "--grant", f"{grantee}:{rng.choice(['r', 'w', 'rw'])}", "--only"],
            [rng.choice(PATHS), "--grant", f"{grantee}:{rng.choice(['r', 'w', 'rw'])}", "--like", "role:team"],
            [rng.choice(PATHS), "--revoke", grantee],
        ]
    )


def change(ensemble, manager, words):
    command = [sys.executable, "-m", "zkstore", "access", *words, "--apply", "--json", *login(manager, ensemble)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0 or any(each in done.stderr for each in REFUSALS), (words, done.stderr)
    return json.loads(done.stdout) if done.returncode == 0 else None


def wait_for_a_manager(ensemble, earlier_sessions, running):
    """Wait until a command has connected, so that the election falls into its work."""
    leader = ensemble.leader()
    wait_until(lambda: set(leader.sessions) - earlier_sessions or all(each.done() for each in running))


def entries_at(shown, path):
    (entries,) = (each["entries"] for each in shown["acls"] if path in each["paths"])
    return {entry["who"]: entry["perms"] for entry in entries}


def shown_letters(shown, user, path):
    name = f"digest:{user}"
    names = [name, *(f"role:{role}" for role, each in shown["roles"].items() if name in each["members"])]
    return {letter for each in names for letter in entries_at(shown, path).get(each, "")} & {"r", "w"}


def check_result(shown, words):
    """A change that has reported success is there, whatever the other manager has done meanwhile."""
    target, flag, word, *reach = words
    name = ":".join(word.split(":")[:2])
    if target.startswith("role:"):
        assert (name in shown["roles"][target.removeprefix("role:")]["members"]) == (flag == "--grant")
    elif flag == "--grant":
        letters = word.rpartition(":")[2]
        if reach == ["--only"]:
            assert entries_at(shown, target)[name] == letters
        else:
            assert all(set(entries_at(shown, path)[name]) >= set(letters) for path in PATHS if path.startswith(target))
    else:
        assert not [path for path in PATHS if path.startswith(target) and name in entries_at(shown, path)]


def letters_at_client_port(client, path):
    letters = set()
    for letter, use in (("r", lambda: client.get(path)), ("w", lambda: client.set(path, b"x"))):
        try:
            client.retry(use)
            letters.add(letter)
        except NoAuthError:
            pass
    return letters


def letters_over_http(tab, path):
    url = f"/api/v1/storage{path}"
    statuses = {"r": tab.ask(url).status, "w": tab.ask(f"{url}?version=-1", "PUT", "x").status}
    assert set(statuses.values()) <= {200, 401, 403}, statuses
    return {letter for letter, status in statuses.items() if status == 200}


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 12))])
def test_access_shows_what_each_login_can_really_read_and_write(seed, capsys):
    rng = random.Random(seed)
    settings = {"super_digest": who("super").removeprefix("digest:"), "close_root": True, "admin_port": 0}
    with Ensemble(**settings) as ensemble, ExitStack() as stack, ThreadPoolExecutor() as pool:

        def client_of(user, server):
            return stack.enter_context(connect_blocking(server.address, auth=[("digest", credential(user).encode())]))

        def access(user, *words):
            capsys.readouterr()
            assert main(["access", *words, "--json", *login(user, ensemble)]) == 0
            return json.loads(capsys.readouterr().out)

        for manager in MANAGERS:
            access("super", "role:team", "--grant", who(manager), "--manager", "--apply")
        for role in ROLES:
            access("super", f"role:{role}", "--grant", "role:team", "--manager", "--apply")
        root = client_of("super", ensemble)
        for path in PATHS:
            root.create(path, acl=parse_acl("role:team:cdrwa"))
        servers = dict(zip(USERS, ensemble.servers.values(), strict=True))
        clients = {user: client_of(user, server) for user, server in servers.items()}

        seen = set()
        for _ in range(ROUNDS):
            drawn = [draw(rng, *each) for each in zip(rng.sample(USERS, 2), ROLES, strict=True)]
            sessions = set(ensemble.leader().sessions)
            running = [pool.submit(change, ensemble, *each) for each in zip(MANAGERS, drawn, strict=True)]
            if rng.random() < 0.5:
                wait_for_a_manager(ensemble, sessions, running)
                ensemble.lead(rng.choice(ensemble.followers()))
            results = [each.result() for each in running]
            ensemble.wait_until_serving()

            shown = access(rng.choice(MANAGERS), "/shop")
            for words, result in zip(drawn, results, strict=True):
                if result is not None:
                    check_result(access("ann", words[0]), words)
            for user, client in clients.items():
                client.retry(client.sync)
                with Tab(servers[user].data_dir, f"digest {credential(user)}") as tab:
                    for path in PATHS:
                        expected = shown_letters(shown, user, path)
                        assert letters_at_client_port(client, path) == expected, (user, path, shown)
                        assert letters_over_http(tab, path) == expected, (user, path, shown)
                        seen.add(frozenset(expected))
        assert len(seen) >= 2
