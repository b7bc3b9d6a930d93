# What the tests of installations share. They work outside the checkout, and run Nexus without root.
#   . lib.sh; . installed.sh
# shellcheck shell=bash disable=SC2154

# Runs a command as a user who has only a home and the system's PATH.
as_user() {
    local drop=()
    [ "$(id -u)" != 0 ] || drop=(setpriv --reuid=nobody --regid=nogroup --clear-groups)
    (cd "$work/home" && "${drop[@]}" env -i HOME="$work/home" PATH=/usr/bin:/bin LANG=C.UTF-8 "$@")
}

umask 022
chmod 755 "$work"
mkdir "$work/home"
[ "$(id -u)" != 0 ] || chown nobody: "$work/home"
cat >"$work/train.py" <<'PYTHON'
import os, sys, torch, nexus.torch
from torch.utils.data import DataLoader, TensorDataset

torch.manual_seed(1)
x = torch.randn(512, 4)
loader = DataLoader(TensorDataset(x, x @ torch.tensor([[1.0], [2.0], [3.0], [4.0]])), batch_size=16)
model = torch.nn.Linear(4, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
nexus.torch.diloco(model, optimizer, loader)
for epoch in range(20):
    for inputs, targets in loader:
        optimizer.zero_grad()
        torch.nn.functional.mse_loss(model(inputs), targets).backward()
        optimizer.step()
print("weights", *(round(weight) for weight in model.weight[0].tolist()))
print(f"user {os.getuid()}, Python {sys.prefix}, package {nexus.__path__[0]}")
PYTHON

# train PYTHON_PREFIX PACKAGE_PREFIX COMMAND...: trains on two ranks of the cluster that the nexus command reaches.
train() {
    local python=$1 package=$2 job
    shift 2
    job=$("$@" job submit "$work/train.py" --ranks 2 --cpu 0.1)
    "$@" job watch "$job" --timeout 10m >/dev/null || fail "the training failed: $("$@" job logs "$job")"
    expect 0 'weights 1 2 3 4' "$@" job logs "$job" --rank 1
    expect 0 "user [1-9][0-9]*, Python $python, package $package/" "$@" job logs "$job" --rank 1
}
