"""Writes many znodes to a live server: for undo, restore, import, copy, move, and recursive deletes and ACL changes.

Other programs use the server meanwhile, so four laws hold:

    bystanders  No program loses a lock or a write, and no sequence number is given twice, unless the user asked for it.
    access      Nobody gains or loses access, even for a moment, unless the user asked for it or saw it in the preview.
    values      A placeholder, such as a hidden digest or a forgotten value, is never stored.
    reporting   The outcome names everything that was left out.

A server hides an ACL's digests from a client without the admin permission. A forgotten value is an old one that a user
has had erased from the history.

`subtrees` reads the current state, `planner` computes the writes, `preview` says whom they affect, and `executor`
performs them. `openings` and `containers` find what a plan would leak or lose. `recursive`
applies one change to a whole subtree. The other modules serve these.
"""
