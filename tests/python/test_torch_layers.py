"""The rules of docs/internals/pytorch.md: which part of the package for PyTorch may use which, and where each rule lives."""

import ast
import re
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "bindings/python/nexus/torch"
SOURCES = {str(file.relative_to(PACKAGE)): file.read_text() for file in sorted(PACKAGE.rglob("*.py"))}
#: What the files with each beginning may import, beside each other.
USES = {
    "core/rank/": "",
    "core/model/": "core.rank",
    "core/state/": "core.rank core.model",
    "core/data/": "core.rank core.model core.state",
    "core/exchange/": "core.rank core.model core.state",
    "core/": "",
    "fixed/": "core legacy",
    "legacy/": "core",
    "elastic/": "core",
    "explicit.py": "core fixed.driver fixed.loop elastic.driver elastic.loop elastic.epochs",
    "auto/": "core explicit trainers fixed.driver elastic.backlog elastic.clocked elastic.driver elastic.epoch_record "
    "elastic.epochs",
    "trainers/": "explicit",
    "ddp/module.py": "core ddp auto",
    "ddp/": "core",
    "backend/": "core.rank",
}
TRICKS = {
    "gc",
    "dis",
    "inspect",
    "traceback",
    "_getframe",
    "f_back",
    "f_locals",
    "tb_frame",
    "pythonapi",
    "setattr",
    "__set__",
}
#: Each rule: the calls that carry it out, and the only files that make them.
HOMES = {
    "dividing data": (r"share\.(agree|divide|check_again|find_divider)|streams\.deal", "core/data/"),
    "the start": (r"generators\.seed|shards\.register_models|replica\.connect|show_log", "core/start.py core/rank/"),
    "restoring": (
        r".*\.load_into|.*\.load_optimizer|.*\.add_param_group",
        "core/state/ auto/variables.py auto/encoding.py",
    ),
    "the end": (r"atexit\.register|os\._exit|SavedModelCheck|ScheduleWatch", "core/rank/ core/driver.py"),
    "merging": (r".*group\.merge", "core/exchange/push.py core/rank/table.py"),
    "the lag": (r"_OwnWeights|advice\.log_lagging_\w+", "core/exchange/lag.py"),
    "the stop signal": (r"signal\.(signal|getsignal)|os\.kill", "core/rank/stop_signal.py core/rank/last_model.py"),
    "duplicate batches": (r".*\.checksum_learned_weights|_checksum_tensors", "core/data/duplicates.py"),
}
#: The keys of the dicts of PyTorch, and the files that turn records into dicts.
KEYS_OF_TORCH = {
    "lr",
    "momentum",
    "betas",
    "amsgrad",
    "dampening",
    "fused",
    "capturable",
    "params",
    "param_groups",
    "state",
    "best",
    "last_epoch",
    "_schedulers",
    "dataset",
    "is_mapped",
    "__deepcopy__",
    "__class__",
    "__name__",
    "__file__",
    "closure",
    "is_refusal",
    "_stream",
    "self",
    "loss",
    "initial_lr",
    "base_lrs",
    "_last_lr",
    "step",
}
FORMATS = (
    "core/state/snapshots.py",
    "core/state/model_index.py",
    "core/state/joint_state.py",
    "core/state/generators.py",
    "auto/accelerator.py",
)


def walk(beginning, exceptions=()):
    """Yields the name of each such file, with each of its nodes."""
    names = [name for name in SOURCES if name.startswith(beginning) and not name.startswith(exceptions)]
    assert names
    return ((name, node) for name in names for node in ast.walk(ast.parse(SOURCES[name])))


def list_imports(node):
    if isinstance(node, ast.ImportFrom):
        return [f"{node.module}.{name.name}" for name in node.names]
    return [name.name for name in node.names] if isinstance(node, ast.Import) else []


def test_imports_point_down():
    faults = []
    for name, node in walk(tuple(USES)):
        part = next(part for part in USES if name.startswith(part))
        allowed = tuple(
            f"nexus.torch.{one}."
            for one in (part.removesuffix(".py").strip("/").replace("/", "."), *USES[part].split())
        )
        faults += [
            (name, path)
            for path in list_imports(node)
            if path.startswith("nexus.torch.") and not f"{path}.".startswith(allowed)
        ]
    assert not faults


def find_tricks(beginning):
    """Yields looks into the interpreter, and assignments to the methods of others."""
    for _, node in walk(beginning):
        yield from (path for path in list_imports(node) if TRICKS & set(path.split(".")))
        if getattr(node, "attr", getattr(node, "id", "")) in TRICKS:
            yield ast.unparse(node)
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            if ast.unparse(node).split(".")[0] in ("torch", "sys", "os") or node.attr in (
                "step",
                "__class__",
                "__iter__",
            ):
                yield ast.unparse(node)


