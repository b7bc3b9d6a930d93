#!/usr/bin/env bash
# nexus job stack shows programs that know nothing of Nexus, in each sandbox, with and without py-spy.
# shellcheck disable=SC1091,SC2154,SC2016
. "$(dirname "$0")/setup_lib.sh"
. "$root/tests/topologies/lent_machine.sh"

mkdir own "$work/broken"
echo 'MARK = 7' >own/sitecustomize.py
cat >own/stuck.py <<'PYTHON'
import ctypes, os, sys, time
assert sys.modules["sitecustomize"].MARK == 7 and not any("_startup" in folder for folder in sys.path)
def loader():
    time.sleep(600)
def holds_gil():
    mutex, libc = ctypes.create_string_buffer(64), ctypes.PyDLL(None)
    while True:
        libc.pthread_mutex_lock(mutex)
exec(compile("holds_gil() if os.fork() else loader()", os.environ["TOKEN"], "exec"))
PYTHON
echo very-secret-value | "$nexus" secret set TOKEN

shows() {
    "$nexus" job stack "$id" | tee "$work/stacks"
    [ "$(grep -cE '^    (loader|holds_gil) \(own/stuck.py:[48]\)' "$work/stacks")" = 2 ] &&
        [ "$(grep -c '^Rank 0: 2 processes$' "$work/stacks")" -ge 2 ] &&
        "$nexus" job stack "$id" --json | grep "\"source\": *\"$1\""
}
# check SOURCE SANDBOX OPTION...
check() {
    echo "== $*"
    lend "${@:2}"
    begin '/usr/bin/python3 -I -c "import time; time.sleep(600)" "$TOKEN" & /usr/bin/python3 own/stuck.py' \
        --files own --env PYTHONPATH=own --secret TOKEN --processes 2
    until_true 60 "the stacks" shows "$1"
    expect 0 'sleeping.*: sh job.sh' cat "$work/stacks"
    expect 0 '<module> \(\*\*\*:1\)' cat "$work/stacks"
    expect 0 'sleeping.*python3 -I .* \*\*\*$' "$nexus" job stack "$id" --rank 0 # the signal would have ended it
}
end_check() {
    "$nexus" job stop "$id"
    take_back
}

check faulthandler namespaces --isolate
pid=$(sed -n 's/.* pid \([0-9]*\), .*: sh job.sh$/\1/p;T;q' "$work/stacks")
"$nexus" job exec "$id" sh -c "grep -c job.sh /proc/$pid/cmdline; exec sleep 599" >"$work/session" &
until_true 60 "the same process in a session" grep -x 1 "$work/session"
! "$nexus" job stack "$id" | grep 'sleep 599' || fail "a session counts as work of the rank"
expect 66 "has no rank 1" "$nexus" job stack "$id" --rank 1
end_check
until_true 60 "the end" expect 0 "Rank 0 is missing: not running" "$nexus" job stack "$id"

# Yama lets only an ancestor read the memory of a process.
if ! grep -qs '[1-3]' /proc/sys/kernel/yama/ptrace_scope && spy=$("$root/tests/conda" py-spy); then
    PATH=$spy/bin:$PATH check py-spy namespaces --isolate
    end_check
fi

cp /bin/false "$work/broken/py-spy"
sandbox=landlock
/usr/bin/python3 -IS -c 'import ctypes, sys; sys.exit(ctypes.CDLL(None).syscall(444, 0, 0, 1) < 2)' || sandbox=namespaces
PATH=$work/broken:$PATH check faulthandler "$sandbox" --isolate
kill -KILL "$worker"
expect 0 "Rank 0 is missing: worker $name does not answer" "$nexus" job stack "$id"
