"""The manual: one Markdown page for each topic. `zkstore manual` shows them.

Tables between `<!-- generated: NAME -->` and `<!-- end -->` come from the code. Do not edit them; run
`python -m tools update-manual`.
"""

import re
import shlex
from importlib import resources
from typing import Final, NamedTuple

PARTS: Final = {
    "Guide": {
        "install": "install zkstore, start a server, and read and write a znode",
        "concepts": "learn what znodes, sessions and watches are; take your first lock",
        "basics": "read, write and watch znodes in Python; use transactions and ACLs; handle errors",
        "guarantees": "what you can rely on for writes, reads and locks, and where that ends",
        "folders": "deploy config files from git to nginx or any other program; roll back; promote from staging",
        "sharing": "share settings between programs; keep a live copy of a subtree; discover services",
        "http": "read, change and follow values and folders over HTTP, with curl or Node.js",
        "recipes": "use locks, elections and queues; run a cron job under a lock",
        "service": "run a secured ensemble under systemd; add clients; add, remove or replace a server",
        "teams": "let a team add and remove its own people and passwords, by roles",
        "monitoring": "check status, set up probes and Prometheus, read the log, free a full disk",
        "test-servers": "start a real server in your tests, empty or from a snapshot",
        "crash-testing": "inject a fault at each request of your program; check that your disk loses no writes",
        "inspect": "take a snapshot; analyse snapshots and logs, from Apache ZooKeeper or zkstore",
        "history": "read old values, see who changed what, undo a change",
        "backup": "make a backup, once or on a schedule, and restore it; export and import",
        "upgrade": "upgrade or roll back without downtime",
        "migrate": "move from ZooKeeper to zkstore, with or without downtime",
    },
    "Reference: programs": {
        "clients": "connect with asyncio, trio, threads, kazoo, Java or the shell",
        "frameworks": "use the client in Django, FastAPI, Celery and gunicorn; handle forks and SIGTERM",
        "push-and-follow": "how a push is tried on hosts; health checks; followers under systemd or in containers",
        "keep-copies-current": "the detailed rules of settings, mirrors and service discovery",
        "coordinate-workers": "barriers and partitioners; cancellation; the limits of queues",
        "tune-tests": "options of fault injection and of test servers; tests that fork or patch",
        "http-api": "the requests, statuses and limits of the HTTP API; ETags and waiting",
        "reference": "the Python API of the client and the test servers",
    },
    "Reference: setting up": {
        "command-line": "the commands of the `zkstore` program; profiles and logins",
        "configuration": "server settings, and the C extension",
        "sizing": "choose the number of servers, and their cores, memory and disk",
        "performance": "throughput and failover times, compared with Apache ZooKeeper",
        "maintain-service": "what the service's deploy script does; replace keys; other kinds of host; Ansible",
        "container": "run the image with Docker, Podman, Compose or Kubernetes",
        "ensemble": "run three servers by hand; add, remove or replace a server",
        "security": "log in as the superuser, add users and ACLs, create certificates, enable TLS",
        "access": "who may do what on each port",
        "grants": "the rules of `zkstore access`: grants, revokes, roles and new passwords",
        "proxy": "run behind nginx, Caddy, HAProxy or a tunnel",
        "changes": "what each release changed, and what to do when you upgrade",
    },
    "Reference: operating": {
        "questions": "find the answer to a common question; translate etcd's terms",
        "troubleshooting": "find the cause of an error message, and fix it",
        "alerts": "the meaning of each fault, warning and alert (alarm); the audit log",
        "metrics": "Prometheus metrics",
        "load": "find busy clients, busy paths and slow requests with `zkstore top`",
        "limits": "limit a client's rate, block its address or end its session; set a quota",
        "web-ui": "browse and edit the tree in a browser",
        "admin-commands": "a server's HTTP admin commands and four-letter words",
    },
    "Reference: data": {
        "recovery": "restore an ensemble or the state of an hour ago; lost servers, data or passwords; failed backups",
        "analyse-files": "what `zkstore inspect` reads and reports; repair and compare ZooKeeper's files; SQLite",
        "durability": "a server's files, and how it finds and repairs damage",
    },
    "Reference: ZooKeeper": {
        "differences": "differences from Apache ZooKeeper; supported platforms",
        "compatibility": "programs and clients that have run on zkstore, such as Kafka, Solr and Vault",
        "observe": "add history, undo and backups to a running ZooKeeper",
        "check-migration": "the checks of a takeover, its failures, and the sessions that survive",
        "clickhouse": "use zkstore with ClickHouse; move from ZooKeeper or Keeper",
    },
    "Internals": {
        "architecture": "how the source code is organised; a tour of a write, a snapshot and a follower's catch-up",
        "consensus": "how servers elect a leader, replicate writes and keep sessions alive",
        "formats": "file formats, and which releases can read them",
        "verification": "how zkstore itself is tested: the simulator and the fault tests",
        "hacking": "change zkstore's code and run its tests",
    },
}
"""Each page's topic, and what a reader finds there. The index and the site's navigation both come from this table."""

TOPICS: Final = {topic: summary for pages in PARTS.values() for topic, summary in pages.items()}

INDEX: Final = "README"
"""The page that lists the other pages. Sites such as GitHub show a file of this name together with its folder."""

