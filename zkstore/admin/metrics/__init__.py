"""The `/metrics` endpoint for Prometheus. The metrics themselves are defined in `zkstore.server.metrics.table`.

scraping     the route
exposition   the text format
process      process metrics: CPU, memory, threads
port         the dedicated port that `metricsProvider.*` configures
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

FILES: Final = Path(__file__).with_name("files")
"""The folder with the files for Prometheus and Grafana: prometheus.yml, alerts.yml and dashboard.json."""


def alerts() -> list[tuple[str, str, str]]:
    """Return each alert's name, description and action, from its annotations in alerts.yml."""
    pattern = r'- alert: (\w+)\n.*?description: "([^"]*)"\s+action: "([^"]*)"'
    return re.findall(pattern, (FILES / "alerts.yml").read_text(), re.DOTALL)
