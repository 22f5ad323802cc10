"""The pages about messages quote only what the code says.

A quote is a heading, or a line of a list item, that is all code. "…" stands for any text in it.
Messages are found by reading the Rust files as text.
Problems with a code have a generated page, which a Rust test keeps current.
"""

import contextlib
import re

import harness
from harness.commands import guides

TOKEN = re.compile(
    r'''//[^\n]*|\br(#*)".*?"\1|'(?:\\.|[^\\'])'|"(?P<string>[^\\"]*(?:\\.[^\\"]*)*)"''',
    re.DOTALL)
PLACEHOLDER = re.compile(r"\{([^{}]*)\}")


def rust_files(pattern):
    files = sorted(harness.ROOT.glob(pattern))
    assert files, f"no file matches {pattern}"
    return [file for file in files
            if not re.search(r"\btest", str(file.relative_to(harness.ROOT)))]


def strings(file):
    """The strings of the code outside its tests."""
    code = re.split(r"#\[cfg\(test\)\]\s*mod \w+ \{", file.read_text())[0]
    constants = dict(re.findall(r'const (\w+): &str = "([^"\\]*)";', code))
    for token in TOKEN.finditer(code):
        if token["string"]:
            text = re.sub(r"\\\n\s*", "", token["string"]).replace('\\"', '"').replace("\\n", " ")
            yield PLACEHOLDER.sub(lambda found: constants.get(found[1], "…"), text)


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
    said = "\n".join(text for file in files for text in strings(file)).lower()
    said += table_of_problems().lower()
    stale = [quote for quote, pattern in quotes().items() if not pattern.search(said)]
    assert not stale, "correct or remove these quotes:\n" + "\n".join(stale)


def test_search_commands_find_the_advice(tmp_path):
    with contextlib.closing(guides.Shell(tmp_path)) as shell:
        for page, advice in ("troubleshooting", "--failed"), ("messages", "new file"):
            (command,) = guides.blocks("sh", guides.page(page))
            assert advice in shell.run(command)
