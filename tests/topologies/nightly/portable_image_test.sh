#!/usr/bin/env bash
# A training with DiLoCo in an image of Debian 11 with PyTorch, on a portable worker without root. It has the same bits
# if a rank is killed and the worker restarts. tests/run prepares what it needs.
# shellcheck disable=SC1091,SC2154,SC2119
. "$(dirname "$0")/../setup_lib.sh"
if [ "$(id -u)" != 0 ] || ! compgen -G "$root/build/portable/nexus-*-x86_64.tar.gz" >/dev/null; then
    echo "skipped: needs root, and cmake/portable/build"
    exit 77
fi
. "$root/tests/topologies/registry.sh"
. "$root/tests/topologies/lent_machine.sh"

start_registry
add_layer "$("$root/tests/system" bare)" /
add_layer "$("$root/tests/conda" python3.14)" /opt/env
set_variable PATH=/opt/env/bin:/usr/bin:/bin
push debian11-torch
mkdir "$home/nexus"
tar -xf "$root"/build/portable/nexus-*-x86_64.tar.gz -C "$home/nexus" --strip-components=1
lent_nexus=$home/nexus/nexus lend namespaces --isolate --share "$home/data"

cat >train.py <<'P'
import os, sys, time, torch, nexus.torch
torch.manual_seed(1)
x = torch.randn(4000, 8)
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x, x.sum(1, keepdim=True)), batch_size=4, num_workers=1,
                                     multiprocessing_context="fork")
model = torch.nn.Linear(8, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
nexus.torch.diloco(model, optimizer, loader, every=10)
for step, (inputs, targets) in enumerate(loader):
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(inputs), targets).backward()
    optimizer.step()
    if step == 105 and sys.argv[1:] and (os.environ["NEXUS_RANK"], os.environ["NEXUS_ATTEMPT"]) == ("1", "0"):
        print("waits", flush=True)
        while not os.path.exists(sys.argv[1]):
            time.sleep(0.1)
        os.kill(os.getpid(), 9)
assert (model.weight - 1).abs().max() < 0.05
print("result:", os.confstr("CS_GNU_LIBC_VERSION"), model.weight.tolist(), model.bias.tolist())
P
training=(train.py --image "$registry/debian11-torch" --ranks 2)
run 0 "${training[@]}"
says "its image: .* so far"
calm=$(grep -m1 -o 'result: glibc 2.31 .*' "$work/said")

id=$("$nexus" job submit "${training[@]}" -- "$home/data/go")
until_logged 300 waits "$id"
"$nexus" worker restart "$name"
touch "$home/data/go"
expect 0 succeeded timeout 600 "$nexus" job watch "$id"
"$nexus" job logs "$id" --rank 0 --attempt 0 | grep -F "$calm"
"$nexus" job logs "$id" --rank 1 --attempt 1 | grep -F "$calm"
