#include "actors/executor/session/passing.h"

#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

typedef union {
    struct cmsghdr header;
    char bytes[CMSG_SPACE (PASSING_MAX * sizeof (int))];
} rights_t;

ssize_t passing_send (int socket, const void *data, size_t size, const int fds[PASSING_MAX])
{
    rights_t rights = {.bytes = ""};
    size_t count = 0;
    while (count < PASSING_MAX && fds[count] >= 0)
        count++;
    rights.header.cmsg_level = SOL_SOCKET;
    rights.header.cmsg_type = SCM_RIGHTS;
    rights.header.cmsg_len = CMSG_LEN (count * sizeof (int));
    memcpy (CMSG_DATA (&rights.header), fds, count * sizeof (int));
    const struct msghdr message = {.msg_iov = &(struct iovec){(void *)data, size},
                                   .msg_iovlen = 1,
                                   .msg_control = &rights,
                                   .msg_controllen = rights.header.cmsg_len};
    return sendmsg (socket, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
}

ssize_t passing_receive (int socket, void *data, size_t size, int ret_fds[PASSING_MAX])
{
    rights_t rights = {.bytes = ""};
    struct msghdr message = {.msg_iov = &(struct iovec){data, size},
                             .msg_iovlen = 1,
                             .msg_control = &rights,
                             .msg_controllen = CMSG_LEN (PASSING_MAX * sizeof (int))};
    const ssize_t got = recvmsg (socket, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    for (size_t i = 0; i < PASSING_MAX; i++)
        ret_fds[i] = -1;
    if (rights.header.cmsg_type == SCM_RIGHTS)
        memcpy (ret_fds, CMSG_DATA (&rights.header), rights.header.cmsg_len - CMSG_LEN (0));
    return got;
}

void passing_close (const int fds[PASSING_MAX])
{
    for (size_t i = 0; i < PASSING_MAX && fds[i] >= 0; i++)
        close (fds[i]);
}
