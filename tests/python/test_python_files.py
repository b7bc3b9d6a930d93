"""Which files of the worker's Python an isolated job gets."""

import subprocess
import sys
import venv
from pathlib import Path

SCRIPT = Path(__file__).parents[2] / "actors/executor/sandbox/python_files.py"
HOOK = """import importlib.util, sys
class Finder:
    def find_spec(name, path=None, target=None):
        return importlib.util.spec_from_file_location(name, {!r}) if name == "lab" else None
sys.meta_path.append(Finder)
"""


def test_a_job_gets_the_python_and_not_its_neighbours(tmp_path):
    venv.create(tmp_path / "thesis", symlinks=True)
    packages = f"thesis/lib/python3.{sys.version_info[1]}/site-packages"
    needed = {
        f"{packages}/a-1.dist-info/RECORD": "../../../share/a/data,sha256=0,1\n",
        f"{packages}/lab-1.dist-info/direct_url.json": '{"dir_info": {"editable": true}}',
        f"{packages}/hook.py": HOOK.format(f"{tmp_path}/hooked/lab/__init__.py"),
        f"{packages}/__editable___one_finder.py": f"MAPPING = {{'one': '{tmp_path}/hooked/one'}}",
        f"{packages}/more.pth": f"import hook, __editable___one_finder\n{tmp_path}/code\n{tmp_path}/home\n",
        **dict.fromkeys(
            [
                "thesis/share/a/data",
                "hooked/lab/__init__.py",
                "hooked/lab/data",
                "hooked/one.py",
                "code/tool.py",
                "code/package/__init__.py",
                "code/namespace/module.py",
            ],
            "",
        ),
    }
    private = [
        "thesis/.env",
        "thesis/notes.py",
        "thesis/lib/own.py",
        "thesis/share/own",
        "hooked/.env",
        "code/.env",
        "code/data/set",
        "code/other/setup.py",
        "home/script.py",
    ]
    for name, text in {**needed, **dict.fromkeys(private, "")}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    output = subprocess.check_output(
        [tmp_path / "thesis/bin/python3", "-E", "-"],
        input=SCRIPT.read_text(),
        text=True,
        cwd="/",
        env={"HOME": str(tmp_path / "home")},
    )
    shown = [line[len("read ") :] for line in output.splitlines() if line.startswith("read ")]
    names = [*needed, "thesis/pyvenv.cfg", "thesis/bin/python3"]
    assert [name for name in names + private if any((tmp_path / name).is_relative_to(path) for path in shown)] == names
    assert f"list {tmp_path}/code\n" in output
