"""Writes the code that compiles only while a released item keeps its shape."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator

from surface import Crate, Item, Json, Surface
from syntax import Syntax, UnnameableError, angle

NO_GENERICS: Json = {"params": [], "where_predicates": []}

# A program cannot name these in a bound on stable Rust.
UNUSABLE_TRAITS = {"Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}

# The async functions whose futures were not `Send`.
LOCAL_FUTURES = {
    "trimtab_executor::compaction::compact",
    "trimtab_targets::pulsar::snapshot::write",
    "<Planner>::plan",
    "<Planner>::plan_with_notes",
    "<Planning<'_>>::run",
    "<Scans>::advance",
}


def parameter_names(generics: Json) -> list[str]:
    return [one["name"] for one in generics["params"] if not one["kind"].get("type", {}).get("is_synthetic")]


class Checks(Syntax):
    """The checks for the items that one crate defines. Each is one line."""

    def __init__(self, surface: Surface, crate: Crate) -> None:
        super().__init__(surface, crate)
        self.used_names: Counter[str] = Counter()

    def item(self, item: Item, path: str) -> Iterator[str]:
        match item.kind:
            case "function":
                yield self.function(item, item.name, path, NO_GENERICS)
            case "constant" | "static":
                yield f"fn {self.unique(item.name)}() {{ let _: {self.type(item.inner['type'])} = {path}; }}"
            case "type_alias":
                target = self.type(item.inner["type"])
                yield f"{self.head(item, f'-> {target}')} {{ it }}"
            case "struct" | "enum":
                yield from self.data_type(item)
            case "trait":
                yield from self.trait(item)
            case "macro" | "variant":
                pass
            case _:
                raise SystemExit(f"cannot check the {item.kind} {path}; add its kind to Checks.item")

    def unique(self, name: str) -> str:
        self.used_names[name] += 1
        return f"{name}_{self.used_names[name]}"

    def head(self, item: Item, output: str = "", reference: str = "") -> str:
        """Starts a function that takes a value of the item's type."""
        generics = item.inner["generics"]
        self.self_type = self.name(item.id) + angle(parameter_names(generics))
        name = self.unique(item.name) + angle(self.parameters(generics))
        return f"fn {name}(it: {reference}{self.self_type}) {output}".rstrip() + self.where(generics)

    def data_type(self, item: Item) -> Iterator[str]:
        head, name = self.head(item, reference="&"), self.name(item.id)
        if item.kind == "struct":
            arms = [self.arm(item, name)]
        else:
            arms = [self.arm(one, f"{name}::{one.name}") for one in item.children(item.inner["variants"])]
            arms += ["_ => {}"] * (not item.is_exhaustive)
        yield f"{head} {{ match it {{ {' '.join(arms)} }} }}"
        impls = [one for one in item.children(item.inner["impls"]) if not one.inner["blanket_impl"]]
        yield from self.trait_impls(item.name, [one for one in impls if one.inner["trait"]])
        for impl in (one for one in impls if not one.inner["trait"]):
            self.self_type = self.type(impl.inner["for"])
            for member in (one for one in impl.children(impl.inner["items"]) if one.is_public):
                name, path = f"{item.name}_{member.name}", f"<{self.self_type}>::{escape(member.name)}"
                if member.kind == "function":
                    yield self.function(member, name, path, impl.inner["generics"])
                else:
                    yield f"fn {self.unique(name)}() {{ let _: {self.type(member.inner['type'])} = {path}; }}"

    def arm(self, item: Item, path: str) -> str:
        """Matches a struct or a variant. Without `..`, a new field does not compile."""
        shape = item.inner["kind"]
        if isinstance(shape, str):
            return f"{path}{'' if item.is_exhaustive else ' { .. }'} => {{}}"
        ((kind, value),) = shape.items()
        ids = value if kind == "tuple" else value["fields"]
        fields = item.children(ids)
        is_whole = (
            item.is_exhaustive and len(fields) == len(ids) and (kind == "tuple" or not value["has_stripped_fields"])
        )
        bindings = [f"f{one.name}" if kind == "tuple" else one.name for one in fields]
        if kind == "tuple" and is_whole:
            pattern = f"({', '.join(bindings)})"
        else:
            named = [f"{one.name}: f{one.name}" for one in fields] if kind == "tuple" else list(map(escape, bindings))
            pattern = f" {{ {', '.join(named + ['..'] * (not is_whole))} }}"
        types = [self.field(one.inner, escape(name)) for one, name in zip(fields, bindings, strict=True)]
        return f"{path}{pattern} => {{ {''.join(types)}}}"

    def field(self, type_: Json, place: str) -> str:
        """Checks the type of a field. A program that cannot name that type can still read its fields."""
        try:
            return f"is::<{self.type(type_)}>({'&' * ('.' in place)}{place}); "
        except UnnameableError:
            path = type_["resolved_path"]
            if self.crate.key(path["id"])[-1] == "Box":
                return self.field(path["args"]["angle_bracketed"]["args"][0]["type"], place)
            owner = self.surface.resolve(self.crate, path["id"])
            is_plain = owner and owner.kind == "struct" and "plain" in owner.inner["kind"]
            fields = owner.children(owner.inner["kind"]["plain"]["fields"]) if owner and is_plain else []
            return "".join(self.field(one.inner, f"{place}.{one.name}") for one in fields) or f"let _ = {place}; "

    def trait_impls(self, name: str, impls: list[Item]) -> Iterator[str]:
        traits: dict[tuple[str, str, str], list[str]] = defaultdict(list)
        for impl in impls:
            inner, trait_name = impl.inner, self.crate.key(impl.inner["trait"]["id"])[-1]
            if inner["is_negative"] or trait_name in UNUSABLE_TRAITS:
                continue
            self.self_type = self.type(inner["for"])
            parameters, trait = self.parameters(inner["generics"]), self.path(inner["trait"])
            if parameters == ["'de"]:
                parameters, trait = [], f"for<'de> {trait}"
            members = [one for one in impl.children(inner["items"]) if one.kind == "assoc_type"]
            if types := ", ".join(f"{one.name} = {self.type(one.inner['type'])}" for one in members):
                trait = f"{trait[:-1]}, {types}>" if trait.endswith(">") else f"{trait}<{types}>"
            traits[angle(parameters), self.self_type, self.where(inner["generics"])].append(trait)
        for (generics, owner, where), bounds in traits.items():
            yield f"fn {self.unique(name)}{generics}(it: {owner}) -> impl {' + '.join(bounds)}{where} {{ it }}"

    def function(self, item: Item, name: str, path: str, outer: Json) -> str:
        """Only names a function if its signature cannot be written. `src/unnameable.rs` calls those."""
        try:
            return self.forward(item, name, path, outer)
        except UnnameableError as error:
            self.elided_lifetime = "'_"
            return f"fn {self.unique(name)}() {{ let _ = {path}; }} // Uses the unnameable {error}."

    def forward(self, item: Item, name: str, path: str, outer: Json) -> str:
        """Calls a function from one with the released signature."""
        signature, header, generics = item.inner["sig"], item.inner["header"], item.inner["generics"]
        parameters, inputs = self.parameters(outer, generics), [one for _, one in signature["inputs"]]
        receiver = inputs[0].get("borrowed_ref") if inputs and signature["inputs"][0][0] == "self" else None
        written = [self.type(one) for one in inputs]
        # Only a method's result can borrow from its receiver without saying so.
        if receiver:
            self.elided_lifetime = receiver["lifetime"] or "'it"
            parameters = ["'it"] * (not receiver["lifetime"]) + parameters
            written[0] = self.type({"borrowed_ref": receiver})
        output = f" -> {self.type(signature['output'])}" if signature["output"] else ""
        self.elided_lifetime = "'_"
        explicit = angle([one for one in parameter_names(generics) if not one.startswith("'")])
        call = f"{path}{'::' * bool(explicit)}{explicit}({', '.join(f'a{at}' for at in range(len(inputs)))})"
        if header["is_async"]:
            call = f"{call}.await" if path in LOCAL_FUTURES else f"send({call}).await"
        qualifiers = "const " * header["is_const"] + "async " * header["is_async"]
        arguments = ", ".join(f"a{at}: {one}" for at, one in enumerate(written))
        head = f"{qualifiers}fn {self.unique(name)}{angle(parameters)}({arguments}){output}"
        return f"{head}{self.where(outer, generics)} {{ {call} }}"

    def trait(self, item: Item) -> Iterator[str]:
        """Implements a trait twice: with only its required methods, and with all of them."""
        name, members = self.name(item.id), item.children(item.inner["items"])
        self.self_type = "Self"
        for owner, chosen in (("Minimal", [one for one in members if not one.inner["has_body"]]), ("Full", members)):
            yield f"impl {name} for super::{owner} {{"
            yield from (f"    {self.method(one)}" for one in chosen)
            yield "}"
        if item.inner["is_dyn_compatible"]:
            yield f"fn {self.unique(item.name)}(it: &dyn {name}) {{}}"
        yield from self.trait_impls(item.name, self.foreign_impls(item))

    def foreign_impls(self, trait: Item) -> list[Item]:
        """The implementations that are not listed with one of the crate's types."""

        def is_local(type_: Json) -> bool:
            return (
                "resolved_path" in type_ and self.surface.resolve(self.crate, type_["resolved_path"]["id"]) is not None
            )

        impls = trait.children(trait.inner["implementations"])
        return [one for one in impls if not one.inner["blanket_impl"] and not is_local(one.inner["for"])]

    def method(self, item: Item) -> str:
        signature, generics = item.inner["sig"], item.inner["generics"]
        inputs = [f"{'self' if name == 'self' else '_'}: {self.type(one)}" for name, one in signature["inputs"]]
        inputs = [re.sub(r"^self: (&.*)Self$", r"\1self", one) for one in inputs]
        output = f" -> {self.type(signature['output'])}" if signature["output"] else ""
        head = f"fn {item.name}{angle(self.parameters(generics))}({', '.join(inputs)}){output}"
        return f"{head}{self.where(generics)} {{ unreachable!() }}"


def escape(name: str) -> str:
    return f"r#{name}" if name in ("type", "match", "ref", "move", "in", "for", "use", "where") else name
