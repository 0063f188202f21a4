"""A real nginx that runs in a host's folder, on the files in `live`, and answers on a Unix socket there."""

import subprocess
from pathlib import Path
from typing import Final

CONF: Final = """daemon off; pid nginx.pid; events {}
http { access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp;
       scgi_temp_path tmp; server { listen unix:nginx.sock; include site.conf; } }"""

_NGINX: Final = 'nginx -e error.log -p "$PWD"'
_CURL: Final = "curl -s --unix-socket nginx.sock localhost"

START: Final = (
    f"until test -e live/nginx.conf -a -e live/site.conf; do sleep 0.02; done; exec {_NGINX} -c live/nginx.conf"
)
CHECK: Final = 'nginx -e /dev/null -p "$PWD" -tq -c nginx.conf'
RELOAD: Final = f"until test -s nginx.pid; do sleep 0.02; done; {_NGINX} -c live/nginx.conf -s reload"
HEALTH: Final = (
    f"until answer=$({_CURL} -w '|%{{http_code}}') || exit;"
    """ grep -qF "${answer#*|} '${answer%|*}';" live/site.conf; do sleep 0.02; done; test ${answer#*|} = 200"""
)
"""nginx reloads in the background, so this first waits for the `$answer` that the file asks for."""


def site(text: str) -> str:
    """Return a site.conf that answers with `text`. That is an error page if it starts with "broken"."""
    return f"return {404 if text.startswith('broken') else 200} '{text}';"


def text_in(site_conf: str) -> str:
    return site_conf.split("'")[1]


def served(home: Path) -> str:
    return subprocess.run(_CURL.split(), cwd=home, capture_output=True, text=True, check=False).stdout
