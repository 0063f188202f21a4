"""Runs what a page of Markdown shows, word for word, as a reader would: top to bottom, from an empty directory.

- The `sh` blocks of a page run in one shell. A command may have continuation lines and a here-document.
- Every command has to succeed, except one whose line ends in a comment such as `# exits with 1: why`.
- `zkstore serve` and `zkstore observe` go on in the background, and the next command comes when they serve.
- A comment line that begins with `# stop the server` stops the running server that was started last. A `zkstore serve`
  first stops the server that has its data directory (by `--data-dir`, by `dataDir` in its file, or the default).
- A `python` block is run, by pytest if it has tests. If its first line is `# NAME.py`, it is saved so and not run.
- A `js` block begins with `// NAME.mjs`, and is saved so.
- A `text` block right after an `sh` or `python` block is the output of that block, stdout and stderr together, and is
  compared with it. The amount of white space does not count, nor do the values of `_VARYING`, such as times.
  The output of a server is its first line on stdout.
- A `text excerpt` block is the same, but the output may have more before, between and after its lines.
- A page whose commands name `data/samples/` finds a copy of it.
- git knows who the reader is, and nginx runs as an ordinary user.
- Other blocks, such as `console`, are only shown.

All happens in a network of its own, so that the ports are those of the page. Its mounts are its own too.
Where an ensemble of Apache's is observed, there is one; its names in the page stand for it.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import pytest

from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers.under_test import CHECKOUT

_BLOCK = re.compile(r"^( *)```([\w ]*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
_HERE_DOCUMENT = re.compile(r"""(?<!<)<<(?!<)-? *['"]?(\w+)""")
_SERVER = re.compile(r"(?:\w+=(?:\"[^\"]*\"|'[^']*'|\S*) +)*zkstore (serve|observe)\b(?!.*--help)")
_VARYING = re.compile(
    r"""
      \d{4}-\d\d-\d\d\ \d\d:\d\d(:\d\d)? | \d{8}T\d{6}Z      # a time
    | \d[\d.,]*(?=\ (ms|acknowledged)\b)                      # a measurement
    | (?<=;\ )[\d,]+(?=\ bytes)                               # a compressed size
    | -[\w.-]+-0x\w+(?=\.zkb)                                  # the host and the zxid of a backup
    | (?<=zxid\ )0x\w+ | \bfence("?:?\ ?|\ is\ )\d+           # a zxid
    | [0-9a-f]{32}                                            # a UUID
    | (?<=zkstore\ )\d+\.\d+\.\d+ | (?<=its\ data\ in\ )\S+   # the release, and the reader's directory
    | (?<=CN)\ ?=\ ?                                          # OpenSSL 3.2 has dropped these spaces
    """,
    re.VERBOSE,
)
_BEGIN = """\
set -eu
stop() { kill $(jobs -p) 2>/dev/null || true; wait; }
trap stop EXIT
python - <<'END'
import fcntl, socket, struct
with socket.socket() as any_socket:  # the loopback interface of a new network is down
    fcntl.ioctl(any_socket, 0x8914, struct.pack("16sh14x", b"lo", 0x49))
END
_kept=$HOME
_pids=() _places=()
_serving() {
    { set +x; } 9>/dev/null
    until [ -s "$_kept/$1.out" ]; do kill -0 "$2" || { cat "$_kept/$1.err" >&2; exit 1; }; sleep 0.02; done
    set -x
}
_stop_server() { kill "${_pids[$1]}"; wait "${_pids[$1]}"; unset "_pids[$1]" "_places[$1]"; }
_vacate() { for _each in "${!_places[@]}"; do [ "${_places[$_each]}" != "$1" ] || _stop_server "$_each"; done; }
exec 9>&2
BASH_XTRACEFD=9
set -x
"""
_APACHES = f"""\
(cd {CHECKOUT} && exec python -m tools start-apache) > "$_kept/apaches.out" 2> "$_kept/apaches.err" &
_serving apaches $!
until grep -q "^for servers" "$_kept/apaches.out"; do sleep 0.1; done
"""
_NAMES = {"zk1:2888,zk2:2888,zk3:2888": "servers", "zk1:2181": "clients"}
_OWN_NETWORK = ("unshare", "--map-root-user", "--net")


def run(markdown: str, directory: Path) -> None:
    """Run all blocks of a page below `directory`, and compare their output with what the page states."""
    text, outputs = _script(markdown)
    shown = _run_script(text, directory, os.environ)
    for number, (stated, is_excerpt) in outputs.items():
        output = shown[number]
        assert matches(stated, output, is_excerpt=is_excerpt), f"The page shows:\n{stated}\nThe output is:\n{output}"


def results(markdown: str, directory: Path, environ: Mapping[str, str], wrapper: str) -> list[str]:
    """Run a page in `environ`, and return the lines of its output that are the same on every run.

    These come from the Python programs, which run as `python WRAPPER FILE`, and from blocks whose whole output is
    stated. For an excerpt, one line says whether it was found. Tests and other commands only have to succeed.
    """
    text, outputs = _script(markdown, wrapper)
    shown = _run_script(text, directory, environ)
    lines = []
    for number, (_, language, source) in enumerate(_BLOCK.findall(markdown)):
        stated, is_excerpt = outputs.get(number, ("", False))
        is_program = language == "python" and not _has_tests(source.splitlines())
        if is_excerpt:
            lines.append(f"block {number} shows its excerpt: {matches(stated, shown[number], is_excerpt=True)}")
        elif stated or is_program:
            lines += [_steady(line) for line in shown[number].splitlines()]
    return lines


def _run_script(text: str, directory: Path, environ: Mapping[str, str]) -> dict[int, str]:
    """Run a page's script, which must succeed, and return the output of each block by its number."""
    if subprocess.run([*_OWN_NETWORK, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs a network of its own, which the system does not grant (unshare)")
    script = directory / "page.sh"
    require(*set(re.findall(r"\b(curl|git|nc|nginx|node|openssl|rclone) ", text)))
    script.write_text(text)
    empty = directory / "empty"
    empty.mkdir()
    if "data/samples/" in text:
        shutil.copytree(CHECKOUT / "data/samples", empty / "data/samples")
    path = f"{_equip_reader(directory)}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    environ = {**environ, "HOME": str(directory), "PATH": path}
    done = subprocess.run(
        [*_OWN_NETWORK, "--mount", shutil.which("bash") or "bash", str(script)],
        cwd=empty,
        env=environ,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S * 4,  # A page has many waits, and the longest page starts dozens of programs.
        check=False,
    )
    shown = {int(path.stem): path.read_text() for path in directory.glob("*.shown")}
    last = shown[max(shown)] if shown else ""
    assert done.returncode == 0, f"{done.stderr[-3000:]}\nThe last block's output:\n{last[-3000:]}"
    return shown


def _equip_reader(home: Path) -> Path:
    """Write git's settings, and return a folder for the PATH. As the root of a user namespace, nginx would fail."""
    (home / ".gitconfig").write_text("[user]\nname = you\nemail = you@localhost\n")
    nginx = home / "bin/nginx"
    nginx.parent.mkdir()
    nginx.write_text(f'#!/bin/sh\nexec unshare --map-user=1000 {shutil.which("nginx")} "$@"\n')
    nginx.chmod(0o755)
    return nginx.parent


def paste(shell: str, blocks: list[str], directory: Path) -> list[str]:
    """Paste each block whole into an interactive shell on a terminal, and return what each has shown.

    No command may fail. The shell has process ids of its own, so a wrong `kill` hits nobody else, and nothing is left.
    """
    require(shell.split()[0])
    (directory / ".venv").symlink_to(sys.prefix)
    (directory / "data").symlink_to(CHECKOUT / "data")
    ours, theirs = os.openpty()
    os.set_blocking(ours, False)
    # The shell is not the first process, which would not get the signals that it should.
    start = f"ip link set lo up && setsid --ctty --wait {shell} -i; exit"
    alone = [*_OWN_NETWORK, "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", start]
    environ = {**os.environ, "HOME": str(directory), "TERM": "dumb"}
    process = subprocess.Popen(alone, cwd=directory, env=environ, stdin=theirs, stdout=theirs, stderr=theirs)
    shown: list[str] = []

    def is_done() -> bool:
        with suppress(BlockingIOError):
            shown[-1] += os.read(ours, 1 << 16).decode(errors="replace")
        return "pasted 42" in shown[-1]

    try:
        for block in ["trap 'echo failed $((6 * 7))' ERR\n", *blocks]:
            os.write(ours, f"{block}echo pasted $((6 * 7))\n".encode())
            shown.append("")
            wait_until(is_done, lambda: shown[-1])
            assert "failed 42" not in shown[-1], shown[-1]
    finally:
        process.kill()
        process.wait()
        os.close(ours)
        os.close(theirs)
    return shown[1:]


def matches(stated: str, output: str, *, is_excerpt: bool) -> bool:
    """Return whether `output` matches what a `text` block states."""
    if not is_excerpt:
        return _steady(stated) == _steady(output)
    lines = (rf"(?<!\w){re.escape(_steady(line))}(?!\w)" for line in stated.splitlines())
    return re.search(".*".join(lines), _steady(output)) is not None


def _steady(text: str) -> str:
    """Return the text without what differs from run to run."""
    return _VARYING.sub("_", " ".join(text.split()))


def _script(markdown: str, wrapper: str = "") -> tuple[str, dict[int, tuple[str, bool]]]:
    """Return the bash script for a page, and by block number each stated output and whether it is an excerpt."""
    parts, outputs = [_BEGIN], {}
    end_of_run = None
    for number, block in enumerate(_BLOCK.finditer(markdown)):
        indent, language, text = block.groups()
        lines = [line.removeprefix(indent) for line in text.splitlines()]
        if language.startswith("text") and end_of_run is not None and not markdown[end_of_run : block.start()].strip():
            outputs[number - 1] = "\n".join(lines), language == "text excerpt"
        end_of_run = None
        if language == "sh":
            commands = [_command(line, f"{number}-{each}") + rest for each, (line, rest) in enumerate(_commands(lines))]
        elif language == "python":
            commands = _program(lines, f"test_{number}.py", wrapper)
        elif language == "js":
            commands = [f"cat > {lines[0].removeprefix('// ')} <<'END_OF_BLOCK'", *lines, "END_OF_BLOCK"]
        else:
            continue
        parts += ["{ :", *commands, f'}} > "$_kept/{number}.shown" 2>&1']
        end_of_run = block.end()
    return "\n".join(parts) + "\n", outputs


def _has_tests(lines: list[str]) -> bool:
    return any(line.startswith("def test_") for line in lines)


def _program(lines: list[str], name: str, wrapper: str) -> list[str]:
    saved = re.fullmatch(r"# (\S+\.py)", lines[0])
    commands = [f"cat > {saved[1] if saved else name} <<'END_OF_BLOCK'", *lines, "END_OF_BLOCK"]
    runner = "-m pytest -q -n0 -p no:cacheprovider" if _has_tests(lines) else f"-u {wrapper}"
    return commands if saved else [*commands, f"python {runner} {name}"]


def _commands(lines: list[str]) -> Iterator[tuple[str, str]]:
    """Yield each command as one line, with its here-document."""
    rest = iter(lines)
    for first in rest:
        line, document = first, ""
        while line.endswith(("\\", "|", "&&")):
            line = line.removesuffix("\\") + next(rest)
        if begun := _HERE_DOCUMENT.search(line):
            for each in rest:
                document += f"\n{each}"
                if each.strip() == begun[1]:
                    break
        yield line, document


def _command(line: str, name: str) -> str:
    line = line.replace(".venv/bin/", "")
    if line.lower().startswith("# stop the server"):
        return "_stop_server -1"
    if line.startswith("python3 -m venv"):  # sets up what runs this test
        line = line.rpartition("&& ")[2] if "zkstore serve" in line else ":"
    for stated, whom in _NAMES.items():
        line = line.replace(stated, f"""$(sed -n 's/^for {whom}: //p' "$_kept/apaches.out")""")
    if failing := re.fullmatch(r"(.*)# exits with (\d+).*", line):
        return f'_code=0; {failing[1]} || _code=$?; [ "$_code" = {failing[2]} ]'
    server = _SERVER.match(line)
    if server is None:
        return line
    line = re.sub(r"( +&)?( +# .*)?$", "", line)
    first = f"{_APACHES}_place={name}" if server[1] == "observe" else f'_place={_place(line)}; _vacate "$_place"'
    return (
        f'{first}\n{line} > "$_kept/{name}.out" 2> "$_kept/{name}.err" &\n'
        f'_pids+=($!) _places+=("$_place")\n_serving {name} $!\nhead -n 1 "$_kept/{name}.out"'
    )


def _place(line: str) -> str:
    """Return the shell word for the data directory of a `zkstore serve` line, or "" for the default."""
    if flag := re.search(r"--data-dir[ =](\S+)", line):
        return flag[1]
    if file := re.search(r" (\S+\.(?:cfg|toml))\b", line):
        return f"""$(sed -nE 's/^data(Dir|_dir) *= *"?([^"]*)"?$/\\2/p' {file[1]})"""
    return "''"
