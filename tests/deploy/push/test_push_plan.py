"""The planner of `push`, against a model of a server on which a program also writes."""

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.trials import trials
from zkstore.client.recipes.mirror_copy import Znode
from zkstore.deploy.formats import listing
from zkstore.deploy.push import push_plan
from zkstore.deploy.push.globs import Globs
from zkstore.deploy.push.push_plan import Choices, Verb
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of, parent_of

TOP = "/shop"
DELETING = Choices(deletes=True)

many = settings(max_examples=trials(600))
values = st.sampled_from([b"", b"1", b"2"])
# A name decides whether it is a file or a folder, except for `x`, so that most pushes are accepted.
files = st.dictionaries(st.sampled_from("abx"), values, max_size=2)
folders = st.recursive(
    files, lambda inner: st.builds(dict.__or__, files, st.dictionaries(st.sampled_from("ddex"), inner)), max_leaves=4
)
program_writes = st.tuples(st.sampled_from(["set", "create", "delete"]), st.integers(0, 20), values)
globs = st.lists(st.sampled_from(["a", "b", "/d", "*"]), max_size=1).map(lambda patterns: Globs(TOP, patterns))
sharing = st.builds(DELETING._replace, shared=globs, excluded=globs)
histories = st.lists(folders | st.tuples(folders, sharing) | program_writes, max_size=6)


def wanted_of(folder, top=TOP):
    wanted = {top: frozenset(folder)}
    for name, content in folder.items():
        path = child_of(top, name)
        wanted |= {path: content} if isinstance(content, bytes) else wanted_of(content, path)
    return wanted


def plan(wanted, znodes, choices):
    """Plan from only those znodes that a push reads."""
    tree = PushedTree(next(iter(wanted)), has_listings=choices.has_listings)
    opened = set()
    for path, znode in znodes.items():
        if path == tree.top or parent_of(path) in opened:
            tree.add(path, znode)
            if push_plan.needs_children(wanted, tree, choices, path):
                opened.add(path)
    return push_plan.plan(wanted, tree, choices)


def without(wanted, excluded):
    return {
        path: each if isinstance(each, bytes) else frozenset(n for n in each if child_of(path, n) not in excluded)
        for path, each in wanted.items()
        if path not in excluded
    }


class Server:
    """`foreign` holds the paths whose last write was the program's, and whose value no push has adopted since."""

    def __init__(self, history=()):
        self.tree = {}
        self.zxid = 0
        self.foreign = set()
        for event in history:
            if isinstance(event, dict):
                self.push(wanted_of(event), DELETING)
            elif isinstance(event[0], dict):
                self.push(wanted_of(event[0]), event[1])
            else:
                self.program_writes(*event)

    def push(self, wanted, choices):
        wanted = without(wanted, choices.excluded)
        planned = plan(wanted, self.tree, choices)
        if not planned.is_refused:
            self.zxid += 1
            for step in planned.steps:
                assert step.old is None or step.old.stat.version == self.tree[step.path].stat.version
                if step.verb is not Verb.CHECK:
                    self._write(step.verb.value, step.path, step.data)
                if step.verb is Verb.CREATE and listing.is_listing(step.data) and not listing.is_version_1(step.data):
                    self._write("set", step.path, step.data)
            adopted = wanted.keys() - {kept.path for kept in planned.kept}
            self.foreign = {path for path in self.foreign if path in self.tree and path not in adopted}
        return planned

    def program_writes(self, verb, index, data):
        path = [*self.tree][index % len(self.tree)] if self.tree else TOP
        if verb == "create":
            path = child_of(path, "abxp"[index % 4]) if self.tree else TOP
        if (verb == "create") == (path in self.tree) or (verb == "delete" and self._has_children(path)):
            return
        self.zxid += 1
        self._write(verb, path, data)
        parent = None if path == TOP else listing.parse(TOP, self.tree[parent_of(path)].data)
        self.foreign.add(path)
        if parent and parent.marks.get(path.rpartition("/")[2]) == listing.digest_mark(data):
            self.foreign.remove(path)  # A shared file is judged by its value.

    def _has_children(self, path):
        return any(parent_of(each) == path for each in self.tree)

    def _write(self, verb, path, data):
        assert (verb == "create") != (path in self.tree)
        if verb == "delete":
            assert not self._has_children(path)
            del self.tree[path]
        else:
            stat = self.tree[path].stat if verb == "set" else Stat(self.zxid, 0, 0, 0, -1, 0, 0, 0, 0, 0, self.zxid)
            self.tree[path] = Znode(data, stat._replace(mzxid=self.zxid, version=stat.version + 1))
        if verb != "set" and path != TOP:
            parent = self.tree[parent_of(path)]
            self.tree[parent_of(path)] = parent._replace(stat=parent.stat._replace(pzxid=self.zxid))

    def values(self):
        """Return each znode's value, or the names in its listing."""
        found = {path: listing.decode(path, znode.data) for path, znode in self.tree.items()}
        return {path: self.tree[path].data or b"" if names is None else names for path, names in found.items()}


