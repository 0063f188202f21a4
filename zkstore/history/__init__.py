"""Queries about the tree's history, shared by the client protocol, the web UI and the command line.

    access          which past values a caller may see
    copy_check      whether a caller may copy a whole past tree
    deletes         the deletes in the log, and which of them are routine
    deletions       deletes, grouped by session and subtree
    deploys         which txns are a push, and which belong to its trial
    stopped_pushes  the pushes that a trial has stopped, and why
    departures      the hosts that have left a deploy's group
    floods          many deletions, folded into one row or warning
    deleted_records what each znode of a deletion held
    undo            the writes that would undo a change
    undo_listings   fits those writes to the listings of pushed folders
    undo_preview    what `zkstore undo` shows, whether the command or a server has planned it
    live_undo       checks an undo against a web user's rights and the current tree
    past            the interface of a log with its trees
    walk            scans of the log, forwards or backwards
    recent_origins  where sessions wrote from, kept between backward scans
    mirror_replay   the changes that a reconnecting mirror has missed
    partial_tree    a few past znodes, found without rebuilding the whole tree
    trees           the tree at any point in time, from memory or from files
    tree_at         the interface of those trees
    files           the files of a data directory, kept open between queries

`offline.inspection` reads the files, `server.history` replies to clients, and `web` makes JSON for the browser.
"""
