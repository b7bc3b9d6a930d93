#!/usr/bin/env bash
# The systemd units of the Debian package.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for unit in "$(dirname "$0")"/../../cmake/debian/*.service; do
    sed "s|/usr/bin|$(realpath "$1")|" "$unit" >"$work/${unit##*/}"
done

# By default systemd stops the worker if the kernel ends one rank, and NCCL cannot lock memory for InfiniBand.
for line in OOMPolicy=continue LimitMEMLOCK=infinity KillMode=mixed; do
    grep -qx "$line" "$work/nexus-worker.service" || { echo "the unit of a worker lacks $line" >&2; exit 1; }
done

# A setting that systemd does not know is only a warning.
if command -v systemd-analyze >/dev/null; then
    systemd-analyze verify --man=no "$work"/*.service >"$work/warnings" 2>&1 || true
    if grep -E 'nexus-(master|worker)' "$work/warnings"; then exit 1; fi
fi
