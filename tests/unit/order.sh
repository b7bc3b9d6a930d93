# shellcheck shell=bash
# check_order FOLDER FILE [EXCEPT] enters a folder of the product. A comment in FILE lists its modules in lines, beginning with
# FILE's own. Fails unless each module includes only those of later lines, or EXCEPT.
check_order() {
    local -A line_of
    local line=0 bad=0 names name file used
    cd "$(dirname "${BASH_SOURCE[0]}")/../../$1" || exit
    while read -r -a names; do
        line=$((line + 1))
        for name in "${names[@]}"; do line_of[$name]=$line; done
    done < <(sed -n "/^        ${2%.*}  /,/^\*\//p" "$2" | cut -c1-42)

    for file in *.[ch]; do
        name=${file%.*}
        [ -n "${line_of[$name]:-}" ] || { echo "$2 does not list $name"; exit 1; }
        while read -r used; do
            if [ "$used" != "$name" ] && [ "$used" != "${3:-}" ] && [ "${line_of[$used]}" -le "${line_of[$name]}" ]; then
                echo "$file uses $used, which is not below it"
                bad=1
            fi
        done < <(sed -n "s|^#include \"$1/\(.*\)\.h\"|\1|p" "$file")
    done
    return $bad
}

# list_symbols BUILD TARGET FOLDER: prints the object, name and type of each global symbol. Symbols show the uses
# among files that share headers.
list_symbols() (
    # By the sources, because a build keeps the objects of removed files.
    mapfile -t objects < <(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && find "$3" -name '*.c' -printf '%p.o\n')
    cd "$1/CMakeFiles/$2.dir" && nm -gPA "${objects[@]}"
)

# check_no_circle USER USED: reads such symbols, and fails if objects use each other in a circle. The arguments begin the
# names of two objects of which the first uses the second. They prove that the check sees something.
check_no_circle() {
    local uses
    uses=$(awk '$3 == "U" { used[NR] = $2; user[NR] = $1 }
                $3 ~ /^[TDRB]$/ { home[$2] = $1 }
                END { for (i in used) if (used[i] in home) print user[i], home[used[i]] }')
    grep -q "^$1.* $2" <<<"$uses" || { echo "nm does not show which files use each other"; return 1; }
    tsort <<<"$uses" >/dev/null # it fails with the files of a circle
}
