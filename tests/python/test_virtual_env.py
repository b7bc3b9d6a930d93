"""The script that builds the environment of a job, without a cluster. Packages, index and proxy are local doubles."""

import functools
import hashlib
import http.server
import importlib.util
import json
import os
import platform
import select
import socket
import ssl
import subprocess
import sys
import tarfile
import threading
import zipfile
from pathlib import Path

import pytest
from conftest import BUILD

ROOT = Path(__file__).parents[2]
SCRIPT = BUILD / "virtual_env.py"  # with its libraries, as a worker runs it
sys.path.append(str(ROOT / "tests/topologies"))
sys.path.append(str(ROOT / "actors/executor/setup/virtual_env"))
import progress
import torch_build
from fetching import choose_wheel
from wheels import write_wheel


@pytest.fixture(scope="module")
def uv():
    found = subprocess.run([ROOT / "tests/conda", "uv"], capture_output=True, text=True)
    if found.returncode:
        pytest.skip("the machine has no uv")
    return found.stdout.strip() + "/bin"


def build(folder, python, requirements, wishes="", venv="venv", file="requirements.txt", **variables):
    (folder / file).write_text(requirements)
    return subprocess.run(
        [python, "-IBu", SCRIPT, "build", file, wishes, folder / venv, folder / "downloads"],
        cwd=folder,
        env={
            "HOME": str(folder),
            "PATH": "/usr/bin:/bin",
            "PIP_CONFIG_FILE": "/dev/null",
            "UV_NO_CONFIG": "1",
            "UV_HTTP_RETRIES": "0",
            **variables,
        },
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def make_python(folder):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    return folder / "bin/python", next(folder.glob("lib/python*/site-packages"))


def add_pip(packages):
    pip = Path((importlib.util.find_spec("pip") or pytest.skip("the machine has no pip")).origin).parent
    for path in (pip, *pip.parent.glob("pip-*-info")):
        (packages / path.name).symlink_to(path)


# ---- another PyTorch ----


def write_family(folder, version):
    """Writes wheels that depend on each other as those of PyTorch do. Returns their paths."""

    def module(name):
        return {f"{name}/__init__.py": f"VERSION = {version}"}

    names = [
        write_wheel(folder, "torch", version, module("torch"), ["nvidia_blas"]),
        write_wheel(folder, "nvidia_blas", 1, {"nvidia/blas/libblas.so": ""}),
        write_wheel(folder, "trainer", version, {**module("trainer"), "trainer/own.so": "libm.so"}, ["torch"]),
    ]
    names += [
        write_wheel(folder, name, version, {**module(name), f"{name}/_C.so": "libc10.so"}, ["torch"])
        for name in ("vision", "audio")
    ]
    return [folder / name for name in names]


@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_another_pytorch_hides_what_is_bound_to_the_workers(tmp_path, installer, request):
    python, packages = make_python(tmp_path / "python")
    for wheel in write_family(tmp_path / "own", 1):
        zipfile.ZipFile(wheel).extractall(packages)
    write_family(tmp_path / "wheels", 2)
    if installer == "uv":
        variables = {"PATH": request.getfixturevalue("uv")}
    else:
        variables = {"NEXUS_INSTALLER": "pip"}
        add_pip(packages)

    def find_versions(name, requirements):
        folder = tmp_path / name
        folder.mkdir()
        built = build(folder, python, f"--no-index\n-f {tmp_path}/wheels\n{requirements}", **variables)
        assert built.returncode == 0, built.stdout
        code = (
            "import importlib.util as u; print(*[u.find_spec(name) and __import__(name).VERSION "
            "for name in ('torch', 'vision', 'audio', 'trainer')])"
        )
        versions = subprocess.check_output([folder / "venv/bin/python", "-Ic", code], text=True).strip()
        return versions, len(list(folder.glob("venv/lib/*/site-packages/nvidia/blas/libblas.so"))), built.stdout

    *found, said = find_versions("other", "torch==2\nvision\n")
    assert found == ["2 2 None 1", 1]
    assert "does not see these packages of the worker: audio, nvidia_blas, vision]" in said
    assert find_versions("same", "torch\nvision\n")[:2] == ("1 1 1 1", 0)


# ---- a firewall that signs TLS anew ----


def serve(handler, context=None):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    return server


@pytest.fixture(scope="module")
def index(tmp_path_factory):
    """Yields the URL of an index with the package tool, and the file of its private authority."""
    folder = tmp_path_factory.mktemp("index")
    write_wheel(folder / "tool", "tool", 1, {"tool.py": ""})
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for options in (
        "-subj /CN=firewall -keyout ca.key -out ca.pem",
        "-subj /CN=index -keyout own.key -out own.pem -CA ca.pem -CAkey ca.key "
        "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run(f"{new} {options}".split(), cwd=folder, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "own.pem", folder / "own.key")
    with serve(functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder), context) as server:
        yield f"https://127.0.0.1:{server.server_port}", str(folder / "ca.pem")
        server.shutdown()


def install_tool(folder, uv, url, **variables):
    python, _ = make_python(folder / "python")
    return build(folder, python, "tool\n", PATH=uv, PIP_INDEX_URL=url, **variables)


def test_uv_refuses_an_unknown_authority(tmp_path, uv, index):
    built = install_tool(tmp_path, uv, index[0])
    assert built.returncode == 1 and "certificate" in built.stdout


@pytest.mark.parametrize("variable", ["PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"])
def test_uv_trusts_what_pip_trusts(tmp_path, uv, index, variable):
    built = install_tool(tmp_path, uv, index[0], **{variable: index[1]})
    assert built.returncode == 0, built.stdout


def test_uv_follows_cert_and_proxy_of_pip_conf(tmp_path, uv, index):
    url, authority = index
    tunnels = []

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_CONNECT(self):
            tunnels.append(f"https://{self.path}")
            with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2]))) as target:
                self.send_response(200)
                self.end_headers()
                other = {self.connection: target, target: self.connection}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    with serve(Proxy) as proxy:
        conf = tmp_path / "pip.conf"
        conf.write_text(f"[global]\ncert = {authority}\nproxy = http://127.0.0.1:{proxy.server_port}\n")
        built = install_tool(tmp_path, uv, url, PIP_CONFIG_FILE=str(conf))
        proxy.shutdown()
    assert built.returncode == 0, built.stdout
    assert set(tunnels) == {url}


