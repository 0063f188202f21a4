"""The forms in which people write a setting, and forms that only look as if they set it."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple


class Form(NamedTuple):
    """Text for a file or a variable, and for a second file.

    In both, <option> stands for -Dzookeeper.<key>=<value>, <name> for the second file's name, and <file> for its path.
    `is_read` is false if zkstore refuses to start.
    """

    text: str
    second: str = ""
    place: str = "java.env"
    is_read: bool = True


def _adding(words: str) -> str:
    return f'SERVER_JVMFLAGS="$SERVER_JVMFLAGS {words}"'


_PLAIN: Final = _adding("<option>")

EFFECTIVE: Final = {
    "a line": Form("<key>=<value>", place="zoo.cfg"),
    "a line with a colon": Form("  <key> : <value> \r", place="zoo.cfg"),
    "a continued line": Form("<key>=\\\n    <value>", place="zoo.cfg"),
    "a variable": Form("<option>", place="JVMFLAGS"),
    "Java's variable": Form('"<option>"', place="JAVA_TOOL_OPTIONS"),
    "an argument file": Form("@<file>", "# it's for Java\n<option>\n# that's all", place="JDK_JAVA_OPTIONS"),
    "an options file": Form(_adding("-XX:VMOptionsFile=<file>"), "<option>"),
    "an assignment": Form(_PLAIN),
    "the other script": Form(f"export {_PLAIN}", place="zookeeper-env.sh"),
    "a quoted export": Form('export "JVMFLAGS=$JVMFLAGS <option>"'),
    "a continued assignment": Form(_adding("-Dx=1 \\\n  <option> \\\n")),
    "an addition": Form('MORE=<option>\nMORE+=" -Dx=1"\n' + _adding("$MORE")),
    "an array": Form("ALL=(\n  -Dx=1 # it's first\n  '<option>'\n)\n" + _adding("${ALL[*]}"), is_read=False),
    "a default": Form(_adding("${NOT_SET:-<option>}")),
    "a prefix in a variable": Form("P=-Dzookeeper\n" + _adding("$P.<key>=<value>")),
    "a condition": Form(f'if [ -d "$ZOOCFGDIR" ]; then\n  {_PLAIN}\nfi'),
    "a function": Form(f"secure() {{ {_PLAIN}; }}\nsecure"),
    "after a here-document": Form(f"cat >/dev/null <<EOF\nit's late\nEOF\n{_PLAIN}"),
    "a sourced file": Form('. "$ZOOCFGDIR/<name>"', _PLAIN),
    "a file beside the script": Form('source "$(dirname "${BASH_SOURCE[0]}")/<name>"', _PLAIN, is_read=False),
    "files in a loop": Form('for f in "$ZOOCFGDIR"/<name>*; do [ -r "$f" ] && . "$f"; done', _PLAIN),
    "a value from a loop": Form(f"for v in <value>; do {_adding('-Dzookeeper.<key>=$v')}; done"),
    "a value from a function": Form(
        "pick() { V=<value>; }\nV=false; pick; " + _adding("-Dzookeeper.<key>=$V"), is_read=False
    ),
    "a chosen argument": Form("if true; then A=@<file>; else A=; fi\n" + _adding("$A"), "<option>", is_read=False),
    "a file if present": Form("if [ -f <file> ]; then\n  . <file>\nfi", _PLAIN),
    "a computed file name": Form('. "$ZOOCFGDIR/$(true)<name>"', _PLAIN, is_read=False),
    "an edited variable": Form("CLIENT_OPTS=<option>\n" + _adding("${CLIENT_OPTS/%/}"), is_read=False),
    "printed after a tab": Form(_adding("$(printf '\\t<option>')"), is_read=False),
    "a chosen file": Form("if true; then F=<file>; else F=/dev/null; fi\n. $F", _PLAIN, is_read=False),
    "a printed file": Form(_adding("$(grep -v '^#' <file> | xargs)"), "<option>", is_read=False),
    "an evaluated file": Form('eval "$(cat <file>)"', _PLAIN, is_read=False),
    "lines of a file": Form(f"while read -r o; do {_adding('$o')}; done < <file>", "<option>", is_read=False),
    "a program's output": Form(_adding("`sh <file>`"), "echo <option>", is_read=False),
    "a function's argument": Form(f"add() {{ {_adding('-Dzookeeper.$1=$2')}; }}\nadd <key> <value>", is_read=False),
    "a computed value": Form(_adding("-Dzookeeper.<key>=$(cat <file>)"), "<value>", is_read=False),
}

WITHOUT_EFFECT: Final = {
    "a comment": Form(f"# {_PLAIN}"),
    "a comment in an argument file": Form("@<file>", "-Dx=1 # <option>", place="JVMFLAGS"),
    "the client's options": Form('MINE="<option>"\nexport CLIENT_JVMFLAGS="$MINE"'),
    "a message": Form('echo "for tests, add <option>" >&2'),
    "a false condition": Form(f'if [ -n "$NOT_SET" ]; then {_PLAIN}; fi', is_read=False),
    "a false test": Form(f"false &&\n  {_PLAIN}", is_read=False),
    "another case": Form(f"case live in\n  dry) : ;;\n  test) {_PLAIN} ;;\nesac", is_read=False),
    "an unused function": Form(f"function for_tests {{\n  {_PLAIN}\n}}", is_read=False),
    "a second item": Form("TWO=(-Dx=1 <option>)\n" + _adding("$TWO"), is_read=False),
    "a false sum": Form(f"(( 0 )) && {_PLAIN}", is_read=False),
    "another branch's file": Form("if true; then :\nelif [ -f <file> ]; then . <file>; fi", _PLAIN, is_read=False),
    "a comment in an array": Form("SOME=(\n  -Dx=1 # <option>\n)\n" + _adding("${SOME[*]}")),
    "the client's array": Form('OWN=(<option>)\nCLIENT_JVMFLAGS="${OWN[*]}"'),
    "a subshell": Form(f"( {_PLAIN} )", is_read=False),
    "a replaced value": Form(f"OLD=$SERVER_JVMFLAGS\n{_PLAIN}\nSERVER_JVMFLAGS=$OLD", is_read=False),
    "after a return": Form(". <file>", f"return\n{_PLAIN}", is_read=False),
    "a here-document": Form(f": <<'OFF'\n{_PLAIN}\nOFF", is_read=False),
}


@dataclass
class Folder:
    """A directory with a zoo.cfg, and the variables with which a server is started on it."""

    path: Path
    environ: dict[str, str] = field(default_factory=dict)
    _count: int = 0

    def write(self, form: Form, key: str = "", value: str = "") -> None:
        """Add one setting."""
        self._count += 1
        second = self.path / f"part-{self._count}.txt"

        def filled(text: str) -> str:
            text = text.replace("<option>", "-Dzookeeper.<key>=<value>").replace("<key>", key).replace("<value>", value)
            return text.replace("<file>", str(second)).replace("<name>", second.name)

        if form.second:
            second.write_text(filled(form.second) + "\n")
        if form.place.isupper():
            self.environ[form.place] = f"{self.environ.get(form.place, '')} {filled(form.text)}"
        else:
            with (self.path / form.place).open("a") as file:
                file.write(filled(form.text) + "\n")
