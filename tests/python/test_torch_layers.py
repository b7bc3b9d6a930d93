"""Only the folder auto/ of the package for PyTorch looks into the script, or changes what belongs to others."""

import ast
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "bindings/python/nexus/torch"
#: The folders that each part may import.
USES = {"core": {"core"}, "fixed": {"core", "fixed", "legacy"}, "legacy": {"core", "fixed", "legacy"},
        "elastic": {"core", "elastic"}, "explicit.py": {"core", "fixed", "elastic"}}
TRICKS = {"gc", "dis", "inspect", "traceback", "_getframe", "f_back", "f_locals", "tb_frame", "pythonapi", "setattr", "__set__"}


def find_faults(source, folders):
    """Yields forbidden imports, looks into the interpreter, and assignments to the attributes of a module."""
    nodes, modules = list(ast.walk(ast.parse(source))), set()
    for node in nodes:
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            for name in node.names:
                path = f"{node.module}.{name.name}" if isinstance(node, ast.ImportFrom) else name.name
                modules |= {name.name.split(".")[0]} if isinstance(node, ast.Import) else set()
                parts = path.split(".")
                if TRICKS & set(parts) or parts[:2] == ["nexus", "torch"] and not set(parts[2:3]) & folders:
                    yield path
    for node in nodes:
        if getattr(node, "attr", getattr(node, "id", "")) in TRICKS:
            yield ast.unparse(node)
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            if ast.unparse(node).split(".")[0] in modules or node.attr in ("step", "__class__", "__iter__"):
                yield ast.unparse(node)


@pytest.mark.parametrize("part", USES)
def test_the_core_guesses_nothing(part):
    files = [PACKAGE / part] if part.endswith(".py") else sorted((PACKAGE / part).glob("*.py"))
    assert files and not [(file.name, fault) for file in files for fault in find_faults(file.read_text(), USES[part])]


def test_the_callbacks_of_trainers_use_only_the_public_class():
    nodes = [node for file in (PACKAGE / "trainers").glob("*.py") for node in ast.walk(ast.parse(file.read_text()))]
    modules = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    modules |= {name.name for node in nodes if isinstance(node, ast.Import) for name in node.names}
    assert {name for name in modules if name.startswith("nexus") and ".trainers" not in name} == {"nexus.torch.explicit"}
    members = {node.attr for node in nodes if isinstance(node, ast.Attribute)
               and ast.unparse(node.value).split(".")[-1].lstrip("_") in ("run", "epoch", "share")}
    assert "begin_step" in members and not [name for name in members if name.startswith("_")]


def test_the_check_finds_the_guesses_of_the_two_lines():
    faults = {fault for file in (PACKAGE / "auto").glob("*.py") for fault in find_faults(file.read_text(), {"core"})}
    assert {"gc", "sys._getframe", "optimizer.step", "nexus.torch.fixed.learner.Learner"} <= faults
