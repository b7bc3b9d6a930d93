/*  Several actors may need the connection to one peer: see link_dial.held. */
#include "transport/link/link_dial.h"

static bool remove_holder (dial_t *dial, const address_t *actor)
{
    for (size_t i = 0; i < dial->holders.count; i++)
        if (address_equal (&dial->holders.items[i], actor)) {
            array_remove_unordered (&dial->holders, i);
            return true;
        }
    return false;
}

bool holders_need (const dial_t *dial)
{
    return dial->permanent || dial->holders.count;
}

void holders_add (link_t *self, peer_t *peer, const address_t *actor)
{
    dial_t *dial = peer->dial;
    if (!actor) {
        dial->permanent = true;
        return;
    }
    if (!remove_holder (dial, actor))
        context_watch (self->ctx, actor);
    *array_add (&dial->holders) = *actor;
}

bool holders_hang_up (peer_t *peer, const address_t *actor)
{
    if (peer->dial && !remove_holder (peer->dial, actor))
        peer->dial->permanent = false;
    return !peer->dial || !holders_need (peer->dial);
}

bool holders_end (peer_t *peer, const address_t *actor)
{
    return peer->dial && remove_holder (peer->dial, actor) && !holders_need (peer->dial);
}
