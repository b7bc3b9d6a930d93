"""tests/run: which tests a change needs, and how a stopped nightly run continues."""

import os
import runpy
import shutil
import signal
import subprocess
from fnmatch import fnmatchcase
from pathlib import Path
from types import SimpleNamespace

import pytest
from conftest import BUILD, until

ROOT = Path(__file__).parents[2]
needed = SimpleNamespace(**runpy.run_path(str(ROOT / "tests/runner/needed_tests.py")))
TABLE = needed.read_table()

#: A project whose tests note that they ran. They run in this order.
FILES = {
    ".gitignore": "build\n",
    "cmake/packages": "#!/bin/sh\n",
    "cmake/toolchain": f"#!/bin/sh\necho '{Path(shutil.which('cmake')).parent}'\n",
    "tests/conda": "#!/bin/sh\nexit 69\n",
    "tests/tiers.cmake": "set (nightly_parts first second)\n",
    "tests/changed.txt": "a/*\n    early\nb/*\n    fails\nc/*\n    waits\n",
    "a/file": "text",
    "b/file": "text",
    "note": """#!/bin/sh
echo "$1 $NIGHTLY_DAY" >>../../ran
while [ "$1" = waits ] && [ -e ../../hold ]; do sleep 0.05; done
[ "$1" != fails ] || { echo "FAILED: on purpose"; exit 1; }
[ "$1" != lint ] || exit 77
""",
    "CMakeLists.txt": """cmake_minimum_required (VERSION 4.4)
project (small NONE)
enable_testing ()
add_subdirectory (tests)
""",
    "tests/CMakeLists.txt": """add_custom_target (test_support)
foreach (name early fails waits lint)
    add_test (${name} ${CMAKE_SOURCE_DIR}/note ${name})
endforeach ()
set_tests_properties (early PROPERTIES LABELS nightly-first)
set_tests_properties (fails PROPERTIES LABELS nightly-second)
set_tests_properties (waits PROPERTIES LABELS nightly-second DEPENDS fails)
set_tests_properties (lint PROPERTIES LABELS quick SKIP_RETURN_CODE 77)
""",
}
NIGHT = ("nightly-first", "nightly-second")


@pytest.fixture(scope="module")
def suite():
    return needed.Suite(BUILD)


@pytest.fixture(scope="module")
def tracked():
    if not (ROOT / ".git").exists():
        pytest.skip("this is no git checkout")
    files = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
    return [file for file in files if (ROOT / file).is_file()]


def test_each_file_has_a_row_and_each_pattern_a_file(tracked):
    assert not [file for file in tracked if not needed.find_row(TABLE, file)]
    patterns = [pattern for row in TABLE for pattern in row.files]
    assert not [pattern for pattern in patterns if not any(fnmatchcase(file, pattern) for file in tracked)]


def test_each_entry_names_a_test(suite, tracked):
    assert not [entry for row in TABLE for entry in row.entries if entry != "itself" and not suite.find(entry)]
    tests = [file for file in tracked if (row := needed.find_row(TABLE, file)) and "itself" in row.entries]
    assert tests and not [file for file in tests if not suite.find_own(file)]


@pytest.mark.parametrize(
    ("file", "tests"),
    [
        ("tests/unit/raft_test.c", {"unit.raft_test"}),
        ("tests/python/test_elastic.py", {"torch2.test_elastic", "nightly.torch2.test_elastic"}),
        ("tests/topologies/nightly/hub_test.sh", {"nightly.hub_test"}),
    ],
)
def test_a_changed_test_runs_itself(suite, file, tests):
    assert needed.choose_tests(TABLE, suite, [file]) == {*tests, "quick.lint", "python.test_runner"}


class Project:
    """A small git repository with the real tests/run."""

    def __init__(self, root):
        self.root = root
        for name, text in FILES.items():
            self.write(name, text)
        shutil.copytree(ROOT / "tests/runner", root / "tests/runner")
        for name in ("tests/run", "CMakePresets.json"):
            shutil.copy(ROOT / name, root / name)
        self.git("init", "--initial-branch", "main")
        self.commit()

    def write(self, name, text=""):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def git(self, *arguments):
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org", *arguments]
        subprocess.run(command, cwd=self.root, env={"PATH": os.environ["PATH"]}, check=True, capture_output=True)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message", "Change")

    def start(self, *arguments, **variables):
        self.write("build/ran")
        return subprocess.Popen(
            [self.root / "tests/run", *arguments],
            env={"PATH": os.environ["PATH"], **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def read_days(self):
        """Returns the NIGHTLY_DAY of each test that the latest run has started."""
        return dict(line.split() for line in (self.root / "build/ran").read_text().splitlines())

    def run(self, *arguments, **variables):
        with self.start(*arguments, **variables) as process:
            printed = process.communicate(timeout=120)[0]
        return SimpleNamespace(status=process.returncode, printed=printed, tests=set(self.read_days()))

    def stop_a_night(self, signal_number=signal.SIGKILL):
        """Stops a run in its last test. No date gives its day."""
        log = self.root / "build/results" / "+".join(NIGHT) / "nightly-second.log"
        self.write("build/hold")
        with self.start(*NIGHT, NIGHTLY_DAY="7") as process:
            try:
                until(lambda: "waits" in self.read_days() and log.exists() and "on purpose" in log.read_text())
            finally:
                os.killpg(process.pid, signal_number)
                process.wait()
                (self.root / "build/hold").unlink()


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_committed_removed_and_untracked_files_count_as_changed(project):
    project.git("checkout", "-b", "work", "--track", "main")
    project.write("a/file", "other text")
    project.commit()
    assert project.run("changed").tests == {"early"}
    (project.root / "b/file").unlink()
    project.write("c/new file")
    assert project.run("changed").tests == {"early", "fails", "waits"}
    assert project.run("changed", "--since", "HEAD").tests == {"fails", "waits"}
    assert project.run("changed", "--since", "nothing").status == 64


def test_a_file_without_a_row_gets_the_quick_tier(project):
    project.write("d/file")
    done = project.run("changed")
    assert done.tests == {"lint"} and "no row for d/file" in done.printed


def test_only_in_ci_a_skipped_lint_is_a_failure(project):
    done = project.run()
    assert done.status == 0 and "0 passed, 0 failed, 1 skipped" in done.printed
    done = project.run(CI="true")
    assert done.status == 1 and "0 passed, 1 failed, 0 skipped" in done.printed


@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGTERM])
def test_a_stopped_night_continues_once_and_keeps_its_results(project, signal_number):
    project.stop_a_night(signal_number)
    assert project.run(*NIGHT, "--", "-E", "waits").tests == {"early", "fails"}
    done = project.run(*NIGHT)
    assert project.read_days() == {"waits": "7"}
    assert done.status == 1
    assert "fails: FAILED: on purpose\nFAILED: nightly-second: fails\n2 passed, 1 failed" in done.printed
    assert project.run(*NIGHT).tests == {"early", "fails", "waits"}


@pytest.mark.parametrize("cause", ["commit", "change", "earlier change", "day", "CI"])
def test_a_stopped_night_begins_again(project, cause):
    if cause == "earlier change":
        project.write("a/file")
    project.stop_a_night()
    project.git("checkout", ".")
    if cause == "commit":
        project.commit()
    if cause == "change":
        project.write("a/new")
    variables = {"day": {"NIGHTLY_DAY": "1"}, "CI": {"CI": "true"}}.get(cause, {})
    assert project.run(*NIGHT, **variables).tests == {"early", "fails", "waits"}
