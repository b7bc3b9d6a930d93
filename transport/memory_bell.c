#include "transport/memory_bell.h"

#include "transport/memory_knock.h"

#include <sodium.h>
#include <unistd.h>

typedef union {
    struct cmsghdr header;
    char space[CMSG_SPACE (sizeof (int))];
} control_t;

static socklen_t find_address (const record_key_t *name, struct sockaddr_un *ret_address)
{
    memory_knock_t knock = {.mapped = 0};
    memcpy (knock.name, name->bytes, sizeof (knock.name));
    return memory_knock_address (&knock, ret_address);
}

int memory_bell_open (record_key_t *ret_name)
{
    int fd = socket (AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || !ret_name)
        return fd;
    struct sockaddr_un address;
    randombytes_buf (ret_name->bytes, sizeof (ret_name->bytes));
    socklen_t size = find_address (ret_name, &address);
    if (bind (fd, (struct sockaddr *)&address, size) == 0)
        return fd;
    close (fd);
    return -1;
}

void memory_bell_send (int fd, const record_key_t *name, const void *data, size_t size, int passed)
{
    control_t control = {.space = {0}};
    struct sockaddr_un address;
    struct iovec bytes = {(void *)data, size};
    struct msghdr message = {.msg_name = &address,
                             .msg_namelen = find_address (name, &address),
                             .msg_iov = &bytes,
                             .msg_iovlen = 1};
    if (passed >= 0) {
        control.header = (struct cmsghdr){
            .cmsg_len = CMSG_LEN (sizeof (int)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
        memcpy (CMSG_DATA (&control.header), &passed, sizeof (int));
        message.msg_control = &control;
        message.msg_controllen = sizeof (control);
    }
    (void)sendmsg (fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
}

void memory_bell_ring (int fd, const record_key_t *name)
{
    memory_bell_send (fd, name, "", 0, -1);
}

ssize_t memory_bell_receive (int fd, void *data, size_t size, int *ret_passed)
{
    control_t control;
    struct iovec bytes = {data, size};
    /*  With this length, the kernel installs one descriptor at most. */
    struct msghdr message = {.msg_iov = &bytes,
                             .msg_iovlen = 1,
                             .msg_control = &control,
                             .msg_controllen = CMSG_LEN (sizeof (int))};
    ssize_t received = recvmsg (fd, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    const struct cmsghdr *header = received < 0 ? NULL : CMSG_FIRSTHDR (&message);
    *ret_passed = -1;
    if (header && header->cmsg_level == SOL_SOCKET && header->cmsg_type == SCM_RIGHTS &&
        header->cmsg_len == CMSG_LEN (sizeof (int)))
        memcpy (ret_passed, CMSG_DATA (header), sizeof (int));
    return received;
}
