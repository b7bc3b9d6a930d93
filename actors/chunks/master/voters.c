/*  voters - the masters of the cluster, and when a majority of them has a chunk */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/ledger.h"

size_t voters_find (voters_t *self, const record_key_t *key)
{
    size_t i = 0;
    while (i < self->count && !record_key_equal (&self->items[i].key, key))
        i++;
    if (i == self->count && i < VOTERS_MAX)
        self->items[self->count++].key = *key;
    return i;
}

static void set_votes (voters_t *self, const record_key_t *key, bool votes, bool outgoing)
{
    size_t i = voters_find (self, key);
    if (i == VOTERS_MAX)
        return;
    self->items[i].votes = votes;
    self->items[i].votes_outgoing = outgoing;
}

void voters_read (chunks_t *self, context_t *ctx)
{
    nexus_error_t error;
    arena_t arena;
    cluster_conf_t conf = {0};
    arena_init (&arena, 0, NULL, 0);
    tables_txn_t *txn = tables_begin (self->args->tables, false, &error);
    int rc = txn ? ledger_get_conf (txn, &arena, &conf, &error) : -1;
    tables_abort (&txn);
    if (rc) {
        log_warning (context_log (ctx), "the list of masters can't be read",
                     LOG_TEXT ("why", error.text));
        arena_reset (&arena);
        return;
    }
    for (size_t i = 0; i < self->voters.count; i++)
        self->voters.items[i].votes = self->voters.items[i].votes_outgoing = false;
    for (size_t i = 0; i < conf.members.count; i++)
        set_votes (&self->voters, &conf.members.items[i].key, conf.members.items[i].voter,
                   conf.members.items[i].outgoing);
    for (size_t i = 0; !conf.members.count && i < self->args->master_count; i++)
        set_votes (&self->voters, &self->args->masters[i].key,
                   self->args->masters[i].role == MASTER_VOTER, false);
    size_t members = conf.members.count ? conf.members.count : self->args->master_count;
    self->fetcher.alone = members < 2;
    arena_reset (&arena);
}

bool voters_are_majority (const voters_t *self, voter_set_t set)
{
    int incoming = 0, outgoing = 0; /* how many more have it than have it not */
    bool joint = false;
    for (size_t i = 0; i < self->count; i++) {
        int vote = set >> i & 1 ? 1 : -1;
        incoming += self->items[i].votes ? vote : 0;
        outgoing += self->items[i].votes_outgoing ? vote : 0;
        joint |= self->items[i].votes_outgoing;
    }
    return incoming > 0 && (!joint || outgoing > 0);
}
