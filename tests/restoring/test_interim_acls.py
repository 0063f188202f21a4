"""The laws of interim ACLs, judged by the server's own permission check."""

from hypothesis import given
from hypothesis import strategies as st

from zkstore.model.acl import ALL, CREATE, Acl, Identity, allows
from zkstore.restoring import interim_acls

USERS = [Identity("digest", "app:1"), Identity("digest", "app:2"), Identity("sasl", "ops"), Identity("ip", "10.0.0.1")]
entries = st.builds(
    lambda perms, who: Acl(perms, *who), st.integers(-1, ALL), st.sampled_from([*USERS, interim_acls.ANYONE])
)
acl_lists = st.lists(entries, max_size=4).map(tuple)
clients = st.lists(st.sampled_from(USERS), max_size=3)


def granted(acl, identities):
    return sum(1 << bit for bit in range(5) if allows(acl, 1 << bit, identities))


@given(acl_lists, acl_lists, clients)
def test_the_common_acl_grants_what_both_grant_and_never_more(old, new, identities):
    by_both = granted(old, identities) & granted(new, identities)
    by_common = granted(interim_acls.common(old, new), identities)
    assert by_common & ~by_both == 0
    assert by_common == by_both or len(identities) > 1


@given(acl_lists.filter(bool), clients)
def test_a_withheld_create_comes_back(acl, identities):
    withheld = interim_acls.without_create(acl)
    assert granted(withheld, identities) == granted(acl, identities) & ~CREATE
    assert granted(interim_acls.lasting((*withheld, interim_acls.WRITER_ENTRY)), identities) == granted(acl, identities)


def test_an_acl_of_temporary_entries_does_not_become_the_empty_one_which_allows_everything():
    assert not granted(interim_acls.lasting((interim_acls.NOBODY_ENTRY, interim_acls.WRITER_ENTRY)), USERS)
