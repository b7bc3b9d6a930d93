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
