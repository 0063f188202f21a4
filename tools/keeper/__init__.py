"""The move from ClickHouse Keeper: `copy_tree` reads its tree for `zkstore import`."""
