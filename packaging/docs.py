"""Builds the manual as a static site with mdBook: `docs.py DIRECTORY PROGRAM REFERENCE`.

The site has the layout of the repository, so that the same relative links work in both. Its table of contents follows
the index, docs/README.md. For language models, it also has each page as Markdown, and lists these in llms.txt.
The page of commands gets the help of each command from the program. The pages in REFERENCE, which `make reference`
writes, replace their namesakes in docs/reference.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
INDEX = ROOT / "docs/README.md"
COMMANDS = ROOT / "docs/reference/commands.md"

# Without the default preprocessors, a README keeps its name, and links to it work.
SETTINGS = """\
[book]
title = "Tidegate"

[build]
create-missing = false
use-default-preprocessors = false

[output.html]
no-section-label = true
smart-punctuation = false
playground.runnable = false

[output.html.redirect]
"""

LLMS_ADVICE = "To use the command line from a program, first read [the guide for scripts](docs/guides/scripts.md)."

# The site redirects these former pages of docs/. Messages of released programs name some of them, so never remove an entry.
MOVED = {
    "capacity-planner.md": "reference/planner.md",
    "clouds.md": "reference/clouds.md",
    "controllers.md": "reference/failures.md#controllers",
    "design/assets.md": "design/workflows.md",
    "design/capacity-planner.md": "design/simulator.md",
    "design/data.md": "design/storage.md",
    "design/datastores.md": "design/storage.md#datastores",
    "design/endpoints.md": "design/workflows.md",
    "design/reconcile.md": "design/workflows.md",
    "design/replication.md": "design/core.md",
    "design/simulation.md": "design/simulator.md",
    "design/sweeps.md": "design/workflows.md",
    "design/trees.md": "design/workflows.md",
    "guides/notebooks.md": "guides/interactive.md",
    "kubernetes.md": "operate/kubernetes.md",
    "migrate/inside-slurm.md": "migrate/slurm-cluster.md",
    "operate/capacity.md": "reference/planner.md",
    "operate/pools.md": "reference/pools.md",
    "operate/users.md": "reference/access.md",
    "operate/waste.md": "guides/usage.md",
    "operate/webhooks.md": "operate/notifications.md",
    "portal-api.md": "reference/portal.md#remote-access",
    "reference/accelerators.md": "reference/gpu-models.md",
    "reference/automl.md": "guides/automl.md",
    "reference/azure-ml.md": "migrate/azure-ml.md",
    "reference/azure-sdk.md": "migrate/azure-ml.md#python-sdk",
    "reference/backup.md": "operate/backup.md",
    "reference/batch-ai.md": "migrate/batch-ai.md",
    "reference/batch-scoring.md": "guides/batch-scoring.md",
    "reference/benchmarks.md": "design/benchmarks.md",
    "reference/bookings.md": "operate/bookings.md",
    "reference/checkpoints.md": "guides/checkpoints.md",
    "reference/comparing.md": "guides/experiments.md",
    "reference/controllers.md": "operate/controllers.md",
    "reference/data.md": "guides/data.md",
    "reference/distributed.md": "guides/distributed.md",
    "reference/embedding.md": "guides/embedding.md",
    "reference/endpoint-requests.md": "guides/endpoints.md#calling-an-endpoint",
    "reference/endpoints.md": "guides/endpoints.md",
    "reference/environments.md": "guides/environments.md",
    "reference/experiments.md": "guides/experiments.md#the-table-in-the-portal",
    "reference/functions.md": "guides/functions.md",
    "reference/goodput.md": "guides/stalls.md#goodput",
    "reference/gpu-health.md": "operate/gpus.md",
    "reference/homes.md": "guides/home.md",
    "reference/interactive.md": "guides/interactive.md",
    "reference/kubernetes.md": "operate/kubernetes.md",
    "reference/large-files.md": "reference/outputs.md#damaged-files",
    "reference/logging.md": "guides/metrics.md",
    "reference/mail-and-chat.md": "operate/notifications.md",
    "reference/mlflow.md": "guides/metrics.md",
    "reference/models.md": "guides/models.md",
    "reference/monitoring.md": "operate/monitoring.md",
    "reference/mounts.md": "guides/data.md#reading-inputs",
    "reference/notifications.md": "guides/notifications.md",
    "reference/outcomes.md": "guides/notifications.md",
    "reference/pipelines.md": "guides/pipelines.md",
    "reference/planner-inputs.md": "reference/planner.md#traces",
    "reference/policy-files.md": "operate/policy.md",
    "reference/python.md": "guides/python.md",
    "reference/quota.md": "operate/quota.md",
    "reference/rest.md": "guides/rest.md",
    "reference/run-files.md": "guides/project-results.md",
    "reference/run-variables.md": "reference/variables.md#variables-in-a-run",
    "reference/saves.md": "guides/continue.md",
    "reference/schedules.md": "guides/schedules.md",
    "reference/scoring-scripts.md": "guides/endpoints.md#scoring-scripts",
    "reference/server.md": "operate/server.md",
    "reference/short-waits.md": "operate/short-waits.md",
    "reference/sign-in.md": "operate/sign-in.md",
    "reference/simulator.md": "design/simulator.md",
    "reference/slurm-policy.md": "migrate/slurm-cluster.md",
    "reference/slurm.md": "migrate/slurm.md",
    "reference/stall-rules.md": "guides/stalls.md#restarting-or-failing-a-stalled-run",
    "reference/stalls.md": "guides/stalls.md",
    "reference/submit.md": "guides/runs.md",
    "reference/sweeps.md": "guides/sweeps.md",
    "reference/systems.md": "guides/laptop.md",
    "reference/usage.md": "guides/usage.md",
    "reference/waste.md": "guides/usage.md",
    "reference/webhooks.md": "operate/notifications.md",
    "scoring-scripts.md": "guides/endpoints.md#scoring-scripts",
}


def find_linked_files(page: Path, text: str) -> list[Path]:
    """The files of the repository that a part of a page links to."""
    paths = [Path(os.path.normpath(page.parent / target)) for target in re.findall(r"\]\(([^)#:\s]+)[)#]", text)]
    return [path for path in paths if path.is_file()]


def read_sections() -> dict[str, list[Path]]:
    """The pages below each heading of the index, followed by the design. A page stands where it is first linked."""
    _, *parts = re.split(r"(?m)^#{2,} ", INDEX.read_text())
    linked = {"": [ROOT / "README.md", INDEX]}
    linked |= {part.partition("\n")[0]: find_linked_files(INDEX, part) for part in parts}
    linked.setdefault("Design", []).extend(sorted(ROOT.glob("*.md")) + sorted(ROOT.glob("docs/design/*.md")))
    seen: set[Path] = set()
    found = {}
    for heading, files in linked.items():
        found[heading] = [file for file in dict.fromkeys(files) if file.suffix == ".md" and file not in seen]
        seen.update(files)
    return found


def format_link(page: Path) -> str:
    title = page.read_text().partition("\n")[0].removeprefix("# ")
    return f"- [{title}]({page.relative_to(ROOT)})"


def read_first_sentence(page: Path) -> str:
    """The first sentence below the title, without links. It is empty if the page does not begin with a paragraph."""
    paragraph = " ".join(page.read_text().split("\n\n")[1].split())
    sentence = re.match(r"(?!```)[\w`\[].*?\.(?= |$)", re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", paragraph))
    return sentence[0] if sentence else ""


def format_summary(contents: dict[str, list[Path]]) -> str:
    lines = []
    for heading, pages in contents.items():
        lines.append(f"\n# {heading or 'Summary'}\n")
        for page in pages:
            lines.append(format_link(page))
    return "\n".join(lines)


def format_llms_txt(contents: dict[str, list[Path]]) -> str:
    """The index in the format of llmstxt.org: a title, a summary, and lists of links below headings."""
    lines = ["# Tidegate", "", f"> {read_first_sentence(INDEX)}", "", LLMS_ADVICE]
    for heading, pages in contents.items():
        if pages:
            lines += ["", f"## {heading or 'Overview'}", ""]
            lines += [f"{format_link(page)}: {read_first_sentence(page)}".removesuffix(": ") for page in pages]
    return "\n".join(lines) + "\n"


def format_redirects() -> str:
    lines = []
    for old, new in MOVED.items():
        target = os.path.relpath(new, Path(old).parent)
        lines.append(f'"/docs/{old}" = "{target}"\n'.replace(".md", ".html"))
    return "".join(lines)


def format_help(program: str, command: list[str]) -> str:
    """A section with the help of a command, followed by those of the commands that this help lists."""
    # The empty environment keeps the builder's terminal and variables out of the text.
    text = subprocess.check_output([program, "help", *command], env={}, text=True)
    sections = [f"\n{'#' * max(2, len(command) + 1)} {' '.join(['tidegate', *command])}\n\n```text\n{text}```\n"]
    # The program lists its commands by topic, before its options. Any other command has at most one list.
    listing = re.search(r"(?ms)^Commands:\n.*?^$" if command else r"(?s).*\nGlobal options:", text)
    for name in re.findall(r"(?m)^  ([a-z][\w-]*)  ", listing[0] if listing else ""):
        sections.append(format_help(program, [*command, name]))
    return "".join(sections)


def check_links_to_commands(pages: list[Path], commands: str) -> None:
    """Only the site has the headings of commands, so tests/tidy cannot check the links to them."""
    anchors = {heading.replace(" ", "-") for heading in re.findall(r"(?m)^#+ (tidegate.*)", commands)}
    for page in pages:
        for anchor in re.findall(r"[(/]commands\.md#([^)]*)\)", page.read_text()):
            if anchor not in anchors:
                sys.exit(f"{page.relative_to(ROOT)} links to #{anchor}, but the program has no such command")


def build(site: Path, program: str, reference: Path) -> None:
    contents = read_sections()
    pages = [page for section in contents.values() for page in section]
    commands = COMMANDS.read_text() + format_help(program, [])
    check_links_to_commands(pages, commands)
    with tempfile.TemporaryDirectory() as book:
        source = Path(book, "src")
        for file in {*pages, *(file for page in pages for file in find_linked_files(page, page.read_text()))}:
            copy = source / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
        (source / COMMANDS.relative_to(ROOT)).write_text(commands)
        shutil.copytree(reference, source / "docs/reference", dirs_exist_ok=True)
        (source / "SUMMARY.md").write_text(format_summary(contents))
        Path(book, "book.toml").write_text(SETTINGS + format_redirects())
        subprocess.run(["mdbook", "build", "--dest-dir", site, book], check=True)
        for page in pages:
            shutil.copy(source / page.relative_to(ROOT), site / page.relative_to(ROOT))
    (site / "llms.txt").write_text(format_llms_txt(contents))


if __name__ == "__main__":
    build(Path(sys.argv[1]).resolve(), sys.argv[2], Path(sys.argv[3]))
