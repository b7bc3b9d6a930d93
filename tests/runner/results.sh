# shellcheck shell=bash disable=SC2034,SC2154 # it shares stages, stage, preset and status with tests/run
# Keeps and sums up the results of a run. A part of tests/run.
#
# The folder $results has the output of ctest for each stage. ctest prints each result at once, so a killed run
# loses none. While a run can be continued, the file "unfinished" has its commit and its NIGHTLY_DAY.

passed=0 failed=() skipped=() durations=() reasons=() times=() began=0 status=0

stage_ended() {
    times+=("$(printf '%-24s %3d:%02d' "$1" $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)))")
    echo "-- ${times[-1]}"
    began=$SECONDS
}

# can_continue CTEST_ARGUMENT...
can_continue() {
    local name changes
    for name in "${stages[@]}"; do [[ $name = nightly* ]] || return 1; done
    [[ $# = 0 && ${CI:-} != true ]] || return 1
    changes=$(git status --porcelain --untracked-files=normal 2>/dev/null) && [ -z "$changes" ]
}

# open_results CTEST_ARGUMENT...: sets results and NIGHTLY_DAY, for a new run or for the stopped one.
open_results() {
    local commit='' day='' name=${stages[*]}
    # The trial of a single test must not replace the results of a stopped run.
    results=build/results/${name// /+}${1:+-selection}
    [ ! -s "$results/unfinished" ] || read -r commit day <"$results/unfinished"
    if can_continue "$@" && [[ $commit = "$(git rev-parse HEAD)" && ${NIGHTLY_DAY:-$day} = "$day" ]]; then
        echo "The stopped run continues. To begin again, remove $results"
        export NIGHTLY_DAY=$day
        for name in "${stages[@]}"; do echo >>"$results/$name.log"; done # it may end within a line
        return
    fi
    export NIGHTLY_DAY=${NIGHTLY_DAY:-$((EPOCHSECONDS / 86400 % 4))}
    rm -rf "$results"
    mkdir -p "$results"
    for name in "${stages[@]}"; do touch "$results/$name.log"; done
    if can_continue "$@"; then echo "$(git rev-parse HEAD) $NIGHTLY_DAY" >"$results/unfinished"; fi
}

result_line='^ *[0-9]+/[0-9]+ Test +#[0-9]+: .* sec$'

# Prints name, seconds and latest result of each test of this stage.
list_results() {
    awk -v result_line="$result_line" '
        $0 !~ result_line { next }
        { result = "failed" }
        / Passed / { result = "passed" }
        /\*Skipped/ { result = "skipped" }
        /Subprocess (killed|terminated)|Interrupt|SIGHUP/ { result = "killed" }
        { latest[$4] = int($(NF - 1)) " " result }
        END { for (name in latest) print name, latest[name] }' "$results/$stage.log" | sort
}

# Prints the tests that a continued run leaves out. A failure stays one, because a second try could hide a race.
list_finished() { list_results | awk '$3 == "passed" || $3 == "failed" { print $1 }'; }

# Prints where each failed test has failed: a long log is often read only from its end.
list_reasons() {
    awk -v result_line="$result_line" '
        $0 ~ result_line { name = $4; left = / Passed |\*Skipped/ ? 0 : 6 }
        left && /^(FAILED|E  |>  |\[ *(ERROR|LINE) *\])|Sanitizer/ { left--; print name ": " substr($0, 1, 300) }
    ' "$results/$stage.log"
}

add_skipped() {
    case ${CI:-}:$1 in
    true:torch2.* | true:conda.* | true:newest.* | true:nightly.* | true:lint | true:topology.upgrade_test)
        failed+=("$stage: $1 (skipped, but CI needs it)") ;;
    true:unit.nccl_test) # only these presets have the module for GPUs
        if [[ $preset =~ dev|release ]]; then failed+=("$stage: $1 (no module for GPUs, or no NCCL)"); fi ;;
    *) skipped+=("$stage: $1") ;;
    esac
}

add_results() {
    local name seconds result
    while read -r name seconds result; do
        case $result in
        passed) passed=$((passed + 1)) ;;
        skipped) add_skipped "$name" ;;
        *) failed+=("$stage: $name") ;;
        esac
        durations+=("$(printf '%5d s  %s: %s' "$seconds" "$stage" "$name")")
    done < <(list_results)
    mapfile -t -O ${#reasons[@]} reasons < <(list_reasons)
}

# Prints the summary, and sets status. The next run is a new one.
close_results() {
    local name reason
    echo "== the slowest tests"
    printf '%s\n' "${durations[@]}" | sort -nr | sed -n 1,20p
    echo "== summary"
    printf '%s\n' "${times[@]}"
    began=0 && stage_ended all
    for name in "${skipped[@]}"; do echo "skipped: $name"; done
    for reason in "${reasons[@]}"; do echo "  $reason"; done
    for name in "${failed[@]}"; do echo "FAILED: $name"; status=1; done
    echo "$passed passed, ${#failed[@]} failed, ${#skipped[@]} skipped"
    rm -f "$results/unfinished"
}
