"""The manual: one Markdown page for each topic. `zkstore manual` shows them.

Tables between `<!-- generated: NAME -->` and `<!-- end -->` come from the code. Do not edit them; run
`python -m tools update-manual`.
"""

from __future__ import annotations

import re
import shlex
from importlib import resources
from typing import Final

PARTS: Final = {
    "If you write programs": {
        "concepts": "learn what znodes, sessions and watches are; take a first lock, elect a leader",
        "clients": "connect with asyncio, trio, threads, kazoo, Java or the shell",
        "basics": "create, read, update, delete and watch znodes in Python; transactions, ACLs, chroot, errors",
        "recipes": "use locks, elections, queues and barriers in Python; run a cron job under a lock",
        "sharing": "share settings between programs; keep a live copy of a subtree; discover services",
        "frameworks": "Django, FastAPI, Celery and gunicorn; forks, gevent, SIGTERM; a start without servers",
        "reference": "every public name of the Python client, and of the test servers",
        "testing": "start a real server in your tests, and crash it",
        "crash-testing": "sweep your program with every fault at every request; prove recovery on your disk",
        "web-ui": "browse and edit the tree in a browser; the HTTP API",
        "history": "read old values, see who changed what, undo a change",
    },
    "If you run servers": {
        "service": "run it as a service: a secured ensemble under systemd, with `zkstore init`; profiles for clients",
        "ensemble": "run three servers; add, remove or replace a server",
        "sizing": "choose the number of servers, and their cores, memory and disk",
        "container": "run the image with Docker, Podman, Compose or Kubernetes",
        "configuration": "look up a setting; limit memory and disk; build the C extension",
        "security": "become super, add users and ACLs, make certificates, switch on TLS; Apache's advisories",
        "access": "look up who may do what, at each port",
        "proxy": "put nginx, Caddy, HAProxy or a tunnel in front",
        "backup": "make a backup, also on a schedule; restore the state of an hour ago; export and import",
        "monitoring": "check status and probes, set up Prometheus, read the log, understand a warning, alert or alarm",
        "load": "find the cause of load: busy clients and paths, and slow requests, with `zkstore top`",
        "limits": "slow a client down, refuse its address, or end its session; set a quota; fair turns",
        "inspect": "inspect a snapshot or txn log, Apache's or zkstore's: what fills it, who wrote most; SQL and CSV",
        "troubleshooting": "look up an error message, its cause and its cure",
        "recovery": "recover from lost servers, data or passwords, a fork or expired certificates; copy an ensemble",
        "metrics": "look up a metric for Prometheus",
        "cli": "look up a command of `zkstore`",
        "commands": "look up an admin command or a four-letter word",
        "upgrade": "upgrade or downgrade without a stop",
        "changes": "what each release changed, and what you must do about it",
    },
    "If you run Apache ZooKeeper": {
        "compatibility": "see which programs and clients have run on zkstore, such as Kafka, Solr and Vault",
        "observe": "add history, undo and backups to a running ZooKeeper",
        "migrate": "move from ZooKeeper to zkstore, with or without a stop",
        "clickhouse": "use zkstore for ClickHouse; Keeper's feature flags; move from ZooKeeper or Keeper",
        "differences": "see where zkstore behaves differently, and on which platforms it runs",
    },
    "How it works": {
        "durability": "what survives a crash or a power cut; the data directory",
        "performance": "throughput and failover beside Apache ZooKeeper",
        "verification": "the simulator, crash tests and other fault tests",
        "architecture": "the packages of the source, and the path of a write",
        "consensus": "the protocol between servers: an example, each message, the departures from Zab, the invariants",
        "formats": "the layout of every file; the digest; which release reads what",
        "hacking": "change the code and run its tests",
    },
}
"""Each page's topic, and what a reader finds there."""

TOPICS: Final = {topic: summary for pages in PARTS.values() for topic, summary in pages.items()}

INDEX: Final = "README"
"""The page that lists the others. Under this name, a repository's host shows it with the folder."""

KEYWORDS: Final = {
    "concepts": "znode session ephemeral zxid tutorial",
    "clients": "shell zkcli kazoo java curator python asyncio trio addwatch",
    "basics": "watch transaction multi chroot",
    "recipes": "lock election queue barrier semaphore counter",
    "sharing": "mirror discovery",
    "frameworks": "django fastapi celery gunicorn gevent",
    "testing": "test pytest fixture failpoint",
    "web-ui": "page web ui browser link",
    "history": "undo forget blame",
    "inspect": "snapshot segment diff sqlite csv",
    "crash-testing": "crash crash-test sweep fault",
    "service": "init install deploy systemd production profile revoke rotate",
    "ensemble": "cluster quorum reconfig lead rebalance",
    "sizing": "memory disk hardware",
    "container": "docker podman compose kubernetes k8s image",
    "configuration": "serve config setting zoo.cfg toml",
    "security": "tls ssl certificate acl auth login password digest super sasl kerberos cve",
    "backup": "restore export",
    "monitoring": "status health alert prometheus grafana log logging audit",
    "load": "top slow",
    "limits": "refuse end lift quota",
    "troubleshooting": "error",
    "recovery": "reset disaster",
    "commands": "admin 4lw",
    "upgrade": "downgrade",
    "changes": "release changelog",
    "migrate": "migration takeover import",
    "differences": "macos windows",
    "durability": "scrub verify repair fsync",
    "performance": "benchmark speed failover",
}
"""The commands and other words for which `zkstore manual` shows a page, besides its topic."""

_MONITORING_FILES: Final = "admin/metrics/files"


def find(word: str) -> str | None:
    """Return the topic for a topic, a keyword or a link's target, in the singular or the plural."""
    word = word.lower().partition(".md")[0]
    topics = {name: topic for topic, names in KEYWORDS.items() for name in names.split()}
    topics |= {topic: topic for topic in TOPICS}
    forms = word, word.removesuffix("s"), word.removesuffix("es"), f"{word}s"
    return next((topics[form] for form in forms if form in topics), None)


def source(topic: str) -> str:
    """Return the text of a page's file."""
    return resources.files(__name__).joinpath(f"{topic}.md").read_text(encoding="utf-8")


def page(topic: str) -> str:
    """Return a page as `zkstore manual` shows it: without markers, and with the paths of this installation."""
    text = re.sub(r"\n\n<!-- .* -->", "", source(topic))
    installed = shlex.quote(str(resources.files("zkstore").joinpath(_MONITORING_FILES)))
    return text.replace(f"cp zkstore/{_MONITORING_FILES}", f"cp {installed}")
