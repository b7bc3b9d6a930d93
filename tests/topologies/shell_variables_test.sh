#!/usr/bin/env bash
# A program that runs in the worker's shell runs in a job, and the secrets of that shell reach no other user.
# The program is Open MPI on a machine without ssh, as in images for GPUs: it aborts unless a variable helps it.
# shellcheck disable=SC2016,SC1091,SC2154
. "$(dirname "$0")/lib.sh"
if ! command -v mpirun >/dev/null || ! /usr/bin/python3 -c 'import mpi4py'; then
    echo "skipped: needs openmpi-bin and python3-mpi4py"
    exit 77
fi
cd "$work" || exit
cat >mpi.yaml <<'END'
name: mpi
command: [/usr/bin/python3, -c, "from mpi4py import MPI; print('size', MPI.COMM_WORLD.size)"]
env: {PATH: /nowhere}
restart: {attempts: 0}
END
echo '{name: list, command: [env]}' >list.yaml
echo '{name: needs, restart: {attempts: 0}, command: [sh, -uc, "echo $LOGIN_OF_DB"]}' >needs.yaml

# run TOKEN FILE PHASE: prints the job's output and how it has ended.
run() (
    [ -z "$1" ] || export NEXUS_TOKEN=$1
    job=$("$nexus" job submit "$2")
    until_ended 60 "$job" "$3"
    "$nexus" job logs "$job"
    "$nexus" job show "$job"
)

# The worker also has the variables of a real mpirun, as if that had started it.
mapfile -t of_mpirun < <(mpirun --allow-run-as-root --mca plm isolated -n 1 env | grep -E '^(OMPI|PMIX)_' | grep -v MCA_plm)
start() {
    env "${of_mpirun[@]}" OMPI_MCA_plm_rsh_agent=/bin/false LOGIN_OF_DB=hunter2 SERVICE_TOKEN=hunter3 \
        BASE=postgres://me:hunter3@localhost/db RANK=5 "$nexus" up --dir "$dir" --port 0 --detach --masters 1 --workers 1 "$@"
}
check_other_user() {
    expect 0 '^size 1$' run "$bob" mpi.yaml succeeded
    run "$bob" list.yaml succeeded >seen
    ! grep -E 'hunter|^RANK=|SERVICE_TOKEN' seen || fail "another user's job has got too much"
    expect 0 'the worker withholds its LOGIN_OF_DB' run "$bob" needs.yaml failed
}

start
bob=$("$nexus" token create bob --role submitter 2>/dev/null)
until_true 30 "the token is known" env NEXUS_TOKEN="$bob" "$nexus" status
expect 0 '^size 1$' run "" mpi.yaml succeeded
run "" list.yaml succeeded >seen
grep -qx LOGIN_OF_DB=hunter2 seen || fail "the owner's job lacks a variable"
grep -q '^NEXUS_WITHHELD=.*SERVICE_TOKEN' seen || fail "the owner does not learn what is withheld"
! grep -E 'hunter3|^RANK=' seen || fail "the owner's job has got too much"
check_other_user

# Without its variable, the same program fails.
sed 's/PATH: /OMPI_MCA_plm_rsh_agent: ssh, &/' mpi.yaml >without.yaml
expect 0 'could not be found' run "" without.yaml failed

"$nexus" down --dir "$dir" >/dev/null
if unshare --user --map-root-user --mount true 2>/dev/null; then
    start --isolate
    check_other_user
fi
