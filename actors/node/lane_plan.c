#include "actors/node/lane_plan.h"

#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define USUAL_PORT     7500
#define USUAL_ENDPOINT "tcp://*:7500"

/*  A link would wait a second for the port, in case its own old socket still has it. */
static bool is_free (uint16_t port)
{
    const struct sockaddr_in any = {.sin_family = AF_INET, .sin_port = htons (port)};
    const int yes = 1;
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd == -1)
        return false;
    bool bound = setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) == 0 &&
                 bind (fd, (const struct sockaddr *)&any, sizeof any) == 0;
    close (fd);
    return bound;
}

static bool takes_loopback (const char *endpoint)
{
    static const char *const starts[] = {"tcp://*:", "tcp://0.0.0.0:", "tcp://127.0.0.1:"};
    for (size_t i = 0; i < sizeof starts / sizeof starts[0]; i++)
        if (strncmp (endpoint, starts[i], strlen (starts[i])) == 0)
            return true;
    return false;
}

bool lane_plan_move (lane_plan_t *self)
{
    if (!self->may_move)
        return false;
    *self = (lane_plan_t){.endpoints = {"tcp://*:*"}, .count = 1};
    return true;
}

lane_plan_t lane_plan (const lane_config_t *config)
{
    const char *wanted = config->bind ? config->bind : "";
    if (!*wanted || strcmp (wanted, "none") == 0)
        return (lane_plan_t){.count = 0};
    if (strcmp (wanted, "auto") != 0)
        return (lane_plan_t){.endpoints = {wanted, "tcp://127.0.0.1:*"},
                             .count = takes_loopback (wanted) ? 1 : 2};
    lane_plan_t plan = {.endpoints = {USUAL_ENDPOINT}, .count = 1, .may_move = true};
    if (!is_free (USUAL_PORT))
        lane_plan_move (&plan);
    return plan;
}
