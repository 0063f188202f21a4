"""What must hold: the history of one run, and the rules by which it is judged.

    history           what clients asked and were told, and what servers applied
    check             one whole history, all rules
    replay            all committed txns once more, with what clients were told beside it
    comparison        answers and watch events against the tree of their zxid
    expected_replies  the rules of requests, written down a second time
    watches           the rules of watches, written down a second time
    reconfig          whether a change of members did what was asked
    invariants        what must hold on all servers together, at every step
    verdict           what came of it, with a count of how often each rule was looked at

The nemesis has real servers judged by the same rules.
"""
