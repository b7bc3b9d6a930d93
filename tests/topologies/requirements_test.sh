#!/usr/bin/env bash
# Requirements become a virtual environment, from a local folder of wheels: with pip, and with uv if it can be had.
# The worker's Python is a virtual environment itself, with the packages "large" and "old".
. "$(dirname "$0")/setup_lib.sh"
pip=$(/usr/bin/python3 -c 'import pip; print(pip.__path__[0])') || exit 77
uv=$("$root/tests/conda" uv)/bin/uv || { echo "skipped: the part with uv"; uv=; }

/usr/bin/python3 -m venv --without-pip "$work/python"
packages=$(echo "$work"/python/lib/python*/site-packages)
wheel "$work/own" large 5
wheel "$work/own" old 1
for file in "$work"/own/*; do /usr/bin/python3 -IS -m zipfile -e "$file" "$packages"; done
ln -s "$pip" "$pip"-*-info "$packages"
[ -z "$uv" ] || ln -s "$uv" "$work/python/bin"
PIP_NO_INDEX=1 PATH=$work/python/bin:/usr/bin:/bin start_cluster --masters 1 --workers 1 --sites 1 >/dev/null

wheel wheels tool 1 large helper
wheel wheels helper 1
wheel wheels old 2
printf '\xef\xbb\xbf--find-links wheels\r\n-r more.txt # from Windows\r\nlarge\r\n' >requirements.txt
printf 'tool\nold==2\n' >more.txt
cat >train.py <<'PY'
import os, shutil, subprocess, sys
import helper, large, nexus, old, tool
assert sys.prefix == os.environ["VIRTUAL_ENV"]
assert shutil.which("python") == sys.prefix + "/bin/python"
assert subprocess.check_output("large", text=True) == f"large 5 {sys.prefix}\n"
print("versions", tool.VERSION, helper.VERSION, large.VERSION, old.VERSION)
PY
submit() { run "$1" train.py --files . --requirements requirements.txt "${@:2}"; }

# Pins win, the worker's packages are used where they are, and two ranks share one installation.
submit 0 --env NEXUS_INSTALLER=pip --ranks 2 --cpu 0.1
says "using pip"
says "Successfully installed helper-1 old-2 tool-1"
says "versions 1 1 5 2"
has_entries 1 || fail "two ranks have built two environments"

echo 'print("edited")' >>train.py
submit 0 --env NEXUS_INSTALLER=pip --env RATE=0.1
says "reusing the environment"
says edited

# What is left runs with uv where there is one.
wheel wheels helper 2
submit 0
says "using $([ "$uv" ] && echo uv || echo pip)"
says "versions 1 2 5 2"
[ "$(cat "$packages"/old.py "$packages"/old-1.dist-info/METADATA | grep -ci "version.* '\?1")" = 2 ] ||
    fail "the worker's own package was changed"

# The pip of a setup command does not change the worker's Python either.
echo 'import helper; print("helper", helper.VERSION)' >alone.py
run 0 alone.py --files wheels --setup "python3 -m pip install --no-index -f wheels helper==1"
says "helper 1"
[ ! -e "$packages/helper.py" ] || fail "a setup command has installed into the worker's Python"

# A program that names its Python by a path runs in the environment too.
sed -i '1i #!/home/someone/env/bin/python' train.py
chmod +x train.py
wheel wheels helper 3
submit 0
says "not reused: wheels has changed"
says "versions 1 3 5 2"
echo "{name: a, files: [.], requirements: requirements.txt, command: $work/python/bin/python3 train.py}" >job.yaml
run 0 job.yaml
says "versions 1 3 5 2"

echo no-such-package >>more.txt
submit 1
says "w1.*requirements could not be installed.*no-such-package"
expect 0 "no-such-package" "$nexus" job logs "$id"
expect 0 '"failures": ?1\b' "$nexus" job show "$id" --json

# The code of a project is always that of the job, also if the environment is reused.
mkdir -p "$work/other/src/project"
cd "$work/other"
cp "$root/tests/topologies/wheels.py" .
cat >pyproject.toml <<'TOML'
[project]
name = "project"
version = "1"
dependencies = ["helper==2"]
[build-system]
requires = []
build-backend = "wheels"
backend-path = ["."]
TOML
echo project >main.sh
for word in first second; do
    echo "import helper; main = lambda: print('$word', helper.VERSION)" >src/project/__init__.py
    run 0 main.sh --files . --requirements pyproject.toml --env "PIP_FIND_LINKS=$work/project/wheels"
    says "$word 2"
done
says "reusing the environment"

# Debian's Python without python3-venv, in a job with a workdir.
rm "$packages"/pip*
cat >"$packages/no_ensurepip.pth" <<<'import sys; sys.modules["ensurepip"] = None'
echo "{name: a, workdir: $work/project, requirements: requirements.txt, command: ls, restart: {attempts: 0}}" >job.yaml
run 1 job.yaml --env NEXUS_INSTALLER=pip
says "has no pip.*apt install python3-venv"
