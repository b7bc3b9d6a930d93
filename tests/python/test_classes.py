"""A class of another library is known by its package and its name."""

import ast
from pathlib import Path

from nexus._classes import derives_from, is_class

PACKAGE = Path(__file__).parents[2] / "bindings/python/nexus"


def test_a_namesake_is_another_class():
    theirs, namesake = (type("Shard", (), {"__module__": name}) for name in ("accelerate.data", "accelerated.data"))
    subclass = type("Own", (theirs,), {})
    assert [is_class(kind, "torch.Shard", "accelerate.Shard") for kind in (theirs, namesake, subclass)] == [1, 0, 0]
    assert [derives_from(kind, "accelerate.Shard") for kind in (theirs, namesake, subclass)] == [1, 0, 1]


def test_no_code_compares_only_the_name_of_a_class():
    def is_name(node):
        return isinstance(node, ast.Attribute) and node.attr == "__name__"

    found = [
        ast.unparse(node)
        for file in PACKAGE.rglob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Compare) and is_name(node.left) and isinstance(node.comparators[0], ast.Constant)
    ]
    assert not found