KEYWORDS: Final = {
    "install": "installation guide",
    "guarantees": "consistency",
    "concepts": "znode session ephemeral zxid tutorial",
    "clients": "shell get put rm ls tree watch zkcli kazoo java curator python asyncio trio addwatch",
    "basics": "watches transaction multi chroot acl",
    "recipes": "lock election queue semaphore counter",
    "coordinate-workers": "barrier recipes-details",
    "push-and-follow": "folders-details",
    "keep-copies-current": "sharing-details",
    "tune-tests": "testing-details",
    "maintain-service": "service-details",
    "check-migration": "migrate-details",
    "folders": "push follow hosts confd",
    "sharing": "mirror discovery",
    "frameworks": "django fastapi celery gunicorn gevent",
    "test-servers": "testing test pytest fixture failpoint",
    "http": "curl node javascript language",
    "http-api": "rest etag",
    "web-ui": "page web ui browser link",
    "history": "undo forget blame",
    "inspect": "snapshot diff",
    "analyse-files": "segment sqlite csv inspect-details",
    "crash-testing": "crash crash-test sweep fault",
    "service": "init deploy systemd production revoke rotate",
    "teams": "role leaver rbac",
    "ensemble": "cluster quorum reconfig lead rebalance",
    "sizing": "memory disk hardware compact compaction defrag",
    "container": "docker podman compose kubernetes k8s image",
    "configuration": "serve config setting zoo.cfg toml",
    "security": "tls ssl certificate auth login password digest super sasl kerberos cve",
    "backup": "export restore",
    "questions": "faq etcd",
    "monitoring": "status health prometheus grafana log logging",
    "alerts": "audit",
    "load": "top slow",
    "limits": "refuse end lift quota",
    "troubleshooting": "error",
    "recovery": "reset disaster backup-details",
    "admin-commands": "commands admin 4lw",
    "command-line": "cli profile",
    "upgrade": "downgrade",
    "changes": "release changelog",
    "migrate": "migration takeover import",
    "differences": "macos windows",
    "durability": "scrub verify repair fsync",
    "performance": "benchmark speed failover",
}
"""The commands, former topics and other words for which `zkstore manual` shows a page, besides its topic."""

_SEARCH_BONUS: Final = dict.fromkeys(PARTS["Guide"], 2) | dict.fromkeys(
    [*PARTS["Internals"], "changes", "reference", "questions"], -2
)
"""Release notes, the Python API and the questions rank with Internals, because they mention nearly every word."""

_MONITORING_FILES: Final = "admin/metrics/files"
# A link with its text, a code fence, bold, or the line that leads to the Guide's next page.
_MARKUP: Final = re.compile(r"\[([^][]+)\]\([\w.#-]+\)|```.*|\*\*|\nNext: .*")
# The newline before an empty line, a table row or a list item; or the space between a full stop and the next sentence.
_SENTENCE_END: Final = re.compile(r"\n(?=[\n|]|- |\d\. )|(?<=\.)\s+(?=[A-Z`])")


def find(word: str) -> str | None:
    """Return the topic that `word` names. The word may be a topic, a keyword or a link's target, singular or plural."""
    word = word.lower().partition(".md")[0]
    topics = {name: topic for topic, names in KEYWORDS.items() for name in names.split()}
    topics |= {topic: topic for topic in TOPICS}
    forms = word, word.removesuffix("s"), word.removesuffix("es"), f"{word}s"
    return next((topics[form] for form in forms if form in topics), None)


class Hit(NamedTuple):
    """A section that a search found, with the sentence or table row that matches best."""

    topic: str
    heading: str
    excerpt: str


def search(words: list[str]) -> list[Hit]:
    """Return the sections that contain all the words, best first. A word also matches the start of a longer word."""
    # "election" finds "elect" too, and "expired" finds "expire".
    stems = [re.sub(r"(?i)((?<=[a-z]{4}t)ions?|(?<=[a-z]{5})ed)$", "", word) for word in words]
    patterns = [re.compile(rf"(?<![a-z]){re.escape(word)}", re.IGNORECASE) for word in stems]

    def matches(text: str) -> int:
        return sum(bool(pattern.search(text)) for pattern in patterns)

    hits = []
    for topic in TOPICS:
        for section in re.split(r"\n##+ ", _MARKUP.sub(r"\1", page(topic)).removeprefix("# ")):
            if all(pattern.search(section) for pattern in patterns):
                heading, _, body = section.partition("\n")
                excerpt = max(_SENTENCE_END.split(body.strip()), key=matches)
                hits.append(Hit(topic, heading, " ".join(excerpt.removeprefix("- ").split()).strip("| ")))

    def score(hit: Hit) -> int:
        """Return a hit's rank. Among similar hits, the Guide comes first, then the Reference, then Internals."""
        bonus = _SEARCH_BONUS.get(hit.topic, 0)
        return 2 * matches(hit.heading) + matches(hit.excerpt) + matches(TOPICS[hit.topic]) + bonus

    return sorted(hits, key=score, reverse=True)


def source(topic: str) -> str:
    """Return the text of a page's file."""
    return resources.files(__name__).joinpath(f"{topic}.md").read_text(encoding="utf-8")


def page(topic: str) -> str:
    """Return a page as `zkstore manual` shows it: without markers, and with the paths of this installation."""
    text = re.sub(r"\n\n<!-- .* -->", "", source(topic))
    installed = shlex.quote(str(resources.files("zkstore").joinpath(_MONITORING_FILES)))
    return text.replace(f"cp zkstore/{_MONITORING_FILES}", f"cp {installed}")
