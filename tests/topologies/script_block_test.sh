#!/usr/bin/env bash
# A script names its packages in a block "# /// script". The worker's Python has only the package "old", and no pip.
. "$(dirname "$0")/setup_lib.sh"
uv=$("$root/tests/conda" uv)/bin/uv || exit 77

/usr/bin/python3 -m venv --without-pip "$work/python"
wheel "$work/own" old 1
/usr/bin/python3 -IS -m zipfile -e "$work"/own/* "$work"/python/lib/python*/site-packages
ln -s "$uv" "$work/python/bin"
wheel "$work/wheels" old 2
wheel "$work/wheels" tool 1
PIP_NO_INDEX=1 PIP_FIND_LINKS=$work/wheels PATH=$work/python/bin:/usr/bin:/bin \
    start_cluster --masters 1 --workers 1 --sites 1 >/dev/null

# write DEPENDENCIES
write() {
    cat >train.py <<PY
#!/usr/bin/env python3
# /// script
# dependencies = [$1]
# ///
import importlib.util, sys
import nexus, old
print("old", old.VERSION, "tool", bool(importlib.util.find_spec("tool")), "in", sys.prefix)
PY
}
keeps_its_python() { says "old 1 tool False in $work/python\$"; }

# A job stays in the worker's Python if that has the versions that it names.
write '"old<2", "nexus-cluster"'
run 0 train.py
keeps_its_python
has_entries 0 || fail "a job that needs nothing has got an environment"
write '"tool'
run 0 train.py
says "warning: .* is malformed"
keeps_its_python
write '"old", "unknown"'
run 0 train.py --ranks 2 --cpu 0.1
says "warning: the packages that train.py names are not installed"
keeps_its_python
run 0 train.py --setup "echo prepared"
says "^prepared"
says "old 1 tool False"

# A script that could not even start says why.
printf '# /// script\n# dependencies = ["unknown"]\n# ///\n"""Text."""\nimport sys, unknown\n' >needs.py
run 1 needs.py
says "its requirements could not be installed"
sed -i s/dependencies/dependancies/ needs.py
run 1 needs.py
says 'is malformed: it has the key "dependancies"'

# As requirements, the block is enforced.
run 1 train.py --requirements train.py
says "its requirements could not be installed"

# A script never runs with another version than it names.
write '"old==3"'
run 1 train.py --setup "echo prepared"
says "its requirements could not be installed"
write '"old==2"'
run 0 train.py
says "asks for old==2 instead of 1"
says "old 2 tool False"

# A path begins in the script's folder, and a changed file causes a new build.
mkdir sub
printf '# /// script\n# dependencies = ["old"]\n# [tool.uv]\n# find-links = ["own"]\n# ///\nimport old\nold.main()\n' >sub/paths.py
for version in 3 4; do
    wheel sub/own old $version
    run 0 sub/paths.py --files sub
    says "old $version /"
done

# If a package is missing, the whole block is installed, and an edit outside it causes no new build.
write '"old==2", "tool", "nexus"'
run 0 train.py --ranks 2 --cpu 0.1
says "lacks: tool"
says "old 2 tool True"
echo 'print("edited")' >>train.py
chmod +x train.py
run 0 train.py
says "reusing the environment"
says "old 2 tool True"
says edited

# The setup command has the packages too. Its failure is the job's, and its own environment wins.
run 1 train.py --setup "python -c 'import tool; exit(7)'"
says "exited with code 7"
run 1 train.py --setup "/usr/bin/python3 -m venv --without-pip env"
says "No module named 'old'"

# Other requirements win.
echo old >requirements.txt
run 0 train.py --requirements requirements.txt
says "old 1 tool False"
