"""Makes small wheels for tests without a network.

    wheels.py FOLDER NAME VERSION [REQUIREMENT...]

The module NAME has the attribute VERSION. The command NAME prints it, and the prefix of its Python.
This file is also the build backend of a project with the package src/project.
"""

import os
import sys
import zipfile


def write_wheel(folder, name, version, files, requires=(), python="3"):
    info = f"{name}-{version}.dist-info"
    lines = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}", f"Requires-Python: >={python}"]
    files[f"{info}/METADATA"] = "\n".join(lines + [f"Requires-Dist: {x}" for x in requires]) + "\n"
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files[f"{info}/entry_points.txt"] = f"[console_scripts]\n{name} = {name}:main\n"
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    wheel = f"{name}-{version}-py3-none-any.whl"
    os.makedirs(folder, exist_ok=True)
    with zipfile.ZipFile(os.path.join(folder, wheel), "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)
    return wheel


def build_editable(wheel_directory, config_settings=None, metadata_directory=None):
    return write_wheel(wheel_directory, "project", "1", {"project.pth": os.path.abspath("src") + "\n"})


if __name__ == "__main__":
    folder, name, version, *requires = sys.argv[1:]
    code = f"import sys\nVERSION = {version!r}\ndef main(): print({name!r}, VERSION, sys.prefix)\n"
    write_wheel(folder, name, version, {f"{name}.py": code}, requires)
