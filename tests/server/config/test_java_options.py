"""Reading the log level from the logging configuration beside a zoo.cfg."""

from pathlib import Path

import pytest

from zkstore.server.config.loading import load

LOGBACK = """<configuration>
  <!-- <root level="ERROR"> -->
  <property name="zookeeper.console.threshold" value="{threshold}" />
  <root level="{root}">
    <appender-ref ref="CONSOLE" />
  </root>
</configuration>
"""
LOG4J = "log4j.rootLogger=${zookeeper.root.logger}\nlog4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender\n"


def level(directory: Path, environ: dict[str, str] | None = None, more: str = "") -> str:
    path = directory / "zoo.cfg"
    path.write_text(f"dataDir={directory}\n{more}")
    config, warnings = load(path, {}, environ or {})
    assert warnings == []
    return config.log_level


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("logback.xml", LOGBACK.format(root="WARN", threshold="INFO"), "warning"),
        ("logback.xml", LOGBACK.format(root="DEBUG", threshold="INFO"), "info"),
        ("logback.xml", LOGBACK.format(root="${zk.level:-TRACE}", threshold="ALL"), "debug"),
        ("logback.xml", LOGBACK.format(root="loud", threshold="INFO"), "info"),
        ("log4j.properties", "log4j.rootLogger=ERROR, CONSOLE\n", "error"),
        ("log4j.properties", f"zookeeper.root.logger=WARN, CONSOLE\n{LOG4J}", "warning"),
        ("log4j.properties", LOG4J, "info"),
        ("environment", "ZOO_LOG_DIR=/logs\nZOO_LOG4J_PROP=WARN,ROLLINGFILE\n", "warning"),
        ("zookeeper-env.sh", 'export ZOO_LOG4J_PROP="DEBUG, CONSOLE"\n', "debug"),
    ],
)
def test_the_root_loggers_level_is_used(tmp_path: Path, name: str, text: str, expected: str) -> None:
    (tmp_path / name).write_text(text)
    assert level(tmp_path) == expected


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("logback.xml", LOGBACK.format(root="WARN", threshold="INFO").encode("utf-16-le"), "byte-order mark"),
        ("log4j.properties", "log4j.rootLogger=WARN".encode("utf-32"), "UTF-32"),
        ("log4j.properties", rb"zookeeper.log.dir=C:\users", "four hexadecimal digits"),
    ],
)
def test_a_malformed_file_is_named_in_a_warning(tmp_path: Path, name: str, content: bytes, cause: str) -> None:
    (tmp_path / name).write_bytes(content)
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}")
    config, [warning] = load(tmp_path / "zoo.cfg", {}, {})
    assert config.log_level == "info"
    assert warning.startswith(f"{tmp_path / name}:1: ") and cause in warning


def test_jvm_options_provide_the_properties_that_the_file_refers_to(tmp_path: Path) -> None:
    environ = {"JVMFLAGS": "-Dzookeeper.root.logger=ERROR,CONSOLE"}
    assert level(tmp_path, environ) == "error"
    (tmp_path / "log4j.properties").write_text(LOG4J)
    assert level(tmp_path, environ) == "error"
    (tmp_path / "log4j.properties").write_text("log4j.rootLogger=WARN, CONSOLE\n")
    assert level(tmp_path, environ) == "warning"
    assert level(tmp_path, environ, more="zkstore.logLevel=info\n") == "info"
