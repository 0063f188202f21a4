"""`zkstore follow`: from znodes to files, and to a service that runs them.

Start with `following`, which puts the parts together. `tracking` takes each new state of the znodes: `contents` decides
its files, and `settling` when they are due.

`applying` takes the steps on the machine. `programs` runs the checks and the command, `versions` keeps the files on
disk as `copies`, and `layouts` links to them. `reporting` tells the log and the group.

In a trial, `follower_states` decides, and `turns` acts.
"""
