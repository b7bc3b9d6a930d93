#!/usr/bin/env bash
# Requirements and setup commands with real tools: setuptools, PyTorch, torchrun and micromamba, also as another user.
. "$(dirname "$0")/../setup_lib.sh"
/usr/bin/python3 -c 'import setuptools, pip, torch, wheel' 2>/dev/null || exit 77
mkdir "$work/bin"
if tools=$("$root/tests/conda" uv); then cp "$tools/bin/uv" "$work/bin"; fi
if command -v micromamba >/dev/null; then ln -s "$(command -v micromamba)" "$work/bin"; fi
export PIP_NO_INDEX=1 PATH=$work/bin:/usr/bin:/bin
start_cluster --masters 1 --workers 1 --sites 1 >/dev/null

wheel wheels helper 1
mkdir -p scripts flat lib/copied
echo 'from setuptools import setup; setup(name="copied", packages=["copied"])' >lib/setup.py
cat >pyproject.toml <<'TOML'
[project]
name = "flat"
version = "1"
[build-system]
requires = ["setuptools"]
build-backend = "setuptools.build_meta"
[tool.setuptools]
packages = ["flat"]
TOML
printf -- '-f wheels\n-e .\n./lib\nhelper\n' >requirements.txt
echo 'import copied, flat, helper; print("has", flat.WORD, copied.WORD, helper.VERSION)' >scripts/main.py
for installer in pip uv; do
    submit() { run 0 scripts/main.py --files . --requirements requirements.txt --env NEXUS_INSTALLER=$installer; }
    echo 'WORD = "a"' | tee flat/__init__.py >lib/copied/__init__.py
    submit
    says "has a a 1"
    echo 'WORD = "b"' >flat/__init__.py
    submit
    says reusing
    says "has b a 1"
    echo 'WORD = "c"' >lib/copied/__init__.py
    submit
    says "has b c 1"
done

# A project that is no package, with the worker's PyTorch.
mkdir -p "$work/plain/src"
cd "$work/plain" || exit
printf '[project]\nname = "plain"\nversion = "1"\ndependencies = ["torch", "helper"]\n' >pyproject.toml
echo 'SIZE = 3' >src/model.py
cat >train.py <<'PY'
import helper, model, torch, nexus.torch
net = nexus.torch.DistributedDataParallel(torch.nn.Linear(model.SIZE, 1))
net(torch.ones(model.SIZE)).backward()
print("trained with", torch.__file__)
PY
plain=(--files . --requirements pyproject.toml --env "PIP_FIND_LINKS=$work/project/wheels" --cpu 0.5)
run 0 train.py "${plain[@]}" --ranks 2
says "trained with /usr/lib/python3"
echo 'import helper, sys; print("below torchrun:", sys.prefix)' >child.py
echo 'torchrun child.py' >launch.sh
run 0 launch.sh "${plain[@]}" --launch torchrun
says "below torchrun: .*/venv"

if [ -e "$work/bin/micromamba" ]; then
    printf 'channels: [conda-forge]\ndependencies: [python=3.12]\n' >environment.yml
    echo 'import nexus, sys; print("conda", sys.version_info[:2], sys.prefix)' >conda.py
    for _ in 1 2; do
        run 0 conda.py --files environment.yml --setup "micromamba create -y -q -p ./env -f environment.yml"
        says "conda \(3, 12\) .*/env"
    done
    says reusing
fi

echo true >nothing.sh
"$nexus" job submit nothing.sh --setup "sleep 600" >"$work/said"
id=$(grep -oE 'nothing-[0-9]+' "$work/said" | head -1)
until_true 60 "the note on silence" expect 0 "runs its setup command; no output for" "$nexus" job show "$id"
"$nexus" job stop "$id" >/dev/null

# A power failure is another boot: an entry counts only if it was flushed.
cached() { [ -n "$(find_live "$dir/w1/environments" -maxdepth 3 -name "$1")" ]; }
until_true 150 "the flush" eval '! cached "manifest.*"'
cached manifest || fail "no entry was flushed"
"$nexus" down --dir "$dir" >/dev/null
find "$dir/w1/environments" -maxdepth 3 -name manifest -exec mv {} {}.earlier-boot \;
[ "$(id -u)" != 0 ] || sed -i 's/^tasks:$/&\n  user: nobody/' "$dir/w1/worker.yaml"
chmod 755 "$work"
rm -rf "$dir"/w1/environments/*/{downloads,lock}
start_cluster --masters 1 --workers 1 --sites 1 >/dev/null
until_true 30 "the removal of entries that were not flushed" has_entries 0

echo 'import helper; print("as", open("user").read())' >user.py
run 0 user.py "${plain[@]}" --setup "id -un >user"
says "as $([ "$(id -u)" = 0 ] && echo nobody || id -un)"
