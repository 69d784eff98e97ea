"""Finds the public paths of a release's items in rustdoc's JSON output."""

import json
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Json = Any

FORMAT_VERSION = 57


class Crate:
    """The JSON output for one crate. Its ids mean nothing in another crate."""

    def __init__(self, file: Path) -> None:
        self.json: Json = json.loads(file.read_text())
        if self.json["format_version"] != FORMAT_VERSION:
            raise SystemExit(f"{file} is not in format {FORMAT_VERSION}; create it with Rust 1.95")
        self.name: str = self.item(self.json["root"])["name"]

    def item(self, item_id: int) -> Json:
        return self.json["index"].get(str(item_id))

    def key(self, item_id: int) -> tuple[str, ...]:
        """The kind and the defining path, which identify an item in every crate."""
        summary = self.json["paths"][str(item_id)]
        return (summary["kind"], *summary["path"])


class Item(NamedTuple):
    crate: Crate
    id: int

    @property
    def kind(self) -> str:
        return next(iter(self.crate.item(self.id)["inner"]))

    @property
    def inner(self) -> Json:
        return self.crate.item(self.id)["inner"][self.kind]

    @property
    def name(self) -> str:
        return self.crate.item(self.id)["name"]

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.crate.item(self.id)["attrs"]

    @property
    def is_public(self) -> bool:
        return self.crate.item(self.id)["visibility"] == "public"

    def children(self, ids: list[int | None]) -> list["Item"]:
        return [Item(self.crate, one) for one in ids if one is not None and self.crate.item(one)]


class Surface:
    """Every path by which a program can name an item, including re-exports from other crates."""

    def __init__(self, crates: list[Crate]) -> None:
        self.crates = crates
        self.definitions: dict[tuple[str, ...], Item] = {
            crate.key(int(item_id)): Item(crate, int(item_id))
            for crate in crates
            for item_id, summary in crate.json["paths"].items()
            if summary["crate_id"] == 0 and crate.item(int(item_id))
        }
        self.names_by_module: dict[str, set[str]] = defaultdict(set)
        self.paths: dict[Item, list[str]] = defaultdict(list)
        for crate in crates:
            self._visit(crate.name, Item(crate, crate.json["root"]))

    def resolve(self, crate: Crate, item_id: int) -> Item | None:
        """The definition of an item, or None if it is outside the workspace."""
        item = crate.item(item_id)
        return Item(crate, item_id) if item and item["crate_id"] == 0 else self.definitions.get(crate.key(item_id))

    def best_path(self, item: Item) -> str | None:
        """The shortest path, in the defining crate if possible."""
        paths = self.paths.get(item, [])
        return min(paths, key=lambda path: (path.split("::")[0] != item.crate.name, len(path), path), default=None)

    def _members(self, module: Item) -> Iterator[tuple[str, Item | None]]:
        for child in module.children(module.inner["items"]):
            if child.kind == "use":
                target = self.resolve(child.crate, child.inner["id"])
                if not child.inner["is_glob"]:
                    yield child.inner["name"], target
                elif target:
                    yield from self._members(target)
            elif child.is_public and child.kind != "impl":
                yield child.name, child

    def _visit(self, path: str, module: Item) -> None:
        for name, item in self._members(module):
            self.names_by_module[path].add(name)
            if item and item.kind == "module":
                self._visit(f"{path}::{name}", item)
            elif item:
                self.paths[item].append(f"{path}::{name}")
