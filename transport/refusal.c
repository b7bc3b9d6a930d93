/*  refusal - tells the actor "anomalies" of a master about a key or a token that was refused */
#include "transport/refusal.h"

#include "transport/origin.h"

#include <stdio.h>

#define RECORD_SELF refusal_t
RECORD_DEFINE (refusal, 644, 0, "Keys and tokens from one address that were refused.", REFUSAL)
#undef RECORD_SELF

/*  Behind the door, libzmq knows only an alias of the address. */
static void report (context_t *ctx, const char *address, refusal_t refusal)
{
    char host[ORIGIN_TEXT_MAX];
    address_t to = address_local ("anomalies", 0);
    origin_t origin;
    snprintf (host, sizeof host, "%.*s", (int)strcspn (address, " "), address);
    if (!origin_of_host (host, &origin))
        return;
    refusal.address = origin_host (&origin, host);
    context_send (ctx, &to, &refusal_record, &refusal);
}

void refusal_report_key (context_t *ctx, const char *address)
{
    report (ctx, address, (refusal_t){.keys = 1});
}

void refusal_report_token (context_t *ctx, const char *address)
{
    report (ctx, address, (refusal_t){.tokens = 1});
}
