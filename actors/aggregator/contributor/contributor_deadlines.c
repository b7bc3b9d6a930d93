/*  contributor_deadlines - how long a rank waits, and what it says meanwhile

    The view says if the rank has to wait for a lost worker, a path or a master. Default time limits
    begin anew when that is over. A limit that the user has set does that only for a rank that is
    preparing. */
#include "actors/aggregator/contributor/contributor_private.h"

#include "actors/protocol/preparation.h"

#include <stdio.h>

enum {
    DEFAULT_MS = 300000,
    SAY_MS = 15000,   /* a shorter wait is not worth a line */
    SETTLE_MS = 5000, /* when a network returns, causes follow each other quickly */
    OTHER_MS = 30000,
    AGAIN_MS = 600000,
};

/*  The first word of a cause stays the same while its figures change. */
static bool is_like (const char *a, const char *b)
{
    return !strncmp (a, b, strcspn (b, ":") + 1);
}

void deadlines_set_cause (contributor_t *self, int64_t now_ns, const char *cause)
{
    cause = cause ? cause : "";
    if (preparation_is_cause (self->waits.cause))
        self->waits.prepared_ns = now_ns;
    if (!is_like (self->waits.cause, cause))
        self->waits.changed_ns = now_ns;
    snprintf (self->waits.cause, sizeof (self->waits.cause), "%s", cause);
}

bool deadlines_is_over (const contributor_t *self, int64_t now_ns, int64_t since_ns,
                        int64_t limit_ms)
{
    if (preparation_is_cause (self->waits.cause))
        return false;
    if (since_ns < self->waits.prepared_ns)
        since_ns = self->waits.prepared_ns;
    if (limit_ms)
        return now_ns - since_ns >= MS_TO_NS (limit_ms);
    if (since_ns < self->waits.caused_ns)
        since_ns = self->waits.caused_ns;
    return !self->waits.cause[0] && now_ns - since_ns >= MS_TO_NS (DEFAULT_MS);
}

long long deadlines_limit_s (int64_t limit_ms)
{
    return (limit_ms ? limit_ms : DEFAULT_MS) / 1000;
}

void deadlines_explain (const contributor_t *self, const char *setting,
                        char text[DEADLINES_TEXT_MAX])
{
    if (self->waits.cause[0])
        snprintf (text, DEADLINES_TEXT_MAX,
                  ". %s has ended the wait; remove it to wait until this is over: %s", setting,
                  self->waits.cause);
    else
        snprintf (text, DEADLINES_TEXT_MAX, ". %s sets this limit", setting);
}

/*  Returns since when the program has made no progress; -1 if it does not wait. */
static int64_t find_start (const contributor_t *self, const open_t **ret_open)
{
    int64_t since_ns = self->join ? self->join_since_ns : -1;
    *ret_open = NULL;
    for (size_t i = 0; i < self->open.count; i++) {
        const open_t *open = self->open.items[i];
        if (open->call != &self->leaving && open->progress_ns > since_ns) {
            since_ns = open->progress_ns;
            *ret_open = open;
        }
    }
    return since_ns;
}

void deadlines_tick (contributor_t *self, context_t *ctx)
{
    contributor_waits_t *waits = &self->waits;
    log_t *log = self->args->notices ? self->args->notices : context_log (ctx);
    int64_t now_ns = context_now (ctx);
    const open_t *open;
    int64_t since_ns = find_start (self, &open);
    bool is_long = since_ns >= 0 && now_ns - since_ns >= MS_TO_NS (SAY_MS);
    if (waits->cause[0])
        waits->caused_ns = now_ns;
    if (waits->said[0] && self->succeeded != waits->succeeded) {
        log_warning (log, "this rank continues",
                     LOG_INT ("waited_s", NS_TO_MS (now_ns - waits->since_ns) / 1000));
        waits->said[0] = '\0';
    }
    if (!waits->cause[0] || !is_long || now_ns - waits->changed_ns < MS_TO_NS (SETTLE_MS) ||
        (waits->said[0] &&
         now_ns - waits->said_ns <
             MS_TO_NS (is_like (waits->said, waits->cause) ? AGAIN_MS : OTHER_MS)))
        return;
    char whom[300];
    contributor_waits_for (self, open, whom);
    log_warning (log, "this rank waits", LOG_TEXT ("for", whom), LOG_TEXT ("reason", waits->cause));
    if (!waits->said[0])
        waits->since_ns = since_ns;
    snprintf (waits->said, sizeof (waits->said), "%.63s", waits->cause);
    waits->said_ns = now_ns;
    waits->succeeded = self->succeeded;
}
