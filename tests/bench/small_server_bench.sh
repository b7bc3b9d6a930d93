#!/usr/bin/env bash
# What the server of three homes needs: tests/bench/run small_server none | ssh | wireguard | master. It needs root.
# With none, the owner's router forwards the port. With master, the server has the master and a worker.
# shellcheck source=tests/topologies/no_open_port.sh
. "$(dirname "$0")/../topologies/no_open_port.sh"
way=${2:?"expected none, ssh, wireguard or master"} seconds=60
export NEXUS_DIR=$dir
for home in owner ann bob; do at router-$home tc qdisc add dev wan root tbf rate 20mbit burst 16kb latency 100ms; done

cat >"$work/train.py" <<'END'
import time, torch, nexus.torch
torch.manual_seed(0)
model = torch.nn.Linear(4472, 4472)  # 20 million parameters
loader = torch.utils.data.DataLoader(torch.randn(3000, 4472), shuffle=True)
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
run = nexus.torch.diloco(model, optimizer, loader)
for x in loader:
    end = time.monotonic() + (0 if run.is_void else 1)
    optimizer.zero_grad()
    model(x).square().mean().backward()
    optimizer.step()
    time.sleep(max(0, end - time.monotonic()))
END

PATH=$build:/usr/bin:$PATH # Debian's PyTorch
homes=(ann bob) address=server.example.org
case $way in
none) forward_ports router-owner 192.168.1.10 tcp dport 7443 && address=198.51.100.11 ;;
ssh) start_sshd && start_ssh owner "$(step ssh ^ssh)" ;;
wireguard) start_wireguard >/dev/null 2>&1 && address=10.8.0.2 ;;
master) homes+=(owner) && admin() { on server nexus "$@"; } ;;
esac
if [ "$way" = master ]; then
    unset NEXUS_DIR
    new_cluster server $address
    start_at server fast env HOME="$work/homes/server" nexus worker --name fast --cpu 0.5
else
    admin up --detach --workers 1 --cpu 1 >/dev/null
fi
line=$(admin invite $address 2>/dev/null)
for home in "${homes[@]}"; do paste_on "$home" "$line --name $home --cpu 1"; done
await_workers "${homes[@]}"
job=$(admin job submit "$work/train.py" --ranks 3:3)
until_true 300 "steps of all homes" expect 0 "3 machines do" admin job show "$job"

processes() { ip netns pids server | sed "s|.*|/proc/&/$1|"; }
count_ticks() { processes stat | xargs -r cat | sed 's/.*) //' | awk '{ sum += $12 + $13 } END { print sum + 0 }'; }
bytes_from() { sed -n "s/^ *to-$1://p" /proc/net/dev | awk '{ print $1 }'; }
take_counts() { echo "$(count_ticks) $(bytes_from server) $(bytes_from router-owner) $(bytes_from router-ann)"; }
before=$(take_counts)
sleep $seconds
peak=$(processes status | xargs -r cat | awk '/^VmHWM/ { sum += $2 } END { print sum + 0 }')
awk -v seconds=$seconds -v peak="$peak" -v way="$way" -v ticks="$(getconf CLK_TCK)" '{
    printf "%s: the server uses %.3f cores and %d MB, and sends %.1f GB an hour; the owner %.1f Mbit/s, a friend %.1f\n",
        way, ($5 - $1) / ticks / seconds, peak / 1000, ($6 - $2) / seconds * 3.6e-6, ($7 - $3) / seconds * 8e-6,
        ($8 - $4) / seconds * 8e-6 }' <<<"$before $(take_counts)"
admin job show "$job" | grep ^Steps
admin job logs "$job" --rank 0 | grep exchange | tail -n 1
