"""The stored formats of `push` and `follow`: a folder's listing, and a follower's report."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header, Listing
from zkstore.deploy.formats.reports import Report
from zkstore.model import paths
from zkstore.model.stat import Stat

SAMPLES = Path(__file__).parents[3] / "data/samples/folders"

names = st.text(min_size=1).filter(lambda name: "/" not in name and not paths.invalid_reason(f"/{name}".encode()))


def test_the_sample_of_listing_1_opens_and_is_written_the_same():
    stored = (SAMPLES / "listing-1").read_bytes()
    listed = listing.decode("/shop", stored)
    assert listed == {".env", "conf.d", "nginx.conf", "über uns.txt"}
    assert listing.encode(listed) == stored


def test_the_sample_of_listing_2_opens_and_is_written_the_same():
    stored = (SAMPLES / "listing-2").read_bytes()
    flags = listing.digest_mark(b'{"sale": false}\n')
    marks = {".env": listing.FOREIGN, "conf.d": listing.FOLDER, "flags.json": flags, "über uns.txt": listing.NO_MARK}
    header = Header(0x100000002, 7, zxid=0x100000020, label="3fa9c1", time_ms=1_799_400_000_000, group="/hosts")
    assert listing.parse("/shop", stored) == Listing(marks, header)
    assert listing.encode_version_2(marks, header) == stored


def test_the_sample_of_listing_2_1_opens_and_is_written_the_same():
    stored = (SAMPLES / "listing-2.1").read_bytes()
    marks, header = {"nginx.conf": listing.NO_MARK}, Header(0x100000002, 7, group="/hosts", wait=3)
    assert listing.parse_to_rewrite("/shop", stored) == Listing(marks, header._replace(minor=1))
    assert listing.encode_version_2(marks, header) == stored


def test_a_later_minor_version_is_followed_but_not_rewritten():
    later = b'zkstore pushed\n{"czxid":5,"version":3,"minor":2}\na\n'
    assert listing.decode("/shop", later) == {"a"}
    with pytest.raises(listing.ListingVersionError, match=r"/shop has format version 2\.2"):
        listing.parse_to_rewrite("/shop", later)


@given(st.frozensets(names | st.sampled_from(["a\u2028b", " a ", "zkstore folder", "{}"])), st.text())
def test_a_listing_keeps_any_names_and_any_label(listed, label):
    assert listing.decode("/shop", listing.encode(listed)) == listed
    stored = listing.encode_version_2(dict.fromkeys(listed, listing.FOREIGN), Header(0, 1, label=label))
    assert listing.decode("/shop", stored) == listed


def test_an_empty_folder_keeps_listing_1():
    assert listing.encode_version_2({}, Header(0, 1)) == b"zkstore folder\n"


@pytest.mark.parametrize(
    ("header", "czxid", "version", "pushed_zxid"),
    [
        ('{"czxid":5,"version":3}', 5, 3, 90),
        ('{"czxid":5,"version":3,"later":[1]}', 5, 3, 90),
        ('{"czxid":5,"version":3,"zxid":70}', 5, 3, 70),
        ('{"czxid":5,"version":3,"zxid":99}', 5, 3, 90),
        ('{"czxid":5,"version":3}', 5, 5, None),
        ('{"czxid":5,"version":3}', 6, 3, None),
        ('{"czxid":0,"version":1}', 90, 1, 90),
        ('{"czxid":0,"version":1}', 90, 0, None),
        ('{"czxid":0,"version":1}', 5, 1, None),
        ('{"czxid":5,"version":3,"zxid":"70"}', 5, 3, None),
        ('{"czxid":5,"version":true}', 5, 1, None),
        ('{"czxid":5}', 5, 3, None),
        ('{"czxid":5,"version":3', 5, 3, None),
        ("[5,3]", 5, 3, None),
        ("", 5, 3, None),
    ],
)
def test_files_are_pushs_only_under_a_header_that_matches_its_folder(header, czxid, version, pushed_zxid):
    found = listing.parse("/shop", f"zkstore pushed\n{header}\na\n".encode())
    assert found.marks == {"a": listing.NO_MARK}
    assert found.pushed_zxid(Stat(czxid, 90, 0, 0, version, 0, 0, 0, 0, 0, 0)) == pushed_zxid


@pytest.mark.parametrize("data", [None, b"", b"zkstore folders\n", b"zkstore folder for the shop\n", b"\xff"])
def test_other_values_are_no_listings(data):
    assert listing.decode("/shop", data) is None
    assert not listing.is_listing(data)


@pytest.mark.parametrize("later", [b"zkstore folder 3\nnginx.conf\t644\n", b"zkstore pushed 3\n"])
def test_a_later_listing_is_refused_and_not_taken_for_a_file(later):
    assert listing.is_listing(later)
    with pytest.raises(listing.ListingVersionError, match="/shop has format version 3, which needs a newer zkstore"):
        listing.decode("/shop", later)


def test_the_sample_of_a_report_opens_and_is_written_the_same():
    stored = (SAMPLES / "report-1").read_bytes()
    report = Report("/shop/nginx", 0x100000007, "the check failed with status 1", "web1")
    assert Report.decode(stored) == report
    assert report.encode() == stored


def test_a_later_report_is_refused():
    with pytest.raises(ValueError, match="format version 2, which needs a newer zkstore"):
        Report.decode(b'{"version": 2}')


@pytest.mark.parametrize("data", [b"", b"idle", b"\xff", b"[" * 100_000, b"7", b'{"version": 1, "zxid": "7"}'], ids=len)
def test_other_data_is_no_report(data):
    with pytest.raises(ValueError, match="no report"):
        Report.decode(data)