# ---- indexes, and a worker without uv ----


@pytest.fixture
def mirror(tmp_path):
    """Serves the folder tmp_path/mirror as indexes. As a proxy, it answers for every host from that folder, too."""
    asked = []
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    subprocess.run(
        "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=any -keyout key -out pem".split(),
        cwd=tmp_path,
        check=True,
        capture_output=True,
    )
    context.load_cert_chain(tmp_path / "pem", tmp_path / "key")

    class Handler(http.server.SimpleHTTPRequestHandler):
        def __init__(self, *arguments):
            super().__init__(*arguments, directory=tmp_path / "mirror")

        def log_request(self, code="-", size="-"):
            asked.append((self.command, self.path, code, self.headers["Authorization"]))

        def do_CONNECT(self):
            self.send_response(200)
            self.end_headers()
            with context.wrap_socket(self.connection, server_side=True) as inner:
                Handler(inner, self.client_address, self.server)

    with serve(Handler) as server:
        server.url, server.folder, server.asked = f"http://127.0.0.1:{server.server_port}", tmp_path / "mirror", asked
        server.variables = {"PIP_INDEX_URL": server.url + "/usual", "HTTPS_PROXY": server.url, "UV_INSECURE_HOST": "*"}
        yield server
        server.shutdown()


def offer(index, name, version, python="3"):
    write_wheel(index / name, name, version, {f"{name}.py": f"print({str(version)!r})"}, python=python)


