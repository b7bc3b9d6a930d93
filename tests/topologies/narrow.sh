# shellcheck shell=bash
# A network with a small MTU and no ICMP, for tests that have sourced internet.sh.

# single_packets MACHINE INTERFACE: its new connections send single packets, as on a wire, so that a firewall can see
# their size.
single_packets() { ip -n "$1" link set "$2" gso_max_segs 1; }
# narrow MACHINE [BYTES]: the internet silently loses its packets of more than 1,280 bytes, in both directions.
narrow() {
    nft "add table inet narrow
        add chain inet narrow lost { type filter hook forward priority filter; }
        add rule inet narrow lost iifname to-$1 meta length > ${2:-1280} counter drop
        add rule inet narrow lost oifname to-$1 meta length > ${2:-1280} counter drop"
}
expect_lost_packets() { expect 0 'packets [1-9]' nft list table inet narrow; }
