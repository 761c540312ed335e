"""A preprocessor for mdBook that turns the links which leave docs/ into plain text.

Such links lead to sources and results. They work in the repository, but the site does not have these files.
"""

import json
import posixpath
import re
import sys
from typing import Any

LINK = re.compile(r"!?\[([^\]]*)\]\((\.\./[^)]*)\)")


def unlink(text: str, folder: str) -> str:
    """Returns the text of a page in `folder` without the links that leave the book."""

    def replace(link: re.Match[str]) -> str:
        leaves = posixpath.normpath(posixpath.join(folder, link[2])).startswith("..")
        return link[1] if leaves else link[0]

    return LINK.sub(replace, text)


def visit(items: list[Any]) -> None:
    """Changes each chapter among the items, which also include titles and separators."""
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            chapter["content"] = unlink(chapter["content"], posixpath.dirname(chapter["path"]))
            visit(chapter["sub_items"])


def main() -> None:
    """Reads the book from stdin. With arguments, mdBook only asks whether its renderer is supported."""
    if len(sys.argv) == 1:
        _context, book = json.load(sys.stdin)
        visit(book["items"])
        json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
