"""The manual: one Markdown page for each topic. `zkstore manual` shows them.

Tables between `<!-- generated: NAME -->` and `<!-- end -->` come from the code. Do not edit them; run
`python -m tools.release.manual_tables`.
"""

from __future__ import annotations

import re
import shlex
from importlib import resources
from typing import Final

PARTS: Final = {
    "If you write programs": {
        "concepts": "znodes, sessions, ephemerals, watches; shared settings, group membership, locks, leader election",
        "clients": "connect with asyncio, trio, threads, kazoo, Java or the shell",
        "basics": "create, read, update, delete and watch znodes in Python; transactions, ACLs, chroot, errors",
        "recipes": "locks, elections, queues and barriers in Python; locks for cron jobs; what each promises",
        "sharing": "settings that several programs change; live copies of a subtree; groups and service discovery",
        "frameworks": "Django, FastAPI, Celery and gunicorn; forks, gevent, SIGTERM; a start without servers",
        "reference": "every public name of the Python client",
        "testing": "start a real server in your tests, and crash it",
        "page": "browse and edit the tree in a browser; the HTTP API",
        "history": "read old values, see who changed what, undo a change",
    },
    "If you run servers": {
        "service": "run it as a service: a secured ensemble under systemd, with `zkstore init`; profiles for clients",
        "ensemble": "run three servers; add, remove or replace a server",
        "sizing": "how many servers, and how many cores, how much memory and disk each needs",
        "container": "run the image with Docker, Podman, Compose or Kubernetes",
        "configuration": "every setting and its default; the limit of memory",
        "security": "become super, add users and ACLs, make certificates, switch on TLS",
        "access": "who may do what, at each port",
        "proxy": "put nginx, Caddy, HAProxy or a tunnel in front",
        "backup": "make a backup, also on a schedule; restore the state of an hour ago; export and import",
        "monitoring": "check status and probes, set up Prometheus, understand a warning, alert or alarm",
        "load": "find the cause of load: busy clients and paths, and slow requests, with `zkstore top`",
        "limits": "slow a client down, refuse its address, or end its session",
        "troubleshooting": "when something fails: error messages, their causes, what to do",
        "recovery": "after a disaster: lost servers, data or password, a fork, expiry; copy an ensemble",
        "metrics": "every metric for Prometheus",
        "commands": "every admin command over HTTP, and every four-letter word",
        "upgrade": "upgrade or downgrade without a stop; what each release changed",
    },
    "If you run Apache ZooKeeper": {
        "observe": "add history, undo and backups to a running ZooKeeper",
        "migrate": "move from ZooKeeper to zkstore, with or without a stop",
        "clickhouse": "use zkstore for ClickHouse; Keeper's feature flags; move from ZooKeeper or Keeper",
        "differences": "where zkstore behaves differently",
    },
    "How it works": {
        "durability": "what survives a crash or a power cut; the data directory",
        "performance": "speed and memory beside Apache ZooKeeper",
        "verification": "the simulator, crash tests and other fault tests",
        "architecture": "the packages of the source, and the path of a write",
        "consensus": "the protocol between servers: what is on disk, each message, each departure from Zab",
        "formats": "the layout of every file; the digest; which release reads what",
        "hacking": "change the code and run its tests",
    },
}
"""Each page's topic, and what a reader finds there."""

TOPICS: Final = {topic: summary for pages in PARTS.values() for topic, summary in pages.items()}

_MONITORING_FILES: Final = "admin/metrics/files"


def source(topic: str) -> str:
    """Return the text of a page's file."""
    return resources.files(__name__).joinpath(f"{topic}.md").read_text(encoding="utf-8")


def page(topic: str) -> str:
    """Return a page as `zkstore manual` shows it: without markers, and with the paths of this installation."""
    text = re.sub(r"\n\n<!-- .* -->", "", source(topic))
    installed = shlex.quote(str(resources.files("zkstore").joinpath(_MONITORING_FILES)))
    return text.replace(f"cp zkstore/{_MONITORING_FILES}", f"cp {installed}")
