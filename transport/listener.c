/*  listener - opens a listening TCP socket */
#include "transport/listener.h"

#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static bool is_any (const char *bind)
{
    return !strcmp (bind, "0.0.0.0") || !strcmp (bind, "::") || !strcmp (bind, "*");
}

static int listen_on (const listener_config_t *self, const struct addrinfo *address,
                      nexus_error_t *error)
{
    /*  For one second the kernel does not pass on connections that have sent nothing. So a client
        that starts TLS is never among the silent connections, which are closed first. */
    const int yes = 1, no = 0, second = 1;
    int fd = socket (address->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd >= 0 && address->ai_family == AF_INET6)
        (void)setsockopt (fd, IPPROTO_IPV6, IPV6_V6ONLY, &no, sizeof (no));
    if (fd >= 0 && setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof (yes)) == 0 &&
        setsockopt (fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, &second, sizeof (second)) == 0 &&
        bind (fd, address->ai_addr, address->ai_addrlen) == 0 && listen (fd, SOMAXCONN) == 0)
        return fd;
    int why = errno;
    if (fd >= 0)
        close (fd);
    if (why == EADDRINUSE)
        return nexus_error_set (
            error, NEXUS_EXISTS,
            "%s can't listen on %s port %" PRIu64 ": another program uses this port already "
            "(ss -ltnp shows which); stop it, or set %s to another port, or to 0 for any free one",
            self->name, self->bind, self->port, self->port_setting);
    return nexus_error_set (
        error, NEXUS_IO, "%s can't listen on %s port %" PRIu64 ": %s; see %s and %s", self->name,
        self->bind, self->port, strerror (why), self->bind_setting, self->port_setting);
}

static int find_port (int fd, uint16_t *ret_port)
{
    struct sockaddr_storage address;
    socklen_t size = sizeof (address);
    char port[16];
    if (getsockname (fd, (struct sockaddr *)&address, &size) ||
        getnameinfo ((struct sockaddr *)&address, size, NULL, 0, port, sizeof (port),
                     NI_NUMERICSERV))
        return -1;
    *ret_port = (uint16_t)strtoul (port, NULL, 10);
    return 0;
}

static int listen_at (const listener_config_t *self, const char *host, nexus_error_t *error)
{
    const struct addrinfo hints = {.ai_family = AF_UNSPEC,
                                   .ai_socktype = SOCK_STREAM,
                                   .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    char port[24];
    snprintf (port, sizeof (port), "%" PRIu64, self->port);
    int rc = getaddrinfo (host, port, &hints, &found);
    if (rc)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "%s can't listen on \"%s\": %s; set %s to an address of this machine", self->name, host,
            gai_strerror (rc), self->bind_setting);
    int fd = listen_on (self, found, error);
    freeaddrinfo (found);
    return fd;
}

/*  Takes only IPv4 if the machine has no IPv6, or if another program has the port for IPv6 and
    the user has not asked for IPv6. */
static int listen_everywhere (const listener_config_t *self, nexus_error_t *error)
{
    nexus_error_t own;
    error = error ? error : &own;
    int fd = listen_at (self, "::", error);
    if (fd >= 0 || (error->code == NEXUS_EXISTS && !strcmp (self->bind, "::")))
        return fd;
    return listen_at (self, "0.0.0.0", error);
}

int listener_open (const listener_config_t *self, uint16_t *ret_port, nexus_error_t *error)
{
    const char *bind = self->bind && *self->bind ? self->bind : "127.0.0.1";
    int fd = is_any (bind) ? listen_everywhere (self, error) : listen_at (self, bind, error);
    if (fd >= 0 && find_port (fd, ret_port)) {
        nexus_error_set (error, NEXUS_IO, "%s can't start: %s", self->name, strerror (errno));
        close (fd);
        fd = -1;
    }
    return fd;
}

void listener_address (const char *bind, uint16_t port, char text[190])
{
    bool any = is_any (bind);
    bool six = !any && strchr (bind, ':');
    snprintf (text, 190, "%s%.150s%s:%u", six ? "[" : "", any ? "127.0.0.1" : bind, six ? "]" : "",
              port);
}
