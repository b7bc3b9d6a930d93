/*  echo - the actor of a worker that answers the leader's tests of its link */
#include "actors/meter/echo.h"

#include "actors/protocol/messages/link_test.h"

typedef struct {
    uint8_t zeros[ECHO_BYTES_MAX]; /* encryption keeps them from being compressed on the way */
} echo_t;

static void echo_receive (void *state, context_t *ctx, const message_t *message)
{
    const echo_t *self = state;
    const echo_ask_t *ask = message_body (message, echo_ask);
    if (message->role == ROLE_MASTER && ask && ask->wanted <= sizeof (self->zeros))
        context_reply (ctx, message, &echo_answer_record,
                       &(echo_answer_t){{self->zeros, (size_t)ask->wanted}});
}

const behaviour_t echo_behaviour = {
    .name = "echo",
    .state_size = sizeof (echo_t),
    .receive = echo_receive,
};
