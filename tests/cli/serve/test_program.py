"""The settings and exit codes of `zkstore serve`, with the server replaced by a stub."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from zkstore.cli.serve import program
from zkstore.errors import ConfigError, DamageError
from zkstore.net.listeners import MissingAddressError
from zkstore.server.config import image_variables
from zkstore.server.config.config import Config

Served = list[Config]
EndWith = Callable[[BaseException | None], Served]


@pytest.fixture
def end_with(monkeypatch: pytest.MonkeyPatch) -> EndWith:
    """Replace the server with a stub that records the configuration and raises the given exception."""

    def end_with(failure: BaseException | None) -> Served:
        served: Served = []

        async def instead(config: Config, announce: Callable[[str], None], *_: Any) -> None:
            served.append(config)
            announce("it serves")
            if failure is not None:
                raise failure

        monkeypatch.setattr(program, "serve", instead)
        return served

    return end_with


def test_flags_become_settings(tmp_path: Path, end_with: EndWith) -> None:
    served = end_with(None)
    arguments = ["--data-dir", str(tmp_path), "--client-port", "0", "--host", "::1", "--tick-ms", "500"]
    assert program.main(arguments) == 0
    [config] = served
    assert (config.data_dir, config.client_port, config.client_host, config.tick_ms) == (tmp_path, 0, "::1", 500)


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("", 0, "can be loaded"),
        ("tickTime=soon", 2, "tickTime"),
        ("java.security.auth.login.config=/none", 2, "/none"),
        ("admin.forceHttps=true\nssl.keyStore.location=/none", 2, "/none"),
        ("admin.forceHttps=true", 2, "need ssl.keyStore.location"),
        ("metricsProvider.httpsPort=7443\nmetricsProvider.ssl.keyStore.location=/none", 2, "/none"),
    ],
)
def test_a_check_loads_the_settings_and_their_files_and_starts_nothing(
    tmp_path: Path, end_with: EndWith, capsys: pytest.CaptureFixture[str], line: str, code: int, said: str
) -> None:
    served = end_with(None)
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}/data\n{line}\n")
    assert program.main([str(tmp_path / "zoo.cfg"), "--check"]) == code
    assert said in "".join(capsys.readouterr()) and not served and not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        ([], "at localhost:2181: only this machine can connect; --host 0.0.0.0 opens it"),
        (["--host", "0.0.0.0"], "at 0.0.0.0:2181: any machine that reaches that address can connect"),
    ],
)
def test_a_check_says_who_could_connect(capsys: pytest.CaptureFixture[str], flags: list[str], said: str) -> None:
    assert program.main(["--check", *flags]) == 0
    assert said in capsys.readouterr().out


@pytest.mark.parametrize(
    ("name", "code", "said"), [("zoo.cfg", 2, ":1: tickTime"), ("zookeeper-env.sh", 0, ": ignored")]
)
def test_a_check_in_the_image_notices_the_files_in_bitnamis_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], name: str, code: int, said: str
) -> None:
    monkeypatch.setattr(image_variables, "IMAGE_CONF", tmp_path / "conf")
    monkeypatch.setattr(image_variables, "BITNAMI_CONF", tmp_path)
    monkeypatch.setenv("ZOO_CONF_DIR", str(tmp_path / "conf"))
    (tmp_path / name).write_text("tickTime=soon\n")
    assert program.main(["--check"]) == code
    assert name + said in capsys.readouterr().err


def test_the_ready_line_goes_to_stdout_and_the_log_to_stderr(
    end_with: EndWith, capsys: pytest.CaptureFixture[str]
) -> None:
    end_with(DamageError("the log is damaged"))
    assert program.main([]) == 1
    captured = capsys.readouterr()
    assert captured.out == "it serves\n"
    assert captured.err.count("\n") == 1
    assert "the log is damaged" in captured.err


@pytest.mark.parametrize(
    ("failure", "code"),
    [
        (DamageError("damage"), 1),
        (ConfigError("nonsense"), 2),
        (MissingAddressError("not yet"), 1),
        (ExceptionGroup("several", [ExceptionGroup("one", [DamageError("damage")])]), 1),
        (ExceptionGroup("several", [ConfigError("nonsense")]), 2),
        (ExceptionGroup("several", [PermissionError(13, "Permission denied", "/srv/zk/data")]), 1),
        (KeyboardInterrupt(), 130),
    ],
)
def test_a_fatal_error_gives_one_log_line_and_an_exit_code(
    end_with: EndWith,
    capsys: pytest.CaptureFixture[str],
    failure: BaseException,
    code: int,
) -> None:
    end_with(failure)
    assert program.main([]) == code
    assert capsys.readouterr().err.count("\n") == 1


def test_an_unexpected_exception_is_not_swallowed(end_with: EndWith) -> None:
    end_with(AssertionError("impossible"))
    with pytest.raises(AssertionError, match="impossible"):
        program.main([])


@pytest.mark.parametrize("arguments", [["--tick-ms", "soon"], ["/nowhere/zoo.cfg"]])
def test_an_invalid_setting_is_reported_in_one_line(
    end_with: EndWith, capsys: pytest.CaptureFixture[str], arguments: list[str]
) -> None:
    served = end_with(None)
    assert program.main(arguments) == 2
    assert served == []
    error = capsys.readouterr().err
    assert error.startswith("zkstore serve: ")
    assert error.count("\n") == 1


def test_an_unknown_flag_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as leaving:
        program.main(["--no-such-flag", "1"])
    assert leaving.value.code == 2


def test_a_refused_thread_stops_the_server_with_advice_and_another_error_is_not_hidden(monkeypatch, caplog) -> None:
    errors = [RuntimeError("can't start new thread")]

    def fail(*_) -> None:
        raise ExceptionGroup("outer", [ExceptionGroup("inner", errors)])

    monkeypatch.setattr(program.trio, "run", fail)
    assert program.run(None) == 1
    assert "the limit on threads is reached" in caplog.text
    errors.append(RuntimeError("a bug"))
    with pytest.raises(ExceptionGroup, match="outer"):
        program.run(None)
