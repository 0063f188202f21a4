"""The ACLs that a push gives a group and its `trials`."""

import pytest

from zkstore.cli.shell.syntax import parse_acl
from zkstore.deploy.formats import group_acls


@pytest.mark.parametrize(
    ("of_path", "of_group", "of_trials"),
    [
        ("role:shop:cdrwa,role:apps:r", "role:shop:cdrwa,role:apps:cr", "role:shop:cdrwa,role:apps:r"),
        ("sasl:ci:rw,world:anyone:r", "sasl:ci:cdrw,world:anyone:r", "sasl:ci:cdrw,world:anyone:r"),
        ("sasl:ci:cdrwa,sasl:web:cr,sasl:x:c", "sasl:ci:cdrwa,sasl:web:cr", "sasl:ci:cdrwa,sasl:web:r"),
    ],
)
def test_readers_may_report_and_writers_may_offer_and_nobody_else_gets_an_entry(of_path, of_group, of_trials):
    assert group_acls.of_group(parse_acl(of_path)) == parse_acl(of_group)
    assert group_acls.of_trials(parse_acl(of_path)) == parse_acl(of_trials)


def test_the_users_of_an_existing_group_keep_their_part_in_trials():
    of_trials = group_acls.of_trials(parse_acl("sasl:ci:cdrwa"), parse_acl("sasl:mail:cr,sasl:ops:cdrwa"))
    assert of_trials == parse_acl("sasl:ci:cdrwa,sasl:mail:r,sasl:ops:cdrwa")
