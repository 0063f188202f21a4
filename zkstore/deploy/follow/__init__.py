"""`zkstore follow`: from znodes to files, and to a service that runs them.

Start with `folder_follower`, which puts the parts together. `znode_tracker` takes each new state of the znodes:
`contents` decides its files, `settling` when they are due, and `probation` whether the host goes back from them.

`version_applier` takes the steps on the machine, in the order of `applier_states`. `programs` runs the checks and the
command, `versions` keeps the files on disk as `copies`, and `layouts` links to them. `notes` are for the next
follower. `reporter` tells the log and the group.

In a trial, `responder_states` decides, and `trial_responder` acts.
"""
