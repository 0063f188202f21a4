"""The status of an ensemble. Read it in this order: `findings`, `member_status`, `query`, `survey`, `ok_to_stop`."""
