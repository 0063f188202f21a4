"""Deploys: `zkstore push` writes a folder into znodes, and `zkstore follow` keeps a copy of it on each machine.

Read the folders in this order:

    formats    what a deploy stores in znodes
    follow     from znodes to files, and to a service that runs them
    push       from files to one txn
    trial      how a push lets its hosts try that txn first

`formats` lies below the client, because settings, history and the web UI read them too. The other three use the client.
This file imports nothing, so each part loads alone. The commands' arguments and output are in `cli`.

Two modules belong to the client, whose mirrors they use: `client.recipes.deploy_target` reports in a group, for a
follower and for a setting, and `client.report_reading` reads such a group.
"""
