"""Installs the archive's Nexus into a new virtual environment, which also sees the packages of this Python."""

import os
import shutil
import site
import subprocess
import sys
import sysconfig
import venv
from importlib.metadata import distributions
from pathlib import Path

#: The archive brings these, for a machine that lacks them.
LIBRARIES = (
    "transformers accelerate peft bitsandbytes datasets trl diffusers timm lightning sentence-transformers".split()
)


def install(top, folder, is_needed):
    """Returns the variables of a shell in that environment. pip writes into install.log beside the folder."""
    for path in top.glob("*.tar.xz"):
        shutil.unpack_archive(path, folder)
    home = folder / "env"
    venv.create(home, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": home}))
    own = [path for path in sys.path if path in (*site.getsitepackages(), site.getusersitepackages())]
    (packages / "machine.pth").write_text("".join(f"import site; site.addsitedir({path!a})\n" for path in own))
    variables = {
        **os.environ,
        "PATH": f"{home / 'bin'}:{os.environ['PATH']}",
        "PIP_NO_INDEX": "1",
        "PIP_FIND_LINKS": (folder / "wheels").as_uri(),  # pip splits a path at its spaces
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    }
    pip = [home / "bin/python3", next(folder.glob("wheels/pip-*")) / "pip", "install", "--no-compile"]
    present = {(one.metadata["Name"] or "").lower().replace("_", "-") for one in distributions()}
    with (folder.parent / "install.log").open("w") as log:

        def add(*arguments):
            return subprocess.run([*pip, *arguments], env=variables, stdout=log, stderr=log).returncode == 0

        if not (add("--ignore-installed", "--no-deps", "pip", *folder.glob("*.whl")) and add("psutil")):
            sys.exit(f"tests/gpu/run: cannot install Nexus; see {log.name}")
        missing = [name for name in LIBRARIES if name not in present and is_needed(name.replace("-", "_"))]
        if missing and not add(*missing):
            for name in missing:  # One needs what neither the machine nor the archive has. Its checks are skipped.
                add(name)
    return variables
