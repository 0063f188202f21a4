"""A pydantic setting has an alias, a secret and validators, and an operator edits it by hand."""

import json
from datetime import timedelta

from pydantic import BaseModel, Field, HttpUrl, SecretStr, field_validator

from zkstore.client import InvalidSettingError, connect_blocking
from zkstore.testing.servers import Server


class Hook(BaseModel):
    url: HttpUrl
    timeout: timedelta = timedelta(seconds=5)


class Config(BaseModel):
    page_size: int = Field(20, alias="pageSize", gt=0)
    token: SecretStr = SecretStr("none")
    admins: list[str] = []
    hooks: list[Hook] = []

    @field_validator("admins")
    @classmethod
    def tidy(cls, names):
        return sorted(name.lower() for name in names)


def enlarge(old):
    return old.model_copy(update={"page_size": old.page_size + 1})


def add_hook(old):
    return old.model_copy(update={"hooks": [Hook(url="https://new.example"), *old.hooks]})


def move_hooks(old):
    return old.model_copy(update={"hooks": [Hook(url=f"{hook.url}v2") for hook in old.hooks]})


EDITS = {
    "loose": {"pageSize": "50", "admins": ["Bob", "ann"], "token": "s3"},
    "comment": {"_comment": "ask Ann", "hooks": [{"url": "https://a.example", "timeout": 30}]},
    "inner comment": {"hooks": [{"url": "https://a.example", "owner": "Bob"}]},
    "invalid": {"pageSize": 0},
}
with Server() as server, connect_blocking(server.address) as client:
    config = client.setting("/config", Config, default=Config()).open()
    config.set(Config(pageSize=10))
    for name, edit in EDITS.items():
        for change in (enlarge, add_hook, move_hooks):
            client.set("/config", json.dumps(edit, indent=2).encode())
            config.sync()
            try:
                config.update(change)
                print(f"{name}, {change.__name__}:", json.loads(client.get("/config")[0]))
            except InvalidSettingError:
                print(f"{name}, {change.__name__}: refused")
