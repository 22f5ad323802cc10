"""Collects the site's pages in the directory that the argument names, for mdBook.

Links are written to work in the repository, but mdBook reads only one directory. So this follows
all links from SUMMARY.md, copies their targets, and adjusts the links. A linked file that is not
Markdown, such as a sample, becomes a page that shows its text.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GUIDES = ROOT / "src/guides"
SUMMARY = GUIDES / "SUMMARY.md"
IMAGES = (".png", ".svg")
# On the site, a command that prints a page or a sample is also a link to it.
COMMANDS = {f"`heliograph guide {file.name.removesuffix('.md')}`": file
            for file in [*GUIDES.rglob("*.md"), *ROOT.glob("config/samples/**/*.*")]}
# Code matches too, so that nothing inside it is taken for a link.
CODE_OR_LINK = re.compile(
    r"^ *```.*?^ *```|`[^`]*`"
    r"|(?P<opening>\]\(|^\[[^\]\n]+\]: +)(?P<target>[^)\s:#]+)(?=[)#\n])", re.M | re.S)


def place(file):
    """Where a file of the repository goes in the book."""
    if file == ROOT / "README.md":
        return Path("index.md")
    if file == SUMMARY:
        return Path("contents.md")
    if file.is_relative_to(GUIDES):
        return file.relative_to(GUIDES)
    # Many web servers hide directories such as .github.
    path = "repository/" + str(file.relative_to(ROOT)).lstrip(".")
    return Path(path if file.suffix in (".md", *IMAGES) else f"{path}.md")


def page(file):
    """The file as a page of the book, and the files that it links to."""
    text, targets = file.read_text(), []
    if file.suffix != ".md":
        return (f"# {file.name}\n\nThis is `{file.relative_to(ROOT)}` in the repository.\n\n"
                f"````{file.suffix[1:]}\n{text.rstrip()}\n````\n"), []

    def link_to(target):
        targets.append(target)
        return os.path.relpath(place(target), place(file).parent)

    def adjust(found):
        if found[0] in COMMANDS and not text.startswith("]", found.end()):
            return f"[{found[0]}]({link_to(COMMANDS[found[0]])})"
        if not found["target"]:
            return found[0]
        target = (file.parent / found["target"]).resolve()
        if not target.is_file():
            sys.exit(f"{file.relative_to(ROOT)} links to {found['target']}, which is not a file")
        return found["opening"] + link_to(target)
    return CODE_OR_LINK.sub(adjust, text), targets


def collect(book):
    summary, listed = page(SUMMARY)
    waiting, done = set(listed), set()
    while waiting:
        file = waiting.pop()
        done.add(file)
        copy = book / place(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix in IMAGES:
            shutil.copy(file, copy)
        else:
            text, targets = page(file)
            copy.write_text(text)
            waiting |= set(targets) - done
    others = [f"- [{place(file).stem}]({place(file)})\n" for file in sorted(done - set(listed))
              if file.suffix not in IMAGES]
    (book / "SUMMARY.md").write_text(f"{summary}\n# Files\n\n{''.join(others)}")


if __name__ == "__main__":
    collect(Path(sys.argv[1]))
