/*  memory_bell - wakes a process that reads a ring (memory_ring.h), and brings it descriptors

    A bell is a Unix datagram socket with a random abstract name. Unlike an eventfd, it needs no
    descriptor in common, so the sleeper cannot make the caller block. No function blocks.
*/
#pragma once

#include "runtime/record/record.h"

#include <sys/types.h>

/*  Opens a bell. With NULL it has no name: it only sends, as a worker's must (shared_memory.h).
    Returns the descriptor, or -1. */
int memory_bell_open (record_key_t *ret_name);
/*  Sends a datagram, with the descriptor passed unless that is -1. A failure is ignored. */
void memory_bell_send (int fd, const record_key_t *name, const void *data, size_t size, int passed);
/*  Sends an empty datagram. */
void memory_bell_ring (int fd, const record_key_t *name);
/*  Receives a datagram and returns its size, or -1. Sets *ret_passed to its descriptor, or to -1. */
ssize_t memory_bell_receive (int fd, void *data, size_t size, int *ret_passed);
