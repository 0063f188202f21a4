"""Writes from the web UI. They go through a client session with the user's identities.

So ACLs, quotas and limits apply as for any client, a follower forwards writes to its leader, and history records the
author. `restoring` plans and executes all writes of many znodes.

    sessions         the client sessions of the web UI's users; `storage_sessions` has those of the storage API
    single           writes of one znode
    actions          what all writes of many znodes have in common
    previews         what the user sees before such an action, and a fingerprint of what was shown
    whole_subtrees   deletes a subtree, or sets one ACL on all its znodes
    copying          copies or moves a subtree
    importing        imports a file; `imported_acls` chooses the ACLs of the imported znodes
"""
