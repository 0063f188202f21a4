"""The setting recipe: one znode as a live, typed value, on top of a mirror. Start at `live`.

`types` checks a setting's type. `codec` turns a value into text and back, with the help of `dumps`, and `parsing` reads
other formats, such as YAML. `threads` keeps that work off the event loop.

The stored value may have keys that its type does not declare. `update` uses `pairs` to find those keys, and keeps them
by the rule in `unknown_keys`. `misspellings` and `resets` tell a mistake from such a key.

`folders` refuses a znode whose values are in its children. `secrets` keeps a secret out of a public znode, `cache` lets
a program start in an outage, and `report` takes part in deploys.
"""
