"""Lets tooz's own tests be imported where only its driver for ZooKeeper can run.

They import the drivers for other stores, to ask whether it is one of these that is tested. Those drivers need programs
and compilers that nobody has here; so this module makes classes of their names, of which nothing is an instance.
"""

import sys
from types import ModuleType
from typing import Final

_DRIVERS: Final = {
    "etcd3gw": "Etcd3Driver",
    "ipc": "IPCDriver",
    "memcached": "MemcachedDriver",
    "redis": "RedisDriver",
}

for _module, _driver in _DRIVERS.items():
    _placeholder = ModuleType(f"tooz.drivers.{_module}")
    setattr(_placeholder, _driver, type(_driver, (), {}))
    sys.modules[_placeholder.__name__] = _placeholder