def test_only_the_two_lines_guess():
    assert list(find_tricks(("core/", "fixed/", "elastic/", "legacy/", "explicit.py"))) == [
        "sys.excepthook"
    ]  # after the stop signal
    assert {"gc", "sys._getframe", "optimizer.step", "torch.save"} <= set(find_tricks("auto/"))


def list_members(beginning, *owners, stores=False):
    """Returns what these files use of the objects with such names."""
    return {
        (name, node.attr)
        for name, node in walk(beginning)
        if isinstance(node, ast.Attribute)
        and ast.unparse(node.value).split(".")[-1].lstrip("_") in owners
        and (not stores or isinstance(node.ctx, ast.Store))
    }


def test_the_two_lines_and_the_trainers_drive_the_class():
    for part in ("auto/", "trainers/"):
        members = {member for _, member in list_members(part, "run", "script", "epoch", "share")}
        assert {"attach", "start", "divide", "deal", "begin_step", "merge"} <= members
        assert not list_members(part, "learner", "member") and not [
            member for member in members if member.startswith("_")
        ]
    # A script that is replayed needs more of its driver than a framework, but nothing that the class offers.
    offered = {"attach", "divide", "deal", "lease", "begin_step", "merge", "finish", "report"}
    assert not [found for found in list_members("auto/", "driver") if found[1] in offered] and not list_members(
        "trainers/", "driver"
    )


def test_each_run_comes_from_the_constructor():
    """A subclass could skip the constructor, replace methods, and call private ones through ``self``."""
    bases = {
        (name, ast.unparse(base)) for name, node in walk("") if isinstance(node, ast.ClassDef) for base in node.bases
    }
    assert [found for found in bases if found[1].endswith(("DiLoCo", "Run"))] == [("explicit.py", "Run")]
    assert not [name for name, node in walk("") if getattr(node, "attr", "") == "__new__" and "DiLoCo" in SOURCES[name]]
    makers = {
        name for name, node in walk("") if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("Driver")
    }
    assert makers == {"explicit.py", "core/run.py"}


@pytest.mark.parametrize("kind", ["fixed", "elastic"])
def test_one_driver_makes_the_learner(kind):
    calls = {
        name for name, node in walk("") if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("Learner")
    }
    assert {name for name in calls if name.startswith(kind)} == {f"{kind}/driver.py"} and len(calls) == 2
    assert not list_members(f"{kind}/loop.py", "learner")


def test_nobody_assigns_to_a_learner_or_a_driver():
    assert not list_members("", "learner", "driver", "member", "counter", "rates", "merger", stores=True)
    assert list_members("", "snapshot", stores=True)


@pytest.mark.parametrize("rule", HOMES)
def test_a_rule_has_one_home(rule):
    pattern, homes = HOMES[rule]
    users = {
        name
        for name, node in walk("", ("backend/", "__main__"))
        if isinstance(node, ast.Call) and re.fullmatch(pattern, ast.unparse(node.func))
    }
    assert users and not [name for name in users if not name.startswith(tuple(homes.split()))]


@pytest.mark.parametrize("name", ["Lag", "FrozenChanges", "find_unfrozen"])
def test_both_engines_use_the_shared_part(name):
    homes = [file for file, text in SOURCES.items() if re.search(rf"(class|def) {name}\b", text)]
    assert len(homes) == 1 and homes[0].startswith("core/")
    for engine in ("fixed/", "elastic/"):
        assert any(isinstance(node, ast.Call) and ast.unparse(node.func) == name for _, node in walk(engine))


def find_key(node):
    if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in ("get", "pop", "setdefault") and node.args:
        return node.args[0]
    return node.slice if isinstance(node, ast.Subscript) else None


def test_saved_state_is_typed():
    keys = {
        (name, key.value)
        for name, node in walk(("core/", "fixed/", "elastic/", "auto/", "ddp/", "explicit.py"), FORMATS)
        if isinstance(key := find_key(node), ast.Constant)
        and isinstance(key.value, str)
        and re.fullmatch("[a-z_ ]+", key.value)
    }
    assert keys and not [(name, key) for name, key in keys if key not in KEYS_OF_TORCH]


def test_no_branch_reads_the_text_of_an_error():
    """This rule holds for the whole package, except the one file that explains the failures of PyTorch and Triton.

    Their errors have no classes of their own. There the text only chooses which check of the machine runs.
    """
    tests = [
        (file.name, ast.unparse(node.test))
        for file in PACKAGE.parent.rglob("*.py")
        if file.name != "_torch_gpus.py"
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, (ast.If, ast.IfExp, ast.While))
    ]
    assert tests and not [found for found in tests if re.search(r"(str|repr)\(\w*error\)|error\.args", found[1])]
