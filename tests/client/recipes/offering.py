"""The writes of a push and of its trial, one by one, for the tests of members."""

from zkstore.deploy.formats import listing, trial_listing, trials
from zkstore.deploy.formats.listing import Header
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import Report
from zkstore.deploy.formats.trials import Change, Record, TrialTurn
from zkstore.model.text_paths import ancestors


async def push(client, top, files, label=None, *, names_hosts=True):
    """Write a folder without subfolders, whose hosts report in /hosts."""
    txn, old = client.transaction(), await client.exists(top)
    if old is None:
        txn.create(top)
    for name, data in files.items():
        path = f"{top}/{name}"
        txn.set(path, data) if await client.exists(path) else txn.create(path, data)
    group = f"{client._chroot.prefix}/hosts" if names_hosts else None
    header = Header.after_write(old)._replace(label=label, group=group)
    await txn.set(top, listing.encode_version_2(dict.fromkeys(files, listing.NO_MARK), header)).commit()


async def offer(client, changes, *, label=None, folders=None, top=""):
    """Offer values and other changes by their paths, and return the trial's name. `folders` replaces the proof."""
    prefix, trial = client._chroot.prefix, trials.record_name(client.session_id)
    await client.ensure_path(trials.place_of("/hosts"))
    kinds = {prefix + path: Change.FILE if isinstance(new, bytes) else new for path, new in changes.items()}
    record = Record(prefix + top or "/", kinds, PushedVersion(label))
    txn = client.transaction().create(trials.record_path("/hosts", trial), record.encode(), ephemeral=True)
    for path, new in changes.items():
        if isinstance(new, bytes):
            txn.create(trials.offer_path("/hosts", trial, prefix + path), new, ephemeral=True)
    existing = {folder for path in changes for folder in ancestors(path) if await client.exists(folder)}
    for folder in trial_listing.folders_to_rewrite(changes, existing) if folders is None else folders:
        txn.set(folder, trial_listing.rewritten(folder, *await client.get(folder)))
    await txn.commit()
    return trial


async def give_turn(client, member_id, step, trial=None):
    """Return the turn's zxid."""
    path = trials.turn_path("/hosts", member_id)
    value = TrialTurn(trial or trials.record_name(client.session_id), step).encode()
    await (client.set(path, value) if await client.exists(path) else client.create(path, value, ephemeral=True))
    return (await client.exists(path)).mzxid


async def reports(client):
    await client.sync()
    found = await client.children_with_data("/hosts") if await client.exists("/hosts") else {}
    return [Report.decode(data) for data, stat in found.values() if stat.ephemeral_owner]
