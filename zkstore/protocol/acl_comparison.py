"""A zkstore extension that says whether all children of a znode have its ACL. It saves a getACL for each of them.

The request is a getAllChildrenNumber of `PREFIX` and the znode's path. That path is illegal, so any other server
replies with NoNode. The number in the reply is 0 if getACL would show the client the same entries for the znode and for
each child, and otherwise 1. The client needs READ on the znode.
"""

from typing import Final

PREFIX: Final = b"/zookeeper/./compare-acls"
