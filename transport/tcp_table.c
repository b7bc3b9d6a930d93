/*  tcp_table - the TCP sockets of this machine, as /proc/net/tcp and tcp6 list them */
#include "transport/tcp_table.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/*  The kernel prints each 4 bytes of an address as a number in the machine's byte order. */
static bool read_address (const char *hex, uint8_t address[16])
{
    size_t words = strlen (hex) / 8;
    if (words != 1 && words != 4)
        return false;
    memset (address, 0, 16);
    address[10] = address[11] = 0xff;
    for (size_t i = 0; i < words; i++) {
        char digits[9] = "";
        memcpy (digits, hex + 8 * i, 8);
        uint32_t word = (uint32_t)strtoul (digits, NULL, 16);
        memcpy (address + 4 * (4 - words + i), &word, 4);
    }
    return true;
}

static void read_file (tcp_table_t *self, const char *path, bool only_listeners)
{
    char line[512], local[33], remote[33], local_port[5], remote_port[5], state[3], inode[21];
    FILE *file = fopen (path, "re");
    while (file && fgets (line, sizeof (line), file)) {
        tcp_socket_t row;
        if (sscanf (line, "%*s %32[0-9A-F]:%4s %32[0-9A-F]:%4s %2s %*s %*s %*s %*s %*s %20s", local,
                    local_port, remote, remote_port, state, inode) != 6 ||
            !read_address (local, row.local) || !read_address (remote, row.remote))
            continue;
        row.local_port = (uint16_t)strtoul (local_port, NULL, 16);
        row.remote_port = (uint16_t)strtoul (remote_port, NULL, 16);
        row.state = (uint8_t)strtoul (state, NULL, 16);
        row.inode = strtoull (inode, NULL, 10);
        if (!only_listeners || row.state == TCP_LISTEN)
            *array_add (self) = row;
    }
    if (file)
        (void)fclose (file);
}

void tcp_table_read (tcp_table_t *self)
{
    read_file (self, "/proc/net/tcp", false);
    read_file (self, "/proc/net/tcp6", false);
}

void tcp_table_read_listeners (tcp_table_t *self)
{
    read_file (self, "/proc/net/tcp", true);
    read_file (self, "/proc/net/tcp6", true);
}
