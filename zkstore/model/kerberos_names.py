"""Maps a Kerberos principal to its name in ACLs, using the same settings as Apache's server.

    principal                          alice@EXAMPLE.ORG    zookeeper/zk1@EXAMPLE.ORG
    shortened by auth_to_local         alice                zookeeper
    host and realm appended again      alice@EXAMPLE.ORG    zookeeper/zk1@EXAMPLE.ORG

Settings can omit the host and the realm. A principal that matches no rule keeps its full name.
"""

import re
from typing import Final, NamedTuple

from zkstore.errors import AuthFailedError

# `alice@EXAMPLE.ORG` or `zookeeper/zk1@EXAMPLE.ORG`. The groups are the name, the host and the realm.
_PRINCIPAL: Final = re.compile(r"([^/@]*)(?:/([^/@]*))?@([^/@]*)")
# `DEFAULT` or `RULE:[2:$1@$0](hdfs@EXAMPLE.ORG)s/.*/hdfs/g`. The groups are the fields of `Rule`, in order.
_RULE: Final = re.compile(r"\s*(?:DEFAULT|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g?))?)")
# `$1` in a rule's template.
_PARAMETER: Final = re.compile(r"\$(\d+)")
# In a replacement: an escaped character such as `\$`, or a group's number such as `$1`.
_REFERENCE: Final = re.compile(r"\\(?P<escaped>.)|\$(?P<group>\d)", re.DOTALL)


class Rule(NamedTuple):
    """One auth_to_local rule.

    Attributes:
        components: The number of components in matching principals. None stands for the rule DEFAULT, which matches the
            default realm.
        form: The template to expand first. `$0` is the realm, and `$1` the first component.
        fits: A pattern that the expanded template must match.
        replaced, replacement, is_global: A substitution as in `sed`. If `replaced` is None, nothing is replaced.
    """

    components: int | None = None
    form: str = ""
    fits: re.Pattern[str] | None = None
    replaced: re.Pattern[str] | None = None
    replacement: str = ""
    is_global: bool = False


class NameRules(NamedTuple):
    """The settings that map a principal to a user name."""

    rules: tuple[Rule, ...] = (Rule(),)
    removes_host: bool = False
    removes_realm: bool = False

    def user_of(self, principal: str, default_realm: str) -> str:
        """Return the user name of a principal. Raises AuthFailedError if no ACL could name it."""
        match = _PRINCIPAL.fullmatch(principal)
        if match is None:
            raise AuthFailedError
        first, host, realm = match.groups()
        parts = [realm, first] if host is None else [realm, first, host]
        for rule in self.rules:
            short = _shortened(rule, parts, default_realm)
            if short is not None:
                break
        else:
            return principal
        if re.search("[/@]", short):  # The rule has not produced a simple name.
            return principal
        with_host = "" if host is None or self.removes_host else f"/{host}"
        with_realm = "" if self.removes_realm else f"@{realm}"
        return short + with_host + with_realm


def parse_rules(text: str) -> tuple[Rule, ...]:
    """Parse rules as in krb5.conf and Hadoop: `RULE:[2:$1@$0](hdfs@EXAMPLE.ORG)s/.*/hdfs/ DEFAULT`.

    Raises ValueError for invalid syntax. The error's message only names what was expected, and the caller puts it into
    a sentence.
    """
    rules = []
    start = 0
    end = len(text.rstrip())
    while start < end:
        match = _RULE.match(text, start)
        if match is None:
            raise ValueError(f"DEFAULT or RULE:[1:$1](alice)s/a/b/ where it says {text[start:].strip()!r}")
        rules.append(_rule(match))
        start = match.end()
    return tuple(rules)


def _rule(match: re.Match[str]) -> Rule:
    components, form, fits, replaced, replacement, is_global = match.groups()
    if components is None:
        return Rule()
    highest = max((int(number) for number in _PARAMETER.findall(form)), default=0)
    if highest > int(components):
        raise ValueError(f"a rule without ${highest} for principals of {components}, instead of {match[0].strip()!r}")
    try:
        rule = Rule(
            int(components),
            form,
            None if fits is None else re.compile(fits),
            None if replaced is None else re.compile(replaced),
            replacement or "",
            bool(is_global),
        )
    except re.error as error:
        raise ValueError(f"correct patterns in {match[0].strip()!r} ({error})") from None
    groups = 0 if rule.replaced is None else rule.replaced.groups
    if any(int(part["group"] or 0) > groups for part in _REFERENCE.finditer(rule.replacement)):
        raise ValueError(f"a replacement in {match[0].strip()!r} with groups that its pattern has")
    return rule


def _shortened(rule: Rule, parts: list[str], default_realm: str) -> str | None:
    """Apply a rule to a principal, given as its realm and then its components. Return None if it does not match."""
    if rule.components is None:
        realm, first, *_ = parts
        return first if realm == default_realm else None
    if len(parts) - 1 != rule.components:
        return None
    base = _PARAMETER.sub(lambda match: parts[int(match[1])], rule.form)
    if rule.fits is not None and not rule.fits.fullmatch(base):
        return None
    if rule.replaced is None:
        return base
    count = 0 if rule.is_global else 1
    return rule.replaced.sub(lambda found: _expanded(rule.replacement, found), base, count=count)


def _expanded(replacement: str, found: re.Match[str]) -> str:
    """Fill in a replacement in Java's syntax, where `$1` is a group of the match, and a backslash escapes."""

    def text_of(part: re.Match[str]) -> str:
        if part["escaped"] is not None:
            return part["escaped"]
        return found[int(part["group"])] or ""

    return _REFERENCE.sub(text_of, replacement)
