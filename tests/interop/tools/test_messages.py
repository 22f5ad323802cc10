"""The pages about messages quote only what the code says, and quote every blocker and refusal.

A quote is a heading, or a line of a list item, that is all code. "…" stands for any text in it.
Messages are found by reading the Rust files as text, and only where SOURCES says to look.
Problems with a code have a generated page, which a test of the mirror crate keeps current.
"""

import contextlib
import functools
import re

import harness
from harness.commands import guides

# What begins an error or a refusal. It reaches to its closing bracket, or to its semicolon.
REFUSAL = (r"#\[error\(|\b(?:bail!|anyhow!|ensure!|Err|refuse|Halt::\w+)\("
           r"|\blet (?:reason|message|why) =")

# The code that speaks to operators, and where else than in a REFUSAL it keeps such messages.
SOURCES = {
    "actors/api/admin/creation.rs": None,
    "actors/api/groups/share_resets.rs": None,
    "actors/api/mirrors/**/*.rs": None,
    "actors/controller/*.rs": None,
    "actors/error.rs": None,
    "actors/host/directory/error.rs": None,
    "actors/process/rebuild.rs": None,
    "config/error.rs": None,
    "raft/consensus/error.rs": None,
    "raft/metadata/error.rs": None,
    "raft/metadata/mirrors.rs": None,
    "raft/metadata/mirrors/*.rs": None,
    "src/cli/drill.rs": None,
    "src/cli/drill/*.rs": None,
    "src/cli/rebuild_quorum.rs": None,
    "src/cli/server.rs": None,
    "src/cli/storage_tool.rs": None,
    "src/admin/operations/**/*.rs": None,
    "src/additions/standby/backfill/**/*.rs": None,
    "src/admin/tools/mirrors/**/*.rs": r"fn selection_text",
    "src/admin/tools/rebalance.rs": None,
    "src/admin/tools/rebalance/*.rs": None,
    "src/admin/tools/standby/**/*.rs": r"fn refusal_lines|let text =",
    "src/admin/tools/export.rs": None,
    "src/admin/wording/failback/errors.rs": r"fn (?:blocker|permission)_text",
}

TOKEN = re.compile(
    r'''//[^\n]*|\br(#*)".*?"\1|'(?:\\.|[^\\'])'|"(?P<string>[^\\"]*(?:\\.[^\\"]*)*)"''',
    re.DOTALL)
PLACEHOLDER = re.compile(r"\{([^{}]*)\}")
# Shorter strings are only parts of messages.
WORDS_MIN = 3
# Strings that begin like this are advice, good news, or parts of other messages.
NOT_REFUSALS = (
    "Correct that", "create --forward", "no reason is given",
    "at the source: …", "on Kafka: …", "the mirror fetcher", "check a mirror", "… did not answer",
)
SUMMARIES = {"Nothing was changed.", "Nothing was stopped."}


def rust_files(pattern):
    files = sorted(harness.ROOT.glob(pattern))
    assert files, f"no file matches {pattern}"
    return [file for file in files
            if not re.search(r"\btest", str(file.relative_to(harness.ROOT)))]


@functools.cache
def parse(file):
    """The code with blanks for its strings and comments, and each string by its position."""
    code = re.split(r"#\[cfg\(test\)\]\s*mod \w+ \{", file.read_text())[0]
    constants = dict(re.findall(r'const (\w+): &str = "([^"\\]*)";', code))
    strings = {}

    def take(token):
        if token["string"]:
            text = re.sub(r"\\\n\s*", "", token["string"]).replace('\\"', '"').replace("\\n", " ")
            strings[token.start()] = PLACEHOLDER.sub(lambda it: constants.get(it[1], "…"), text)
        return " " * len(token[0])
    return TOKEN.sub(take, code), strings


def end_of(code, opening):
    """Where the call, function or statement ends that begins with the match `opening`."""
    last = ")" if opening[0].endswith("(") else "}" if opening[0].startswith("fn") else ";"
    depth = 0
    for position in range(opening.start() + opening[0].count("#[") * 2, len(code)):
        depth += (code[position] in "([{") - (code[position] in ")]}")
        if depth <= 0 and code[position] == last:
            return position
    return len(code)


def refusals(file, more):
    code, strings = parse(file)
    for opening in re.finditer(f"{REFUSAL}|{more}" if more else REFUSAL, code):
        span = range(opening.start(), end_of(code, opening))
        yield from (text for position, text in strings.items()
                    if position in span and len(re.findall(r"\w\S*", text)) >= WORDS_MIN)


def quotes():
    """Each quote, with its pattern. Tools capitalize some messages, so patterns are lowercase."""
    directory = harness.ROOT / "src/guides"
    pages = [*directory.rglob("troubleshooting.md"), *directory.rglob("messages*.md")]
    text = "".join(page.read_text() for page in pages)
    found = re.findall(r"(?m)^(?:###|-| ) `([^`]+)`\\?$", text)
    assert found
    return {quote: re.compile(".*".join(map(re.escape, quote.lower().strip("… ").split("…"))))
            for quote in found}


def table_of_problems():
    """The sentences of the problems with a code, in the singular and in the plural."""
    tables = sorted(harness.ROOT.glob("src/**/sentences.txt"))
    table = "".join(file.read_text() for file in tables).replace("\n    ", " ")
    table = "\n".join(re.findall(r"(?m)^  (?:text|advice): (.*)", table)).replace("{hint}", "")
    # The standby commands have their own words for the two clusters.
    words = ("the source", "the destination"), ("Kafka", "the standby")
    table = "\n".join(re.sub(r"\{[Dd]estination\}", destination,
                             re.sub(r"\{[Ss]ource\}", source, table))
                      for source, destination in words)
    return "\n".join(re.sub(r"\{\w+[|?](.*?)\|(.*?)\}", form, table) for form in (r"\1", r"\2"))


def test_each_quoted_message_is_in_the_code():
    files = [file for root in ("actors", "config", "raft", "src")
             for file in rust_files(f"{root}/**/*.rs")]
    said = "\n".join(text for file in files for text in parse(file)[1].values()).lower()
    said += table_of_problems().lower()
    stale = [quote for quote, pattern in quotes().items() if not pattern.search(said)]
    assert not stale, "correct or remove these quotes:\n" + "\n".join(stale)


def test_each_blocker_and_refusal_is_quoted():
    patterns = quotes().values()
    missing = set()
    for files, more in SOURCES.items():
        found = {text for file in rust_files(files) for text in refusals(file, more)}
        assert found, f"{files} has no messages any more: correct SOURCES"
        missing |= {f"{files}: {text}" for text in found - SUMMARIES
                    if not text.startswith(NOT_REFUSALS)
                    and not any(pattern.search(text.lower()) for pattern in patterns)}
    assert not missing, "quote these in messages*.md:\n" + "\n".join(sorted(missing))


def test_search_commands_find_the_advice(tmp_path):
    with contextlib.closing(guides.Shell(tmp_path)) as shell:
        for page, advice in ("troubleshooting", "--failed"), ("messages", "from each other"):
            (command,) = guides.blocks("sh", guides.page(page))
            assert advice in shell.run(command)
