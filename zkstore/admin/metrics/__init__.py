"""The `/metrics` endpoint for Prometheus. The metrics themselves are defined in `zkstore.server.metrics.table`.

scraping     the route
exposition   the text format
process      process metrics: CPU, memory, threads
port         the dedicated port that `metricsProvider.*` configures
"""

from pathlib import Path
from typing import Final

FILES: Final = Path(__file__).with_name("files")
"""The folder with the files for Prometheus and Grafana: prometheus.yml, alerts.yml and dashboard.json."""
