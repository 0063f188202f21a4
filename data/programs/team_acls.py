"""Three users try what a team's ACL allows them."""

from zkstore.client import READ_ACL, NoAuthError, connect_blocking, digest_acl
from zkstore.testing.servers import Server


def attempt(what, function, *arguments, **keywords):
    try:
        function(*arguments, **keywords)
        print(what, "allowed")
    except NoAuthError as error:
        print(what, "refused at", error.path)


team = digest_acl("alice", "secret") + digest_acl("bob", "other", "r")
with Server() as server, connect_blocking(server.address, auth=[("digest", b"alice:secret")], acl=team) as alice:
    alice.create("/teams/red/plan", b"win", makepath=True)
    alice.create("/teams/red/motto", b"go", acl=READ_ACL)
    alice.counter("/teams/red/wins").add(3)
    for path in ("/teams", "/teams/red/plan", "/teams/red/wins"):
        print(path, [(entry.scheme, entry.perms) for entry in alice.get_acl(path)[0]])
    for name, login in (("bob", b"bob:other"), ("eve", b"eve:guess")):
        with connect_blocking(server.address, auth=[("digest", login)]) as user, user.mirror("/teams") as teams:
            print(name, "sees", sorted(teams))
            attempt(f"{name} reads:", user.get, "/teams/red/plan")
            attempt(f"{name} writes:", user.set, "/teams/red/plan", b"lose")
            attempt(f"{name} counts:", user.counter("/teams/red/wins").add, 1)
            attempt(f"{name} deletes:", user.delete, "/teams/red/plan", recursive=True)
    attempt("alice deletes:", alice.delete, "/teams", recursive=True)
