/*  downloads - how much a process has downloaded

    Linux does not count recv among the bytes that a process reads, and a downloader may collect many megabytes
    before it writes them. So the kernel is asked about each TCP socket (sock_diag).
*/
#pragma once

#include <stdint.h>
#include <sys/types.h>

/*  Returns the bytes that its open connections have received, or 0 if the kernel does not tell. Connections
    that have also sent much do not count: heartbeats and polling go both ways. */
int64_t downloads_count_bytes (pid_t pid);
