/*  passing - sends descriptors with a message on a Unix socket. Uses system calls only, and does not wait. */
#pragma once

#include <sys/types.h>

enum { PASSING_MAX = 3 };

/*  Both return the size of the message, or -1 with errno. The first -1 ends a list of descriptors. */
ssize_t passing_send (int socket, const void *data, size_t size, const int fds[PASSING_MAX]);
ssize_t passing_receive (int socket, void *data, size_t size, int ret_fds[PASSING_MAX]);
void passing_close (const int fds[PASSING_MAX]);
