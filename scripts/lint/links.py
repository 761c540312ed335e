"""Refuses links in Markdown files, and mentions of the manual elsewhere, that lead to no file or heading."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path


def git(*arguments: str) -> list[str]:
    """Returns the lines that a git command prints."""
    return subprocess.check_output(["git", *arguments], encoding="utf-8").splitlines()


def anchors(page: Path) -> set[str]:
    """Returns the anchors that GitHub gives to the headings of a page."""
    headings = re.findall(r"^#+ (.*)", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links() -> Iterator[tuple[Path, Path, str]]:
    """Yields each link's file, the folder from which it counts, and its target."""
    for page in map(Path, git("ls-files", "*.md")):
        for target in re.findall(r"\]\(([\w./#-]+)\)", page.read_text(encoding="utf-8")):
            yield page, page.parent, target
    for line in git("grep", "-IoE", r"docs/[a-z0-9/-]+\.md(#[a-z0-9-]+)?", "--", ":!*.md"):
        fields = line.split(":")
        yield Path(fields[0]), Path(), fields[-1]


def main() -> None:
    """Checks the repository in the working directory."""
    broken = []
    for source, folder, target in links():
        name, _, anchor = target.partition("#")
        path = folder / name if name else source
        if not path.exists() or (anchor and anchor not in anchors(path)):
            broken.append(f"{source}: {target}")
    if broken:
        sys.exit("\n".join(["error: these links lead nowhere:", *broken]))


if __name__ == "__main__":
    main()
