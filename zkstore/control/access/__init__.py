"""What `zkstore access` does: it shows and changes who may do what. The first two modules are pure.

names      reads the WHO of a grant or a revoke
rules      decides what becomes of each ACL, and which roles still admit a login
stored     reads and writes ACLs by their versions, across lost connections
outcome    the result of a change, or of its preview
subtrees   shows and revokes at and below a path
grants     grants on one znode, or on a subtree
members    shows a role, creates it, and changes its members
passwords  makes a password, and tries it
"""