def offer_uv(index, program):
    """Its program starts the real one."""
    name = write_wheel(index / "uv", "uv", "0.12.1", {"uv-0.12.1.data/scripts/uv": f"#!/bin/sh\n{program}\n"})
    (index / "uv" / name).rename(index / "uv" / name.replace("any", f"musllinux_1_1_{platform.machine()}"))


def find_version(folder, name):
    return subprocess.check_output([folder / "venv/bin/python", "-Im", name], text=True).strip()


def test_uv_is_fetched_once_and_a_new_line_downloads_only_what_is_new(tmp_path, uv, mirror):
    python, packages = make_python(tmp_path / "python")
    (packages / "as_debian.pth").write_text('import sys; sys.modules["ensurepip"] = None')  # no python3-venv
    offer_uv(mirror.folder / "usual", f'exec {uv}/uv "$@"')
    for name in ("large", "small"):
        offer(mirror.folder / "usual", name, 1)
    variables = {**mirror.variables, "PIP_INDEX_URL": mirror.url.replace("//", "//me:p%40ss@") + "/usual"}
    first = build(tmp_path, python, "large\n", venv="first", **variables)
    assert first.returncode == 0 and "using uv" in first.stdout, first.stdout
    assert {login for _, path, _, login in mirror.asked if "/uv/" in path} == {"Basic bWU6cEBzcw=="}
    mirror.asked.clear()
    second = build(tmp_path, python, "large\nsmall\n", **variables)
    assert second.returncode == 0, second.stdout
    assert {
        path.split("/")[2]
        for verb, path, code, _ in mirror.asked
        if (verb, code) == ("GET", 200) and path.endswith(".whl")
    } == {"small"}
    assert find_version(tmp_path, "large") == "1"


@pytest.mark.parametrize(
    ("program", "said"),
    [(None, "cannot fetch uv from 127.0.0.1: HTTP Error 404"), ('[ "$1" = --version ]', "using uv")],
)
def test_pip_installs_if_the_fetched_uv_does_not(tmp_path, mirror, program, said):
    python, packages = make_python(tmp_path / "python")
    add_pip(packages)
    offer(mirror.folder / "usual", "tool", 1)
    if program:
        offer_uv(mirror.folder / "usual", program)
    built = build(tmp_path, python, "tool\n", **mirror.variables)
    assert built.returncode == 0 and said in built.stdout and "using pip" in built.stdout, built.stdout
    assert find_version(tmp_path, "tool") == "1"


def test_a_typo_ends_at_once_and_the_environment_has_pip(tmp_path, uv, mirror):
    pytest.importorskip("ensurepip")
    python, _ = make_python(tmp_path / "python")
    offer_uv(mirror.folder / "usual", f'exec {uv}/uv "$@"')
    built = build(tmp_path, python, "tpyo\n", **mirror.variables)
    assert built.returncode == 1 and "tpyo was not found" in built.stdout and "using pip" not in built.stdout, (
        built.stdout
    )
    assert next(tmp_path.glob("venv/lib/*/site-packages/pip-*/INSTALLER")).read_text().strip() == "uv"
    assert str(tmp_path / "venv") in subprocess.check_output([tmp_path / "venv/bin/pip", "--version"], text=True)


