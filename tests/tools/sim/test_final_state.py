"""When the simulator compares the servers' final states."""

from tools.sim.simulate import SeedRun


def test_a_server_catches_up_after_a_write_that_hangs_beyond_the_healing() -> None:
    assert SeedRun(None, False, has_disk_faults=True)(7146).violations == ()
