#!/usr/bin/env bash
# A rank with several processes: their variables, their log, and which of them explains a failure.
. "$(dirname "$0")/setup_lib.sh"
start_cluster --masters 1 --workers 1 --sites 1 --cpu 12 >/dev/null
# job NAME PROCESSES: a job file whose command is NAME.sh, which comes from standard input.
job() {
    cat >"$1.sh"
    printf 'name: %s\ncommand: [sh, %s.sh]\nfiles: [%s.sh]\nprocesses: %s\nrestart: {attempts: 0}\n' "$1" "$1" "$1" "$2" >"$1.yaml"
}
shows() { expect 0 "$1" "$nexus" job show "$id" --json; }

expect 64 "--processes: .*add --gpus" "$nexus" job submit /bin/true --processes gpu
expect 64 "--processes: .*remove one of them" "$nexus" job submit /bin/true --processes 2 --launch torchrun
expect 64 "--processes: expected a number" "$nexus" job submit /bin/true --processes 0
expect 64 "RANK is set by Nexus" "$nexus" job submit /bin/true --processes 2 --env RANK=1

# Each process begins its line before any of them ends one.
job variables 3 <<SH
printf 'rank %s: ' \$NEXUS_RANK
echo \$MASTER_PORT >$work/port.\$NEXUS_RANK.\$RANK
until [ \$(ls $work/port.* | wc -l) = 6 ]; do sleep 0.05; done
echo \$NEXUS_PROCESS \$RANK \$LOCAL_RANK of \$NEXUS_PROCESSES \$WORLD_SIZE \$LOCAL_WORLD_SIZE, \$OMP_NUM_THREADS threads
printf '1%%\r2%%\r\nno end'
SH
run 0 variables.yaml --ranks 2 --cpu 6
says "[^]] rank 1: 0 0 0 of 3 3 3, 2 threads$"
says "\[process 2\] rank 1: 2 2 2 of 3 3 3, 2 threads$"
says "\[process 1\] no end$"
[ "$(cat "$work"/port.* | uniq | wc -l)" = 2 ] || fail "ports: $(cat "$work"/port.*)"

# A script with init_process_group gets no launch: torchrun then, and a set-up runs once.
echo 'echo "process $RANK of $WORLD_SIZE" # init_process_group' >one.sh
run 0 one.sh --processes 1 --setup 'echo "set-up$NEXUS_PROCESS."'
says "process 0 of 1"
says "set-up\."
expect 0 "each rank would train alone" "$nexus" job submit one.sh --processes 2 --ranks 2 --dry-run

# Process 0 loses its peer and ends first. Process 2 would run for ever.
job cause 3 <<SH
raise() { printf 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n%s\n' "\$1"; }
case \$RANK in
0) raise "RuntimeError: Connection closed by peer"; echo \$\$ >$work/\$NEXUS_JOB_ID; exit 1 ;;
1) until [ -s $work/\$NEXUS_JOB_ID ] && [ ! -e /proc/\$(cat $work/\$NEXUS_JOB_ID) ]; do sleep 0.05; done
   raise "ValueError: the cause"; eval "\$1" ;;
2) trap '' TERM; sleep 600 ;;
esac
SH
run 1 cause.yaml "exit 3"
shows "process 1 exited with code 3: ValueError: the cause"
run 1 cause.yaml 'kill -SEGV $$'
shows "process 1 killed by signal 11"
sed -i 's/attempts: 0/attempts: 3/' cause.yaml
# Each process has written its error, as nexus.torch does.
run 1 cause.yaml 'tell() { echo "{\"message\": \"of process $1\"}"; }
                  tell 1 >$NEXUS_TASK_FILE.error.1; tell 0 >$NEXUS_TASK_FILE.error; exit 78'
shows "process 1 exited with code 78: of process 1"
"$nexus" job show "$id" --json | grep '"attempt": *1' && fail "it was restarted"

# A process that the stop signal ends does not shorten the grace period of the others.
job stop 2 <<SH
[ \$RANK = 1 ] || trap 'sleep 1.5; touch $work/saved; exit' TERM
touch $work/runs.\$RANK
sleep 600 & wait
SH
id=$("$nexus" job submit stop.yaml --json | field id)
until_true 30 "both processes" test -e "$work/runs.0" -a -e "$work/runs.1"
"$nexus" job stop "$id" >/dev/null
until_true 30 "the end of process 0" test -e "$work/saved"

printf '#!/no/such/shell\n' >broken
chmod +x broken
echo '{"name": "broken", "command": ["./broken"], "files": ["broken"], "processes": 2, "restart": {"attempts": 0}}' >broken.json
id=$("$nexus" job submit broken.json --json | field id)
until_true 30 "the reason" shows "cannot run ./broken .*the interpreter in its first line"

# Only one process of a rank is in the job at a time. The first one stays until the second has said something.
cat >join.py <<PY
import os, subprocess, sys, nexus
group = nexus.join()
if sys.argv[1] != "second":
    port = {"MASTER_PORT": "1"} if sys.argv[1] == "peer" else {}
    second = subprocess.Popen([sys.executable, "join.py", "second"], env={**os.environ, **port},
                              stderr=subprocess.PIPE, text=True)
    print(next(line for line in second.stderr if "--processes" in line))
    group.leave()
    print("second:", second.wait())
PY
sed -i '1i #!/usr/bin/python3' join.py
run 0 join.py peer
says "only one can.*--processes"
says "second: 1"
run 0 join.py successor
says "waits until that one leaves.*--processes"
says "second: 0"
echo '[ $RANK = 0 ] || /usr/bin/python3 -c "import nexus; nexus.join()"' | job follower 2
run 1 follower.yaml
shows "process 1 exited with code 1: .*only process 0 can join"

# Workers without a driver offer 1, 2 and 3 GPUs.
expect 64 "--gpus: .*--ranks MIN:MAX" "$nexus" job submit /bin/true --gpus 1:3
expect 64 "--gpus: .*begins with 1" "$nexus" job submit /bin/true --gpus 0:3 --ranks 1:2
expect 64 "--gpus: .*below the fewest" "$nexus" job submit /bin/true --gpus 3:2 --ranks 1:2
expect 64 "--gpus: expected N or N:MAX" "$nexus" job submit /bin/true --gpus 1: --ranks 1:2
endpoint=$("$nexus" status --json | field api)
for gpus in 1 2 3; do
    token=$("$nexus" worker token 2>/dev/null)
    env -u NEXUS_DIR "$nexus" worker --master "$endpoint" --token "$token" --name "g$gpus" --dir "$work/g$gpus" \
        --gpus $gpus --cpu 4 >"$work/g$gpus.log" 2>&1 &
    at_exit "kill $!; wait $!"
    until_true 60 "worker g$gpus" expect 0 " $gpus GPU" "$nexus" worker show "g$gpus"
done
echo 'echo "$RANK of $WORLD_SIZE on $CUDA_VISIBLE_DEVICES"; exec sleep 600' >sizes.sh
sizes=(sizes.sh --ranks 3:8 --gpus 1:3 --processes gpu)
expect 0 "g3 +[^ ]+ +1 +3$" "$nexus" job submit "${sizes[@]}" --dry-run
id=$("$nexus" job submit "${sizes[@]}" --json | field id)
for last in "0 of 1 on 0" "1 of 2 on 0,1" "2 of 3 on 0,1,2"; do
    until_logged 30 "$last$" "$id"
done
expect 0 "1 to 3 GPUs" "$nexus" job show "$id"
expect 0 " g2 +2 " "$nexus" job show "$id"
expect 0 "admin +1 +3 +[^ ]+( B)? +6 " "$nexus" user list
