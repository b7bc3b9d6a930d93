#!/usr/bin/env bash
# Trainings of all kinds succeed with one good model, under seeded faults from the first second of their job to its last.
#   FAULT_RUNS=30 FAULT_KINDS='fixed elastic ddp' FAULT_SEED=1 random_faults_test.sh BUILD
# Each seed is one run, and the kinds take turns. A run that fails prints its logs, and how to repeat it.
# shellcheck source=tests/topologies/lib.sh
. "$(dirname "$0")/../lib.sh"
python=${TORCH_PYTHON:-/usr/bin/python3}
"$python" -c 'import torch' 2>/dev/null || { echo "SKIPPED: $python has no torch (python3-torch)"; exit 77; }
# shellcheck disable=SC2086 # a list of words
python3 "$root/tests/topologies/nightly/random_faults.py" "$nexus" "$python" "$work" \
    "${FAULT_SEED:-$((1 + ${NIGHTLY_DAY:-0} % 4 * 8))}" "${FAULT_RUNS:-8}" ${FAULT_KINDS:-fixed elastic ddp}
