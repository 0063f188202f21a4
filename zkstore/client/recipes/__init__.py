"""Recipes: what programs build from znodes and watches. You reach them through the methods of `Client`.

`lock` has the locks, the semaphore and the election, and `held` what their holder gets. `claim` takes one place in the
line that `contenders` defines. `protected` has what every recipe needs to outlive a lost connection.

`shapes` recognises locks and services by their znodes, for the page and the shell.

`mirror` is the live copy of a subtree. `mirror_copy` holds its znodes, and `mirror_sources` keeps them up to date.
`setting` is one typed value on a mirror, stored as `setting_text` says.

`queue`, `counter`, `barrier` and `partitioner` share work among programs; `steps` has what they have in common.
`queue_layout` says what a queue stores, `queue_search` finds an item, and `queue_line` lets consumers wait.

`registration` keeps one ephemeral znode. `groups` builds groups and service discovery on it and on the mirror, with the
formats of `service_formats`.
"""
