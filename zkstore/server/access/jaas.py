"""A parser for Java's login configurations (JAAS): sections, their login modules, and the modules' options.

    Server {                                                          // a section
        org.apache.zookeeper.server.auth.DigestLoginModule required   // a module and its control flag
        user_bob="secret";                                      // its options; the semicolon ends the module
    };

Source: javax.security.auth.login.Configuration, and java.io.StreamTokenizer for quotes and escapes. The parser also
accepts unambiguous input that Java rejects: `#` comments, single quotes and a missing last semicolon. Error messages
give the line number but never the line's text, which may contain a password.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from zkstore.errors import ConfigError

_FLAGS: Final = ("required", "requisite", "sufficient", "optional")
# `// to the end of the line`, `/* a block */` or `# to the end of the line`
_COMMENT: Final = r"//[^\r\n]*|/\*.*?\*/|\#[^\r\n]*"
# Whitespace or a comment; punctuation; a string in double or single quotes; or a bare word, which a comment ends.
_TOKEN: Final = re.compile(
    rf"""
    (?P<blank>   \s+ | {_COMMENT} )
    | (?P<mark>  [{{}};=] )
    | "(?P<double> (?:[^"\\\r\n] | \\[^\r\n])* )"
    | '(?P<single> (?:[^'\\\r\n] | \\[^\r\n])* )'
    | (?P<word>  (?: (?!//|/\*) [^\s{{}};="] )+ )
    """,
    re.VERBOSE | re.DOTALL,
)
_LINE_END: Final = re.compile(r"\r\n|\n|\r")
# A backslash with an octal number up to 377, as in \101, or with any other character, as in \t.
_ESCAPE: Final = re.compile(r"\\([0-3][0-7]{0,2}|[4-7][0-7]?|.)", re.DOTALL)
_ESCAPED: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
# `Server {` at the start of a line. The name may be in quotes.
_SECTION: Final = re.compile(r"""^\s*["']?[\w.$*-]+["']?\s*\{""", re.MULTILINE)
# A string in quotes (group 1), or a comment. Strings are matched so that a // within one does not start a comment.
_STRING_OR_COMMENT: Final = re.compile(rf"""("(?:[^"\\\r\n]|\\[^\r\n])*")|{_COMMENT}""", re.DOTALL)


class Option(NamedTuple):
    """One `key=value` option of a login module."""

    key: str
    value: str
    line: int


class Module(NamedTuple):
    """One login module of a section. `name` is empty if the file gives only options."""

    name: str
    options: list[Option]
    line: int

    @property
    def is_kerberos(self) -> bool:
        """Whether this is the Kerberos login module."""
        return self.name.endswith("Krb5LoginModule")

    @property
    def values(self) -> dict[str, str]:
        """The module's options as a dictionary."""
        return {option.key: option.value for option in self.options}


class Section(NamedTuple):
    """The login modules for one program, such as `Server` or `Client`."""

    name: str
    modules: list[Module]
    line: int


class _Token(NamedTuple):
    """A token. `mark` is one of `{};=`, `_END` after the last token, or empty for a quoted or unquoted word."""

    mark: str
    text: str
    line: int


_END: Final = "end"


def is_jaas(text: str) -> bool:
    """Return whether the text has the start of a section anywhere outside comments."""
    without_comments = _STRING_OR_COMMENT.sub(lambda match: match[1] or " ", text)
    return _SECTION.search(without_comments) is not None


def unescape(text: str) -> str:
    r"""Resolve escapes in a quoted string as Java does: `\\"`, `\\\\`, `\\t`, `\\101`."""
    return _ESCAPE.sub(_character, text)


def parse(text: str, name: str) -> list[Section]:
    """Return all sections in order.

    Raises:
        ConfigError: the text does not parse. The message names the file `name`.
    """
    return list(_Parser(text, name).sections())


def _character(match: re.Match[str]) -> str:
    escaped = match[1]
    return chr(int(escaped, 8)) if escaped[0] in "01234567" else _ESCAPED.get(escaped, escaped)


class _Parser:
    """A parser with one token of lookahead."""

    def __init__(self, text: str, name: str) -> None:
        self._name = name
        self._tokens = self._split(text)
        self._next = next(self._tokens)

    def sections(self) -> Iterator[Section]:
        """Parse the whole text."""
        while self._next.mark != _END:
            if self._next.mark == ";":
                self._take()
                continue
            head = self._take()
            if head.mark or self._next.mark != "{":
                raise self._error(head, "no section begins here; write its name and {, and close the one before by };")
            self._take()
            modules = []
            while self._next.mark != "}":
                if self._next.mark in (_END, "{"):
                    raise self._error(head, f"the section {head.text} does not end; close it by }};")
                modules.append(self._module())
            self._take()
            yield Section(head.text, modules, head.line)

    def _module(self) -> Module:
        first = self._next
        words: list[str] = []
        options: list[Option] = []
        while self._next.mark not in (";", "}", "{", _END):
            token = self._take()
            if token.mark:
                raise self._error(token, 'there is no name before the =; write options as user_bob="secret"')
            if self._next.mark == "=":
                self._take()
                options.append(Option(token.text, self._value(token), token.line))
            # Only two bare words are allowed, both before the options: the module's name, and then its flag.
            elif options or len(words) == 2 or (words and token.text.lower() not in _FLAGS):
                raise self._error(
                    token,
                    'an option is a name, = and a value in quotes, as user_bob="secret"; a semicolon ends a '
                    "login module, and after its name comes required",
                )
            else:
                words.append(token.text)
        if self._next.mark == ";":
            self._take()
        return Module(words[0] if words else "", options, first.line)

    def _value(self, key: _Token) -> str:
        if self._next.mark:
            raise self._error(key, "an option has no value; write one in quotes after its =")
        return self._take().text

    def _take(self) -> _Token:
        token = self._next
        if token.mark != _END:
            self._next = next(self._tokens)
        return token

    def _split(self, text: str) -> Iterator[_Token]:
        at = 0
        line = 1
        while at < len(text):
            match = _TOKEN.match(text, at)
            here = _Token("", "", line)
            if match is None and text.startswith("/*", at):
                raise self._error(here, "the comment does not end; close it by */")
            if match is None or (match["word"] and match["word"][0] == "'"):
                raise self._error(
                    here, 'a quote is open at the end of the line; close it, and write \\" for one inside'
                )
            if match["word"] and match["word"][0] in "“”„‘’‚«»":
                raise self._error(here, 'typographic quotes, as word processors make them; write "straight" ones')
            at = match.end()

            if match["mark"]:
                yield _Token(match["mark"], match["mark"], line)
            elif match["word"]:
                if text[at : at + 2] in ("//", "/*"):
                    raise self._error(here, "a comment begins within a word; put quotes around the value")
                yield _Token("", match["word"], line)
            elif match["blank"] is None:
                yield _Token("", unescape(match["double"] or match["single"] or ""), line)
            line += len(_LINE_END.findall(match[0]))
        yield _Token(_END, "", line)

    def _error(self, token: _Token, message: str) -> ConfigError:
        return ConfigError(f"{self._name}:{token.line}: {message}")
