# For tests of layers. Files of a folder share headers, so this reads the symbols of the objects, not the includes.

# list_symbols BUILD TARGET FOLDER: prints the object, name and type of each global symbol.
list_symbols() (
    # By the sources, because a build keeps the objects of removed files.
    mapfile -t objects < <(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && find "$3" -name '*.c' -printf '%p.o\n')
    cd "$1/CMakeFiles/$2.dir" && nm -gPA "${objects[@]}"
)

# check_order USER USED: reads such symbols, and fails if objects use each other in a circle. The arguments begin the
# names of two objects of which the first uses the second. They prove that the check sees something.
check_order() {
    local uses
    uses=$(awk '$3 == "U" { used[NR] = $2; user[NR] = $1 }
                $3 ~ /^[TDRB]$/ { home[$2] = $1 }
                END { for (i in used) if (used[i] in home) print user[i], home[used[i]] }')
    grep -q "^$1.* $2" <<<"$uses" || { echo "nm does not show which files use each other"; return 1; }
    tsort <<<"$uses" >/dev/null # it fails with the files of a circle
}