def test_the_newest_tested_uv_for_this_machine_is_chosen():
    def page(*names):
        return "".join(
            f'<a href="../f/uv-{name}.whl#sha256=1" {rest}>x</a>' for name, _, rest in (x.partition(" ") for x in names)
        )

    names = [
        "0.9.30-py3-none-musllinux_1_1_x86_64",
        "0.12.3-py3-none-manylinux_2_17_x86_64.manylinux2014_x86_64",
        "0.12.3-py3-none-musllinux_1_1_x86_64",
        "0.12.4-py3-none-musllinux_1_1_x86_64 data-yanked=''",
        "0.12.5-py3-none-macosx_10_12_x86_64",
        "0.13.0-py3-none-musllinux_1_1_x86_64",
        "0.14.0-py3-none-manylinux_2_17_aarch64.manylinux2014_aarch64.musllinux_1_1_aarch64",
    ]
    assert choose_wheel(page(*names), "x86_64") == f"../f/uv-{names[2]}.whl#sha256=1"
    assert choose_wheel(page(*names), "aarch64") == f"../f/uv-{names[-1]}.whl#sha256=1"
    assert choose_wheel(page(*names), "riscv64") is None


@pytest.mark.parametrize("variable", ["PIP_INDEX_URL", "UV_DEFAULT_INDEX"])
def test_the_index_in_the_file_overrules_the_workers_mirror(tmp_path, uv, mirror, variable):
    python, _ = make_python(tmp_path / "python")
    offer(mirror.folder / "usual", "tool", 2)
    offer(mirror.folder / "own", "tool", "2+cu126")
    (tmp_path / "more.txt").write_bytes(f"# -i nowhere\r\n--index-url={mirror.url}/own\r\n".encode("utf-8-sig"))
    built = build(tmp_path, python, "-r more.txt\ntool\n", PATH=uv, **{variable: mirror.url + "/usual"})
    assert built.returncode == 0, built.stdout
    assert find_version(tmp_path, "tool") == "2+cu126"


def test_a_list_in_another_encoding_is_refused(tmp_path, uv):
    python, _ = make_python(tmp_path / "python")
    (tmp_path / "more.txt").write_text("tool\n", encoding="utf-16")
    built = build(tmp_path, python, "-r more.txt\n", PATH=uv)
    assert built.returncode == 1
    assert "more.txt: this is not UTF-8 text" in built.stdout


@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_a_leftover_folder_is_no_package(tmp_path, uv, mirror, installer):
    python, packages = make_python(tmp_path / "python")
    add_pip(packages)
    (packages / "gone-1.dist-info").mkdir()
    offer(mirror.folder / "usual", "tool", 1)
    built = build(tmp_path, python, "tool\n", PATH=uv, NEXUS_INSTALLER=installer, **mirror.variables)
    assert built.returncode == 0, built.stdout


# ---- the versions that a script names ----


def make_script(toml):
    return "".join(f"# {line}\n" for line in ["/// script", *toml.splitlines(), "///"])


@pytest.fixture
def declared(tmp_path, uv, mirror):
    """Builds job/train.py on a worker with tool 2 and torch 1+cpu. Returns the versions of both."""
    python, packages = make_python(tmp_path / "python")
    add_pip(packages)
    for name, version in ("tool", 2), ("torch", "1+cpu"):
        offer(tmp_path / "installed", name, version)
        zipfile.ZipFile(next(tmp_path.glob(f"installed/{name}/*"))).extractall(packages)
    for version in (1, 2, 3):
        offer(mirror.folder / "usual", "tool", version)
        offer(mirror.folder / "usual", "torch", version)
    write_wheel(mirror.folder / "usual/user", "user", 1, {}, ["tool>=2"])
    links = [
        f'<a href="{wheel.name}" data-upload-time="202{wheel.name.split("-")[1]}-01-01T00:00:00Z">{wheel.name}</a>'
        for wheel in mirror.folder.glob("usual/to*/*.whl")
    ]
    for name in ("tool", "torch"):
        (mirror.folder / "usual" / name / "index.html").write_text("".join(x for x in links if name in x))
    offer(mirror.folder / "own", "tool", "1.5")
    offer(mirror.folder / "whl/cu126", "torch", "1+cu126")
    offer(tmp_path / "job/wheels", "tool", "1.7")

    def run(toml, file="job/train.py", **variables):
        toml = toml.replace("URL", mirror.url)
        text = make_script(toml) if file.endswith(".py") else toml
        variables = {"PATH": f"{uv}:/usr/bin", "UV_NO_CONFIG": "0", **mirror.variables, **variables}
        built = build(tmp_path, python, text, file=file, **variables)
        if built.returncode:
            return built.returncode, built.stdout
        return find_version(tmp_path, "tool"), find_version(tmp_path, "torch")

    return run


