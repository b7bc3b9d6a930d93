#include "transport/descriptors.h"

#include <stdint.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <unistd.h>

size_t descriptors_share (size_t max, unsigned part)
{
    struct rlimit files = {.rlim_cur = 1024};
    (void)getrlimit (RLIMIT_NOFILE, &files);
    rlim_t share = files.rlim_cur < part ? 1 : files.rlim_cur / part;
    return share < max ? (size_t)share : max;
}

bool descriptor_is_spare (int fd)
{
    return fd >= 0 && (size_t)fd < descriptors_share (SIZE_MAX, 2);
}

bool descriptors_have_spare (void)
{
    int fd = eventfd (0, EFD_CLOEXEC);
    if (fd != -1)
        close (fd);
    return descriptor_is_spare (fd);
}
