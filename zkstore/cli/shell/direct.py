"""The shell's commands that also run without the word `shell`, such as `zkstore get`."""

from zkstore.cli.common.parsing import Parser
from zkstore.cli.shell import program
from zkstore.cli.shell.commands import COMMANDS
from zkstore.cli.shell.help_pages import PAGES, wants_help
from zkstore.cli.shell.syntax import Command, UnknownOptionError, UsageError


def main(arguments: list[str]) -> int:
    """Run the command that is the first argument. Return 0 for success, 1 if it failed, or 2 for wrong usage."""
    name, *rest = arguments
    command = COMMANDS[name]
    parser = _parser(command)
    parser.typed = rest
    own, others = command.separate(rest, program.option_arities(parser), takes_unknown=True)
    if wants_help(rest):
        _describe_options(parser, command)
        others = ["--help"]
    parser.other_options = (*command.flags, *command.value_options)
    options = parser.parse(others)
    try:
        line = command.parse(own)
    except UnknownOptionError as error:
        parser.error(parser.unknown_option(error.option.partition("=")[0]))
    except UsageError as error:
        problem = str(error).removeprefix(f"{name} {command.usage}").strip()
        parser.error(problem or f"an argument is missing, as in `zkstore {PAGES[name].example}`")
    if line.words and (path := parser.znode_path(line.word(0))) != line.word(0):
        parser.error(f"a path does not end with a slash; did you mean {path}?")
    options.command = [name, *own]
    return program.run(options)


def _parser(command: Command) -> Parser:
    page = PAGES[command.name]
    description = f"{page.summary[0].upper()}{page.summary[1:]}."
    epilog = f"{page.details}\n\nexample:\n  zkstore {page.example}".lstrip()
    parser = Parser(command.name, description, epilog=epilog, usage=f"{command.usage} [options]")
    program.add_arguments(parser, taken=command.flags)
    return parser


def _describe_options(parser: Parser, command: Command) -> None:
    """Add the command's own options, for the help and for completion. The shell parses them by zkCli.sh's rules."""
    for option, text in PAGES[command.name].options.items():
        if option in command.flags:
            parser.add_flag(option, text=text)
        else:
            parser.add_argument(option, help=text)
