/*  guessing_rule - finds an address from which unknown keys or invalid tokens keep coming */
#include "actors/anomalies/rules.h"
#include "transport/origin.h"

#include <inttypes.h>
#include <stdio.h>

enum { MINUTES = 5, KEYS_PER_MINUTE = 30, TOKENS_PER_MINUTE = 10, CANDIDATES = 8 };

typedef struct {
    char address[RULES_NAME_SIZE];
    uint64_t keys, tokens;         /* in this minute */
    uint64_t all_keys, all_tokens; /* in the minutes before ... */
    unsigned minutes;              /* ... that have all reached a threshold */
} guesser_t;

/*  One machine can use all addresses of an IPv6 /64. */
static bool name_sender (const char *address, char name[ORIGIN_TEXT_MAX])
{
    char host[ORIGIN_TEXT_MAX];
    origin_t origin;
    if (!origin_of_host (address, &origin))
        return false;
    bool whole = !strchr (origin_host (&origin, host), ':') || origin_is_local (&origin);
    if (!whole)
        memset (origin.address + 8, 0, 8);
    snprintf (name, ORIGIN_TEXT_MAX, "%.50s%s", origin_host (&origin, host), whole ? "" : "/64");
    return true;
}

static uint64_t weigh (const guesser_t *guesser)
{
    return guesser->keys + guesser->tokens + guesser->all_keys + guesser->all_tokens;
}

/*  Many addresses that try once must not push out one that keeps trying. */
static void evict (cases_t *guessers, const record_key_t *key)
{
    size_t first = (size_t)(key->bytes[30] << 8 | key->bytes[31]), least = first % guessers->count;
    for (size_t k = 1; k < CANDIDATES; k++) {
        size_t i = (first + k) % guessers->count;
        if (weigh (guessers->items[i].value) < weigh (guessers->items[least].value))
            least = i;
    }
    cases_remove (guessers, least);
}

void rules_note_refusal (rules_t *self, const refusal_t *refusal)
{
    char name[ORIGIN_TEXT_MAX];
    if (!name_sender (refusal->address, name))
        return;
    record_key_t key = CASE_KEY (name);
    if (self->guessers.count == RULES_GUESSERS_MAX && !key_table_find (&self->guessers, &key))
        evict (&self->guessers, &key);
    guesser_t *guesser = cases_upsert (&self->guessers, sizeof *guesser, RULES_GUESSERS_MAX, key);
    rules_copy_name (guesser->address, name);
    guesser->keys += refusal->keys;
    guesser->tokens += refusal->tokens;
}

void guessing_rule_end_minute (rules_t *self)
{
    for (size_t i = self->guessers.count; i-- > 0;) {
        guesser_t *guesser = self->guessers.items[i].value;
        if (guesser->keys < KEYS_PER_MINUTE && guesser->tokens < TOKENS_PER_MINUTE) {
            cases_remove (&self->guessers, i);
            continue;
        }
        guesser->all_keys += guesser->keys;
        guesser->all_tokens += guesser->tokens;
        guesser->keys = guesser->tokens = 0;
        if (++guesser->minutes >= MINUTES)
            rules_find (self, ANOMALY_GUESSING, guesser->address, "",
                        "the masters have refused %" PRIu64 " handshakes with unknown keys and "
                        "%" PRIu64 " tokens from %s in %u minutes. If a node or a client of yours "
                        "is there, renew its key or token; otherwise block the address",
                        guesser->all_keys, guesser->all_tokens, guesser->address, guesser->minutes);
    }
}