BOTH = 'dependencies = ["tool", "torch"]\n[tool.uv]\n'


@pytest.mark.parametrize(
    ("toml", "tool", "torch"),
    [
        ('dependencies = ["tool==3", "torch"]', "3", "1+cpu"),
        (BOTH + 'constraint-dependencies = ["tool<2"]', "1", "1+cpu"),
        ('dependencies = ["user"]\ntool.uv.override-dependencies = ["tool==1"]', "1", "1+cpu"),
        (BOTH + 'resolution = "lowest"', "1", "1+cpu"),
        (BOTH + 'exclude-newer = "2021-06-01T00:00:00Z"', "1", "1+cpu"),
        (BOTH + 'exclude-newer = "2022-06-01T00:00:00Z"', "2", "2"),
        (BOTH + 'extra-index-url = ["URL/own"]', "1.5", "1+cpu"),
        (BOTH + 'index-url = "URL/own"', "1.5", "1+cpu"),
        (BOTH + '[[tool.uv.index]]\nurl = "URL/own"', "1.5", "1+cpu"),
        (BOTH + 'index = [{ url = "URL/own" }]\nindex-strategy = "unsafe-best-match"', "3", "1+cpu"),
        (BOTH + 'index = [{ url = "URL/whl/cu126" }]', "3", "1+cu126"),
        (BOTH + 'index = [{ name = "a", url = "URL/own", explicit = true }]\nsources.tool.index = "a"', "1.5", "1+cpu"),
        (BOTH + 'no-index = true\nfind-links = ["wheels/tool"]', "1.7", "1+cpu"),
        (BOTH + 'sources.tool.path = "wheels/tool/tool-1.7-py3-none-any.whl"', "1.7", "1+cpu"),
    ],
)
def test_the_block_decides_and_the_workers_pytorch_stays_if_it_may(declared, toml, tool, torch):
    assert declared(toml) == (tool, torch)


def test_pip_does_not_stand_in_for_the_settings_of_uv(declared):
    status, said = declared(BOTH + 'extra-index-url = ["URL/own"]', PATH="/nowhere")
    assert status == 69 and "[tool.uv] needs uv" in said


@pytest.mark.parametrize(
    ("file", "needs", "installer", "tool"),
    [
        ("train.py", "tool", "uv", "1"),
        ("train.py", "tool", "pip", "1"),
        ("train.py", "tool>2", "uv", "3"),
        ("pyproject.toml", "tool", "uv", "1"),
    ],
)
def test_a_lock_file_decides_the_versions(tmp_path, uv, mirror, declared, file, needs, installer, tool):
    def describe(*names):
        line = f"dependencies = {list(names)}"
        return line if is_script else f'[project]\nname = "a"\nversion = "1"\n{line}'

    is_script = file == "train.py"
    old = describe("tool<2", "torch<2")
    (tmp_path / "job" / file).write_text(make_script(old) if is_script else old)
    words = [f"{uv}/uv", "lock", "--no-config", "-np", sys.executable, f"--default-index={mirror.url}/usual"]
    subprocess.run([*words, *["--script", file] * is_script], cwd=tmp_path / "job", env={}, check=True)
    assert declared(describe(needs, "torch"), f"job/{file}", NEXUS_INSTALLER=installer) == (tool, "1+cpu")


