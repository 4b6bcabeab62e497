"""Adapts MkDocs to pages that are written for GitHub. Each page has the same path on the site as in the repository."""

import json
import os
import re
from pathlib import Path

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ["*.md", "LICENSE", "docs/**/*.*", "dev/bench/README.md"]
RELATIVE_LINK = re.compile(r"\[([^\]]+)\]\(([^):#]+)(?:#[^)]*)?\)")
LIST_MARKER = re.compile(r"(-|\d+\.) ")
REDIRECT = """<!doctype html>
<title>Quorate</title>
<script>location.replace("../{0}" + location.hash)</script>
<a href="../{0}">Continue</a>
"""


def on_config(config):
    """Takes the navigation from the sections and links of the manual's index."""
    config.nav = []
    for section in (ROOT / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        pages = [{title: os.path.normpath(f"docs/{path}")} for title, path in RELATIVE_LINK.findall(section)]
        config.nav.append({section.splitlines()[0]: pages})
    config.mdx_configs["toc"]["slugify"] = github_anchor
    # The sitemap has the build's date, and releases are reproducible.
    config.theme.static_templates.discard("sitemap.xml")


def github_anchor(heading, separator):
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def on_files(files, config):
    theme = [file for file in files if not Path(file.abs_src_path).is_relative_to(config.docs_dir)]
    return Files(theme + source_files(config))


def source_files(config):
    paths = sorted(str(path.relative_to(ROOT)) for pattern in SOURCES for path in ROOT.glob(pattern))
    return [File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in paths]


def on_page_markdown(markdown, page, config, files):
    def name_source_code(link):
        """Replaces a link to source code with its path. Leaves a broken link for MkDocs to report."""
        path = os.path.normpath(Path(page.file.src_path).parent / link[2])
        is_source_code = (ROOT / path).exists() and not files.get_file_from_path(path)
        return f"{link[1]} (`{path}`)" if is_source_code else link[0]

    return "\n".join(reindent_lists(RELATIVE_LINK.sub(name_source_code, markdown)))


def reindent_lists(markdown):
    """Python-Markdown needs four spaces before the blocks of a list item, and a blank line before the next item."""
    indent, is_code = "", False
    for line in markdown.splitlines():
        is_code ^= line.lstrip().startswith("```")
        if indent and line.startswith(indent):
            line = "    " + line.removeprefix(indent)
        elif not is_code and (marker := LIST_MARKER.match(line)):
            indent = " " * marker.end()
            yield ""
        elif line:
            indent = ""
        yield line


def on_page_content(html, page, config, files):
    """GitHub needs a backslash before a pipe in a table's code, and Python-Markdown keeps it."""
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace(r"\|", "|"), html)


def on_post_build(config):
    # A page that is opened from a file may load scripts, but not JSON.
    index = Path(config.site_dir, "search/search_index.json")
    sections = [entry for entry in json.loads(index.read_text("utf-8"))["docs"] if "#" in entry["location"]]
    index.with_name("sections.js").write_text(f"const SECTIONS = {json.dumps(sections)};\n")
    index.unlink()

    # Alerts link to `PAGE.md#anchor`. For that URL, a web server sends the index of the directory `PAGE.md`.
    for file in Files(source_files(config)).documentation_pages():
        directory = Path(config.site_dir, file.src_path)
        directory.mkdir()
        (directory / "index.html").write_text(REDIRECT.format(Path(file.dest_path).name))
