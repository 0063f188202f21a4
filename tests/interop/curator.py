"""What is needed to run Curator."""

from pathlib import Path

JARS = [
    Path(f"/usr/share/java/{name}.jar")
    for name in ("curator-client", "curator-framework", "curator-recipes", "guava", "slf4j-api", "zookeeper")
]