def test_a_lock_file_decides_the_commit(tmp_path, uv, declared):
    def commit(version):
        offer(tmp_path / "git/wheels", "tool", version)
        for words in ("init", "add .", "-c user.name=a -c user.email=a@b commit -m a"):
            subprocess.run(["git", *words.split()], cwd=tmp_path / "git", env={}, check=True)

    (tmp_path / "git").mkdir()
    (tmp_path / "git/pyproject.toml").write_text(
        'build-system = {requires = [], build-backend = "a", backend-path = ["."]}'
    )
    (tmp_path / "git/a.py").write_text(
        "import glob, os, shutil\n"
        "def build_wheel(to, *_): return os.path.basename(shutil.copy(max(glob.glob('wheels/*/*')), to))"
    )
    commit(5)
    toml = f'dependencies = ["tool"]\ntool.uv.sources.tool.git = "file://{tmp_path}/git"'
    (tmp_path / "job/train.py").write_text(make_script(toml))
    words = [f"{uv}/uv", "lock", "--no-config", "--no-index", "-np", sys.executable, "--script", "job/train.py"]
    subprocess.run(words, cwd=tmp_path, env={"PATH": "/usr/bin"}, check=True)
    commit(6)
    assert declared(toml) == ("5", "1+cpu")


# ---- the build of PyTorch ----


@pytest.mark.parametrize(
    ("driver", "card", "machine", "choices"),
    [
        (580, (9, 0), "x86_64", []),
        (570, (9, 0), "x86_64", ["auto", "torch<2.11"]),
        (580, (7, 0), "x86_64", ["cu126", "torch<2.11"]),
        (535, (6, 1), "x86_64", ["cu126", "torch<2.8"]),
        (470, (7, 0), "x86_64", ["auto"]),
        (580, None, "aarch64", ["auto"]),
    ],
)
def test_the_choices_follow_driver_and_card(driver, card, machine, choices):
    assert torch_build.choose_for_cuda(driver, card, machine) == choices


@pytest.mark.skipif(
    platform.machine() != "x86_64" or bool(torch_build.describe_driver()), reason="it pretends other GPUs"
)
@pytest.mark.parametrize(
    ("gpus", "driver", "builds", "lines", "variables", "version"),
    [
        ("", "", "cpu cu126", "torch", {}, "2.16+cpu"),
        ("", "", "", "torch", {}, "2.14"),
        ("", "", "cpu", "torch", {"UV_TORCH_BACKEND": "none"}, "2.14"),
        ("", "", "cpu", "-f .\ntorch", {}, "2.14"),
        ("", "", "cpu", BOTH + 'constraint-dependencies = ["tool<2"]', {}, "2.16+cpu"),
        ("", "", "cpu", BOTH + 'find-links = ["."]', {}, "2.14"),
        ("ok", "580.1", "cpu cu126", "torch", {}, "2.14"),
        ("ok old", "580.1", "cpu cu126", "torch", {}, "2.14+cu126"),
        ("ok", "550.1", "cpu cu126", "torch", {}, "2.14+cu126"),
        ("ok", "550.1", "cpu cu126", "torch", {"UV_TORCH_BACKEND": "auto"}, "2.14+cu126"),
        ("ok", "470.1", "cpu cu118 cu126", "torch", {}, "2.7+cu118"),
        ("ok", "570.1", "cpu cu126 cu128", "torch>=2.11", {}, "2.11+cu128"),
        ("ok", "550.1", "cpu", "torch", {}, "2.10"),
    ],
)
def test_pytorch_suits_the_worker(tmp_path, uv, mirror, gpus, driver, builds, lines, variables, version):
    """NVML is the test double of tests/doubles. As in PyTorch's index, the builds for CUDA 11 and 12 have ended."""
    newest = {"cpu": "2.16", "cu118": "2.7", "cu126": "2.14", "cu128": "2.11"}
    is_chosen = version != "2.14" and "UV_TORCH_BACKEND" not in variables
    python, _ = make_python(tmp_path / "python")
    for usual in ("2.10", "2.14"):
        offer(mirror.folder / "usual", "torch", usual)
    for name in builds.split():
        offer(mirror.folder / "whl" / name, "torch", f"{newest[name]}+{name}")
    (tmp_path / "gpus").write_text(gpus)
    if gpus:
        variables = {
            "UV_CUDA_DRIVER_VERSION": driver,
            "NEXUS_TEST_GPUS": str(tmp_path / "gpus"),
            "LD_LIBRARY_PATH": os.environ["NEXUS_BUILD"] + "/tests/doubles",
            **variables,
        }
    if lines.startswith(BOTH):
        offer(mirror.folder / "usual", "tool", 1)
        lines, variables = make_script(lines), {"file": "train.py", "UV_NO_CONFIG": "0"}
    built = build(tmp_path, python, lines, "gpus" * bool(gpus), PATH=uv, **mirror.variables, **variables)
    assert built.returncode == 0, built.stdout
    assert find_version(tmp_path, "torch") == version, built.stdout
    assert (f"choosing PyTorch {version} for" in built.stdout) == is_chosen


