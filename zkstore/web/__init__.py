"""The web UI: browse and edit the tree, now or at any point in the retained history.

    read_api    reading          a znode, its children, search, export
    (GET)       history          versions, txns, the differences between two points in time
                deleted_znodes   deleted znodes that can be restored
                undo_review      the writes that an undo would make
                recipes          lock holders, election leaders and registered services
                hosts            the version that each host of a pushed folder runs
                deploy_history   its push that has stopped, and its hosts that have left
                role_members     the roles, and who is in them
                largest_znodes   the znodes with the most data
                server_status    the server, and its ensemble's health, size and load
                session_table    the sessions, with their rates
                change_stream    live change notifications
    write_api   writing          writes through an in-process client, with the user's rights
    subtree_api entered_acls     hashes the passwords in an ACL
    (POST)
    storage_api                  plain HTTP access to znodes, for programs

This package builds the JSON API and authenticates users (`users`). Other packages provide history and its access rules
(`history`), writes (`client`) and HTTP (`net.http`). The browser code is in `static/`, and `assets` serves it.
`factory` assembles the routes, and `app` holds what they share.
"""
