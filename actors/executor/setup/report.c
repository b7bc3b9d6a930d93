/*  report - what the preparer tells its worker */
#include "actors/executor/setup/report.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

typedef union {
    struct cmsghdr header;
    char bytes[CMSG_LEN (sizeof (int))]; /* without padding, so that no second descriptor fits */
} control_t;

void report_send (report_kind_t kind, const char *text, int fd)
{
    char first = (char)kind, copy[REPORT_TEXT_MAX];
    size_t size = strnlen (text, sizeof (copy) - 1);
    struct iovec parts[] = {{&first, 1}, {memcpy (copy, text, size), size}};
    control_t control = {.header = {.cmsg_len = sizeof (control.bytes),
                                    .cmsg_level = SOL_SOCKET,
                                    .cmsg_type = SCM_RIGHTS}};
    memcpy (CMSG_DATA (&control.header), &fd, sizeof (fd));
    struct msghdr message = {.msg_iov = parts,
                             .msg_iovlen = 2,
                             .msg_control = fd < 0 ? NULL : &control,
                             .msg_controllen = fd < 0 ? 0 : sizeof (control.bytes)};
    sendmsg (STDIN_FILENO, &message, MSG_NOSIGNAL);
}

int report_receive (int socket, report_t *ret_report)
{
    control_t control;
    struct iovec parts[] = {{&ret_report->kind, 1}, {ret_report->text, REPORT_TEXT_MAX - 1}};
    struct msghdr message = {.msg_iov = parts,
                             .msg_iovlen = 2,
                             .msg_control = &control,
                             .msg_controllen = sizeof (control.bytes)};
    ssize_t size = recvmsg (socket, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    if (size < 0)
        return errno == EAGAIN || errno == EINTR ? 0 : -1;
    ret_report->fd = -1;
    if (message.msg_controllen >= sizeof (control.bytes) && control.header.cmsg_type == SCM_RIGHTS)
        memcpy (&ret_report->fd, CMSG_DATA (&control.header), sizeof (int));
    if (!size && ret_report->fd >= 0)
        close (ret_report->fd);
    ret_report->text[size ? size - 1 : 0] = 0;
    return size ? 1 : -1;
}