# ---- progress ----


@pytest.mark.parametrize(
    ("lines", "phase"),
    [
        ([], ""),
        (
            [
                "Resolved 31 packages in 1s",
                "Downloading torch (502.3MiB)",
                "Downloading nvidia-cudnn (1.2GiB)",
                "Downloading numpy (16.0MiB)",
                " Downloaded nvidia-cudnn",
            ],
            ": 31 packages, 1.50 GiB so far; downloads torch (502 MiB) and 1 more",
        ),
        (
            ["Resolved 1 package in 1s", "Downloading torch (502.3MiB)", "Prepared 1 package in 9s"],
            ": 1 package, 1.50 GiB so far; compiles them",
        ),
        (
            ["Collecting torch", "  Downloading https://host/p/torch-2.14-cp311-linux.whl (530.0 MB)"],
            ": 1 package, 1.50 GiB so far; downloads torch (530 MiB)",
        ),
    ],
)
def test_the_phase_has_packages_and_bytes(lines, phase):
    state = progress.Progress()
    for line in lines:
        state.take(line)
    assert state.describe(3 << 29) == "installs its requirements" + phase


# ---- an old Python ----


@pytest.mark.parametrize(
    ("cause", "wishes", "has_newer", "status"),
    [("uv", "", True, 0), ("pip", "", True, 0), ("tag", "", True, 0), ("uv", "named", True, 1), ("uv", "", False, 69)],
)
def test_requirements_that_need_a_newer_python_get_it(tmp_path, uv, cause, wishes, has_newer, status):
    """The newer Pythons are test doubles, which print their arguments. The next one is still too old."""
    python, packages = make_python(tmp_path / "python")
    minor = sys.version_info[1] + 2
    wheel = tmp_path / write_wheel(tmp_path, "tool", 1, {"tool.py": ""}, python="3" if cause == "tag" else f"3.{minor}")
    if cause == "tag":
        wheel.rename(tmp_path / wheel.name.replace("py3-none-any", f"cp3{minor}-cp3{minor}-linux_{platform.machine()}"))
    if cause == "pip":
        add_pip(packages)
    (tmp_path / "bin").mkdir()
    for double in (tmp_path / f"bin/python3.{one}" for one in range(minor - 1, minor + has_newer)):
        double.write_text(f'#!/bin/sh\necho {double.name} "$@"\n')
        double.chmod(0o755)
    built = build(
        tmp_path,
        python,
        "--no-index\n-f .\ntool==1\n",
        wishes,
        PATH=f"{tmp_path}/bin:{uv}",
        UV_OFFLINE="1",
        NEXUS_INSTALLER=cause,
    )
    assert built.returncode == status, built.stdout
    said = f"need Python 3.{minor} or newer" if status else f"python3.{minor} -Iu {SCRIPT} build requirements.txt named"
    assert said in built.stdout.splitlines()[-1], built.stdout


