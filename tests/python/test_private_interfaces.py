"""What ties the package to versions of PyTorch: the table of private interfaces, and the warning about newer versions."""

import ast
import importlib
import inspect
import re
import sys
from collections import defaultdict
from pathlib import Path

import pytest
import torch

import nexus.torch  # noqa: F401
from nexus.torch.core.rank import versions

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "bindings/python/nexus"
PAGE = "docs/internals/pytorch-interfaces.md"
ROWS = [
    (name, set(users.split(", ")), lacking.replace(",", " ").split())
    for names, users, lacking in re.findall(r"^\| (`.*?) \| (.*?) \|(.*?)\|", (ROOT / PAGE).read_text(), re.MULTILINE)
    for name in re.findall("`(.*?)`", names)
]
#: Private names of Python and of other libraries than PyTorch. "_orig" is a documented suffix of its pruning.
#: "_momentum" is how the names of some settings of schedulers end.
OF_OTHERS = {
    "_abc_impl",
    "_asdict",
    "_bit_generator",
    "_custom_objects",
    "_distributed",
    "_exit",
    "_fields",
    "_getframe",
    "_internal_dict",
    "_make",
    "_momentum",
    "_name_or_path",
    "_optimizers",
    "_orig",
    "_replace",
}


def list_names(node):
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return node.value.split(".")
    if isinstance(node, (ast.Import, ast.ImportFrom)):
        paths = [f"{getattr(node, 'module', '')}.{name.name}".strip(".").split(".") for name in node.names]
        return [part for path in paths if path[0] == "torch" for part in path]
    return [node.attr] if isinstance(node, ast.Attribute) else []


def find_users():
    """Returns the parts of the package that use each private name, and the names that the package defines."""
    users, own = defaultdict(set), set()
    for file in PACKAGE.rglob("*.py"):
        nodes, parts = list(ast.walk(ast.parse(file.read_text()))), file.relative_to(PACKAGE).parts
        of_self = {
            node for node in nodes if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "self"
        }
        stored = {node.attr for node in of_self if isinstance(node.ctx, ast.Store)}
        own |= stored | {node.name for node in nodes if isinstance(node, (ast.FunctionDef, ast.ClassDef))}
        own |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
        own |= {node.arg for node in nodes if isinstance(node, ast.keyword)}  # of vars(self).update
        for node in nodes if parts[0] == "torch" and parts[1] != "trainers" else ():
            for name in list_names(node):
                if re.fullmatch(r"_[a-zA-Z]\w*", name) and not (node in of_self and name in stored):
                    users[name].add(parts[1])
    return users, own


def find_overrides():
    """Yields the private members of the package's classes that replace one of PyTorch, and their part."""
    for module in [module for name, module in sys.modules.items() if name.startswith("nexus.torch.")]:
        for _, kind in inspect.getmembers(
            module, lambda one: inspect.isclass(one) and one.__module__.startswith("nexus")
        ):
            theirs = {name for base in kind.__mro__ if base.__module__.startswith("torch") for name in vars(base)}
            yield from (
                (name, kind.__module__.split(".")[2]) for name in theirs & set(vars(kind)) if re.match("_[a-z]", name)
            )


def exists(path):
    """An attribute of instances, or a key, exists if the source of its class or module has it."""
    owner, (*outer, last) = torch, path.split(".")
    for number, part in enumerate(outer, 1):
        try:
            owner = importlib.import_module(".".join(["torch", *outer[:number]]))
        except ImportError:
            if (owner := getattr(owner, part, None)) is None:
                return False
    try:
        return hasattr(owner, last) or bool(re.search(rf"\b{last}\b", inspect.getsource(owner)))
    except (OSError, TypeError):  # it is written in C++
        return False


def test_the_table_is_equal_to_the_source():
    users, own = find_users()
    overrides = list(find_overrides())
    for name, part in overrides:
        users[name].add(part)
    theirs = (users.keys() - own | {name for name, _ in overrides}) - OF_OTHERS
    missing = theirs - {part for name, _, _ in ROWS for part in name.split(".")}
    assert not missing, f"add them to {PAGE}, or to OF_OTHERS"
    for name, listed, _ in ROWS:
        last = name.rpartition(".")[2]
        assert users[last] == listed or (last in own and not users[last]), f"correct the users of {name} in {PAGE}"


def test_this_pytorch_has_each_name():
    major, minor = versions.TORCH_VERSION
    this = {f"{major}.{minor}", *(f"{major}.{older}+" for older in range(minor + 1))}
    assert len(ROWS) > 30 and not exists("nn.Module._no_such_name") and not exists("_no_such_module._version")
    assert not [name for name, _, lacking in ROWS if this.isdisjoint(lacking) and not exists(name)]


def test_the_newest_tested_version_is_the_pinned_one():
    assert "\ntorch=={}.{}.".format(*versions.NEWEST_TESTED) in (ROOT / "tests/requirements.txt").read_text()


@pytest.mark.parametrize("newer_by, rank, count", [(1, 0, 1), (1, 1, 0), (0, 0, 0), (-1, 0, 0)])
def test_rank_0_warns_once_of_a_newer_pytorch(monkeypatch, newer_by, rank, count):
    (major, minor), texts = versions.NEWEST_TESTED, []
    monkeypatch.setattr(versions, "TORCH_VERSION", (major, minor + newer_by))
    monkeypatch.setattr(versions.log, "warning", texts.append)
    versions.warn_if_untested.cache_clear()
    for _ in range(2):
        versions.warn_if_untested(rank)
    assert len(texts) == count and all(f"torch=={major}.{minor}.*" in text for text in texts)
