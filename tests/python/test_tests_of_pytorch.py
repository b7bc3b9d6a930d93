"""PyTorch's own tests of torch.distributed, which its wheel contains. What passes on gloo must pass on the backend nexus.

PyTorch starts new processes for each test. Here four ranks import it once, and make a new default group for each test.
"""

import json
import os
import sys
import traceback
import unittest
from collections import Counter
from datetime import timedelta
from pathlib import Path
from unittest import mock

import pytest
import torch
import torch.distributed as dist

import nexus.torch

pytestmark = pytest.mark.nightly

WORLD = 4
#: The tests that pass only on gloo, and why.
DIFFERENCES = {"test_get_backend": "It expects the name gloo."}


def import_tests():
    """The tests choose what they check by the name of the backend. So they take both backends for gloo."""
    os.environ["BACKEND"] = "gloo"
    from torch.testing._internal import common_distributed

    common_distributed.skip_if_small_worldsize = lambda test: test  # it asks for eight ranks, and most need three
    from torch.testing._internal.distributed import distributed_test as module

    for backends in (module.PROFILING_SUPPORTED_BACKENDS, module.SEND_RECV_PROFILING_SUPPORTED_BACKENDS):
        backends.append("nexus")
    return module, type("Tests", (module.TestDistBackend, module.DistributedTest._DistTestBase), {})


def run_test(module, test, backend, folder):
    """Returns "passed", "skipped" or a traceback."""

    def with_backend(usual):
        return lambda *arguments, **options: usual(*arguments, **{**options, "backend": backend})

    for name in ("barrier", "test_dir"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    os.environ["TEMP_DIR"], test.file_name = str(folder), str(folder / "again")
    module.INIT_METHOD, module.Barrier.barrier_id = test.init_method, 0
    torch.manual_seed(0)
    dist.init_process_group(
        backend, "nexus://" if backend == "nexus" else f"file://{folder}/store", timedelta(seconds=60), WORLD, test.rank
    )
    try:
        test._barrier(timeout=60)
        with (
            mock.patch.dict(os.environ),
            mock.patch.multiple(
                dist, new_group=with_backend(dist.new_group), init_process_group=with_backend(dist.init_process_group)
            ),
        ):
            getattr(test, test._testMethodName)()
        test._barrier(wait_for=WORLD)
        return "passed"
    except (unittest.SkipTest, SystemExit):  # some skip themselves with an exit code
        return "skipped"
    except Exception:
        return traceback.format_exc()
    finally:
        dist.set_debug_level(dist.DebugLevel.OFF)
        if dist.is_initialized():
            dist.destroy_process_group()


def run_tests(folder, names):
    """Writes a line for each outcome."""
    module, tests = import_tests()
    everyone, hook = nexus.Communicator(name="tests", timeout=600), sys.excepthook
    with Path(folder, f"outcomes-{everyone.rank}").open("w", buffering=1) as outcomes:
        for name in names or sorted(unittest.defaultTestLoader.getTestCaseNames(tests), key=DIFFERENCES.__contains__):
            for backend in ("gloo", "nexus"):
                test, outcome = tests(name), "skipped"
                test.rank = everyone.rank
                if not getattr(getattr(tests, name), "__unittest_skip__", False):
                    outcome = run_test(module, test, backend, Path(folder, backend, name))
                sys.excepthook = hook  # each init_process_group wraps it
                print(json.dumps([name, backend, outcome]), file=outcomes)
                if not everyone.all_reduce(torch.tensor([outcome == "passed"]), "min"):
                    break


@pytest.mark.skipif(torch.__version__ < "2.16", reason="the list of differences is for PyTorch 2.16")
def test_what_passes_on_gloo_passes_on_nexus(cluster, tmp_path):
    """PYTORCH_TESTS may name some of the tests."""
    names = os.environ.get("PYTORCH_TESTS", "").split()
    job = cluster.submit(
        run_tests,
        str(tmp_path),
        names,
        ranks=WORLD,
        launch="torchrun",
        resources={"cpu": 1.5},
        labels={"backend": "nexus"},
    )
    phase, outcomes = cluster.wait(job, 3000), {"gloo": {}, "nexus": {}}
    for path in tmp_path.glob("outcomes-*"):
        for name, backend, outcome in map(json.loads, path.read_text().splitlines()):
            if outcomes[backend].get(name, "passed") == "passed":
                outcomes[backend][name] = outcome
    for backend, found in outcomes.items():
        print(backend, Counter(outcome if outcome in ("passed", "skipped") else "failed" for outcome in found.values()))
    failed = {name: outcome for name, outcome in outcomes["nexus"].items() if outcome != "passed"}
    assert not (new := [f"{name}: {text}" for name, text in failed.items() if name not in DIFFERENCES]), "\n".join(new)
    assert phase == "succeeded", cluster.logs(job, 0)
    assert names or (failed.keys() == DIFFERENCES.keys() and len(outcomes["nexus"]) > 100)