@pytest.mark.nightly
@pytest.mark.parametrize(("old", "status"), [("3.6", 10), ("3.9", 0), ("3.10", 0)])
def test_an_old_python_needs_no_package_to_read_a_block(tmp_path, old, status):
    found = subprocess.run([ROOT / "tests/conda", f"python{old}"], capture_output=True, text=True)
    if found.returncode:
        pytest.skip("the machine has no old Python")
    subprocess.run([found.stdout.strip() + "/bin/python3", "-m", "venv", "--without-pip", tmp_path / "env"], check=True)
    (tmp_path / "a.py").write_text("# /// script\n# 'dependencies' = [\"tool; os_name == 'nt'\"]\n# ///\n")
    words = [tmp_path / "env/bin/python", "-IB", SCRIPT, "check", tmp_path / "a.py", "", "python3"]
    checked = subprocess.run(words, capture_output=True, text=True)
    assert (checked.returncode, checked.stdout + checked.stderr) == (status, "")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("old", "wishes", "lines", "is_offered", "version"),
    [
        ("3.6", "", "tool", True, "new"),
        ("3.6", "", "tool", False, None),
        ("3.6", "named", "tool", True, None),
        ("3.9", "nexus", "tool", True, "new"),
        ("3.9", "nexus", "tool", False, "old"),
        ("3.9", "", "tool", True, "old"),
        ("3.10", "nexus", "tool", True, "old"),
        ("3.10", "nexus", "tool\nmodern", True, "new"),
        ("3.9", "", "tool\nmissing; python_version < '3.10'", True, "new"),
    ],
)
def test_a_newer_python_is_fetched_if_the_job_needs_it(tmp_path, uv, mirror, old, wishes, lines, is_offered, version):
    """What uv downloads is a test double: a copy of Debian's python3."""
    found = subprocess.run([ROOT / "tests/conda", f"python{old}"], capture_output=True, text=True)
    if found.returncode:
        pytest.skip("the machine has no old Python")
    offer_uv(mirror.folder / "usual", f'exec {uv}/uv "$@"')
    offer(mirror.folder / "usual", "tool", 1)
    offer(mirror.folder / "usual", "modern", 1, python="3.11")
    with tarfile.open(tmp_path / "python.tar.gz", "w:gz", compresslevel=1, dereference=True) as archive:
        for name in ("bin/python3", "bin/python3.12"):
            archive.add("/usr/bin/python3", f"python/{name}")
        archive.add(
            next(Path("/usr/lib").glob("python3*/_sysconfigdata__*")).resolve(),
            "python/lib/python3.12/_sysconfigdata__x.py",
        )
    download = {
        "name": "cpython",
        "arch": {"family": platform.machine(), "variant": None},
        "os": "linux",
        "libc": "gnu",
        "major": 3,
        "minor": 12,
        "patch": 1,
        "prerelease": "",
        "variant": None,
        "url": f"{mirror.url}/python.tar.gz",
        "sha256": hashlib.sha256((tmp_path / "python.tar.gz").read_bytes()).hexdigest(),
    }
    (tmp_path / "pythons.json").write_text(json.dumps({"cpython-3.12.1": download}))
    if is_offered:
        (tmp_path / "python.tar.gz").rename(mirror.folder / "python.tar.gz")
    built = build(
        tmp_path,
        found.stdout.strip() + "/bin/python3",
        lines,
        wishes,
        PATH="/nowhere",
        UV_PYTHON_DOWNLOADS_JSON_URL=str(tmp_path / "pythons.json"),
        **mirror.variables,
    )
    if not version:
        assert built.returncode == 69 and "Python 3." in built.stdout.splitlines()[-1], built.stdout
        return
    assert built.returncode == 0 and find_version(tmp_path, "tool") == "1", built.stdout
    assert (tmp_path / "python" in (tmp_path / "venv/bin/python").resolve().parents) == (version == "new"), built.stdout
    assert version == "new" or "may get older versions than others" in built.stdout
