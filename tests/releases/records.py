"""Locates the records of releases, and detects changes to them."""

import hashlib
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


@dataclass
class Record:
    commit: str
    root: Path = REPOSITORY

    @property
    def directory(self) -> Path:
        return self.root / "tests/releases/records" / self.commit

    @property
    def checksums(self) -> Path:
        return self.directory / "SHA256SUMS"

    @property
    def rust_module(self) -> Path:
        return self.root / "scheduler/tests/all/released.rs"

    @property
    def rust_files(self) -> dict[str, Path]:
        """The literals are among the core's tests, so that a new field fails the quickest build."""
        return {kind: self.rust_module.with_suffix("") / f"{kind}s_{self.commit}.rs" for kind in ("enum", "struct")}

    def compute_checksums(self) -> list[str]:
        paths = sorted({*self.directory.rglob("*"), *self.rust_files.values()} - {self.checksums})
        files = [path for path in paths if path.is_file()]
        return [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.relative_to(self.root)}" for path in files]

    def seal(self) -> None:
        self.checksums.write_text("".join(f"{line}\n" for line in self.compute_checksums()))

    def find_edits(self) -> list[str]:
        if not self.checksums.exists():
            return [f"release {self.commit} has no record; make it with `make record-release`"]
        differing = set(self.checksums.read_text().splitlines()) ^ set(self.compute_checksums())
        names = sorted({line.split(maxsplit=1)[1] for line in differing})
        edits = [f"{name} was changed, added or removed after the release; restore the record" for name in names]
        declared = self.rust_module.read_text().splitlines()
        missing = [path.stem for path in self.rust_files.values() if f"mod {path.stem};" not in declared]
        return edits + [f"{self.rust_module.relative_to(self.root)} must declare `mod {name};`" for name in missing]


def list_records(root: Path = REPOSITORY) -> list[Record]:
    """Returns the records that must exist: those of all releases since the first recorded one, and always the last."""
    lines = (root / "RELEASES").read_text().splitlines()
    records = [Record(line.strip(), root) for line in lines if line.strip() and not line.startswith("#")]
    first = next((index for index, record in enumerate(records) if record.directory.exists()), -1)
    return records[first:]
