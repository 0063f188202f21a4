"""What a deploy stores in znodes, and what follows from it. The package is pure, and formats.md defines the bytes.

Start with `listing`, the value of a pushed folder. `pushed_versions` tells from the listings which push a file is from,
`fleets` which hosts must try it, and `listing_comparison` whether two are the same.

`reports` has what each host says that it runs, and `report_table` judges the reports against the files.

`group_acls` says who may report and offer.

`trials` has the znodes of a trial, and `trial_listing` the rewrite that proves who has made an offer. `json_values`
reads JSON that anybody may have written.
"""
