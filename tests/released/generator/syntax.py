"""Writes rustdoc's types, bounds and generics as Rust source."""

from surface import Crate, Json, Surface

PRELUDE = {
    *("AsRef", "Box", "Clone", "Copy", "Default", "Eq", "Fn", "FnMut", "FnOnce", "From", "Future", "Into"),
    *("IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "PartialOrd", "Result", "Send", "Sized", "String"),
    *("Sync", "ToString", "TryFrom", "Unpin", "Vec"),
}

# Rustdoc gives the module that defines a foreign item, which is often private. By default, an item is taken from its
# crate's root, or from the top-level module of the standard library.
PUBLIC_MODULES = {
    "clap_builder": "clap",
    "core::sync::atomic": "std::sync::atomic",
    "futures_core::future": "futures::future",
    "futures_core::stream": "futures::stream",
    "http": "axum::http",
    "serde_core": "serde",
    "serde_json::raw": "serde_json::value",
    "tokio::net": "tokio::net",
    "tokio::runtime": "tokio::runtime",
    "tokio::sync": "tokio::sync",
    "tokio::time": "tokio::time",
    "tokio_util::sync": "tokio_util::sync",
    "tokio_util::task": "tokio_util::task",
}


def foreign_path(parts: list[str]) -> str:
    defined, name = "::".join(parts), parts[-1]
    for prefix in sorted(PUBLIC_MODULES, key=len, reverse=True):
        if f"{defined}::".startswith(f"{prefix}::"):
            return f"{PUBLIC_MODULES[prefix]}::{name}"
    if parts[0] in ("alloc", "core", "std"):
        return f"std::{parts[1]}::{name}"
    return f"{parts[0]}::{name}"


class UnnameableError(Exception):
    """A public signature uses a type that no program can name."""


class Syntax:
    """Writes the source of one file, and collects its imports."""

    def __init__(self, surface: Surface, crate: Crate) -> None:
        self.surface, self.crate = surface, crate
        self.imports: dict[str, str] = {}
        self.self_type = "Self"
        self.elided_lifetime = "'_"

    def shorten(self, path: str) -> str:
        name = path.rsplit("::", 1)[-1]
        if name in PRELUDE:
            return name if path.startswith("std::") and not path.startswith(("std::fmt", "std::io")) else path
        return name if self.imports.setdefault(name, path) == path else path

    def name(self, item_id: int) -> str:
        item = self.surface.resolve(self.crate, item_id)
        path = self.surface.best_path(item) if item else foreign_path(list(self.crate.key(item_id)[1:]))
        if path is None or (not item and path.startswith("trimtab")):
            raise UnnameableError("::".join(self.crate.key(item_id)[1:]))
        return self.shorten(path)

    def path(self, path: Json) -> str:
        return self.name(path["id"]) + self.arguments(path["args"])

    def lifetime(self, name: str | None) -> str:
        return self.elided_lifetime if name in (None, "'_") else name

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        if "parenthesized" in arguments:
            return self.call(arguments["parenthesized"]["inputs"], arguments["parenthesized"]["output"])
        angled = arguments["angle_bracketed"]
        parts = [self.argument(one) for one in angled["args"]]
        parts += [f"{one['name']} = {self.type(one['binding']['equality']['type'])}" for one in angled["constraints"]]
        return angle(parts)

    def argument(self, argument: Json) -> str:
        if "lifetime" in argument:
            return self.lifetime(argument["lifetime"])
        return self.type(argument["type"]) if "type" in argument else argument["const"]["expr"]

    def call(self, inputs: list[Json], output: Json) -> str:
        # A closure's signature elides lifetimes of its own.
        outer, self.elided_lifetime = self.elided_lifetime, "'_"
        text = f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")
        self.elided_lifetime = outer
        return text

    def type(self, type_: Json) -> str:
        ((kind, value),) = type_.items()
        match kind:
            case "resolved_path":
                return self.path(value)
            case "generic":
                return self.self_type if value == "Self" else value
            case "primitive":
                return "!" if value == "never" else value
            case "tuple":
                return f"({', '.join(map(self.type, value))}{',' * (len(value) == 1)})"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                target = self.type(value["type"])
                is_sum = " + " in target and target.startswith(("dyn ", "impl "))
                lifetime = f"{self.lifetime(value['lifetime'])} ".replace("'_ ", "")
                return f"&{lifetime}{'mut ' * value['is_mutable']}{f'({target})' if is_sum else target}"
            case "dyn_trait":
                traits = [self.binder(one) + self.path(one["trait"]) for one in value["traits"]]
                return "dyn " + " + ".join(traits + ([self.lifetime(value["lifetime"])] if value["lifetime"] else []))
            case "impl_trait":
                return f"impl {self.bounds(value)}"
            case "function_pointer":
                inputs = [one for _, one in value["sig"]["inputs"]]
                return f"{self.binder(value)}fn{self.call(inputs, value['sig']['output'])}"
            case "qualified_path":
                owner, trait = self.type(value["self_type"]), value["trait"]
                is_parameter = value["self_type"].get("generic", "Self") != "Self"
                return f"{owner if is_parameter else f'<{owner} as {self.path(trait)}>'}::{value['name']}"
        raise SystemExit(f"cannot write the type {type_}; add its kind to Syntax.type")

    def binder(self, owner: Json) -> str:
        return f"for{angle([one['name'] for one in owner['generic_params']])} " if owner["generic_params"] else ""

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(self.bound(one) for one in bounds if "use" not in one)

    def bound(self, bound: Json) -> str:
        if "outlives" in bound:
            return self.lifetime(bound["outlives"])
        trait = bound["trait_bound"]
        return "?" * (trait["modifier"] == "maybe") + self.binder(trait) + self.path(trait["trait"])

    def parameters(self, *all_generics: Json) -> list[str]:
        """The declared parameters with their bounds, lifetimes first."""
        found = []
        for parameter in (one for generics in all_generics for one in generics["params"]):
            ((kind, value),) = parameter["kind"].items()
            if kind == "const":
                found.append(f"const {parameter['name']}: {self.type(value['type'])}")
            elif not value.get("is_synthetic") and parameter["name"] != "'_":
                bounds = " + ".join(value["outlives"]) if kind == "lifetime" else self.bounds(value["bounds"])
                found.append(parameter["name"] + (f": {bounds}" if bounds else ""))
        return sorted(found, key=lambda one: not one.startswith("'"))

    def where(self, *all_generics: Json) -> str:
        predicates = [one["bound_predicate"] for generics in all_generics for one in generics["where_predicates"]]
        parts = [f"{self.binder(one)}{self.type(one['type'])}: {self.bounds(one['bounds'])}" for one in predicates]
        return f" where {', '.join(parts)}" if parts else ""


def angle(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""