@many
@given(histories, folders, st.booleans())
def test_an_accepted_push_stores_the_folder_and_a_second_one_writes_nothing(history, folder, overwrites):
    server, wanted = Server(history), wanted_of(folder)
    if not server.push(wanted, Choices(deletes=True, overwrite_zxid=server.zxid if overwrites else -1)).is_refused:
        assert wanted.items() <= server.values().items()
        again = plan(wanted, server.tree, Choices())
        assert (again.writes, again.is_refused) == ([], False)


@many
@given(histories, folders, sharing)
def test_no_write_of_a_program_is_lost_without_overwrite(history, folder, choices):
    server, wanted = Server(history), wanted_of(folder)
    before, foreign = server.values(), set(server.foreign)
    server.push(wanted, choices)
    after = server.values()
    for path in foreign & before.keys():
        is_empty_folder_value = not before[path] and isinstance(wanted.get(path), frozenset)
        assert after.get(path) == before[path] or is_empty_folder_value


@many
@given(histories, folders, sharing)
def test_even_overwrite_changes_no_excluded_or_kept_znode_and_a_second_push_writes_nothing(history, folder, choices):
    server, wanted = Server(history), wanted_of(folder)
    before = dict(server.tree)
    planned = server.push(wanted, choices._replace(overwrite_zxid=server.zxid))
    left_alone = {*(kept.path for kept in planned.kept), *planned.released, *planned.unpushed}
    for path in {*before, *server.tree}:
        if path in choices.excluded or path in left_alone:
            assert server.tree.get(path) == before.get(path)
    if not planned.is_refused:
        again = server.push(wanted, choices)
        assert (again.writes, again.is_refused) == ([], False)


@many
@given(histories, folders)
def test_nothing_is_deleted_without_delete(history, folder):
    server = Server(history)
    before = set(server.tree)
    server.push(wanted_of(folder), Choices(overwrite_zxid=server.zxid))
    assert before <= server.tree.keys()


@many
@given(histories, folders)
def test_the_txn_names_every_znode_of_the_folder_once(history, folder):
    wanted = wanted_of(folder)
    planned = plan(wanted, Server(history).tree, DELETING)
    named = [step.path for step in planned.steps if step.verb is not Verb.DELETE]
    assert planned.is_refused or sorted(named) == sorted(wanted)


@many
@given(histories, folders)
def test_the_offered_zxid_is_the_least_that_ends_all_conflicts(history, folder):
    tree, wanted = Server(history).tree, wanted_of(folder)
    if conflicts := plan(wanted, tree, DELETING).conflicts:
        zxid = max(conflict.zxid for conflict in conflicts)
        assert not plan(wanted, tree, DELETING._replace(overwrite_zxid=zxid)).conflicts
        assert plan(wanted, tree, DELETING._replace(overwrite_zxid=zxid - 1)).conflicts


@many
@given(st.lists(folders, max_size=5))
def test_pushes_alone_leave_exactly_the_last_folder_unless_a_name_changes_its_kind(pushed):
    server, last = Server(), {}
    for wanted in map(wanted_of, pushed):
        if server.push(wanted, DELETING).is_refused:
            assert any(type(wanted[path]) is not type(last[path]) for path in wanted.keys() & last.keys())
        else:
            last = wanted
        assert server.values() == last


@many
@given(histories, folders, st.booleans())
def test_without_listings_nothing_is_deleted_and_values_change_only_with_overwrite(history, folder, overwrites):
    server, wanted = Server(history), wanted_of(folder)
    before = server.values()
    planned = server.push(wanted, Choices(overwrite_zxid=server.zxid if overwrites else -1, has_listings=False))
    after = server.values()
    for path, data in before.items():
        may_change = path in wanted and (
            isinstance(data, frozenset) or (overwrites and isinstance(wanted[path], bytes))
        )
        assert may_change or after[path] == data
    assert planned.is_refused or not any(isinstance(after[path], frozenset) for path in wanted)


def test_what_another_push_has_put_below_the_path_stays():
    server = Server([{"a": b"1"}])
    server.push(wanted_of({"b": b"2"}, "/shop/team"), Choices())
    assert not server.push(wanted_of({"a": b"2"}), DELETING).is_refused
    assert server.values()["/shop/team/b"] == b"2"
