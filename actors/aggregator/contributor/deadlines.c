/*  deadlines - how long a rank waits, and what it says meanwhile */
#include "actors/aggregator/contributor/deadlines.h"

#include "actors/protocol/rules/hang.h"
#include "actors/protocol/rules/preparation.h"

#include <stdio.h>
#include <string.h>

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

/*  These waits have limits of their own. */
static bool stops_all_limits (const char *cause)
{
    return preparation_is_cause (cause) || is_like (cause, REASON_HANG ":");
}

void deadlines_set_cause (deadlines_t *self, int64_t now_ns, const char *cause)
{
    cause = cause ? cause : "";
    if (self->cause[0])
        self->caused_ns = now_ns;
    if (stops_all_limits (self->cause))
        self->prepared_ns = now_ns;
    if (!is_like (self->cause, cause))
        self->changed_ns = now_ns;
    snprintf (self->cause, sizeof (self->cause), "%s", cause);
}

bool deadlines_is_over (const deadlines_t *self, int64_t now_ns, int64_t since_ns, int64_t limit_ms)
{
    if (stops_all_limits (self->cause))
        return false;
    if (since_ns < self->prepared_ns)
        since_ns = self->prepared_ns;
    if (limit_ms)
        return now_ns - since_ns >= MS_TO_NS (limit_ms);
    if (since_ns < self->caused_ns)
        since_ns = self->caused_ns;
    return !self->cause[0] && now_ns - since_ns >= MS_TO_NS (DEFAULT_MS);
}

long long deadlines_limit_s (int64_t limit_ms)
{
    return (limit_ms ? limit_ms : DEFAULT_MS) / 1000;
}

void deadlines_explain (const deadlines_t *self, const char *setting, char text[DEADLINES_TEXT_MAX])
{
    if (self->cause[0])
        snprintf (text, DEADLINES_TEXT_MAX,
                  ". %s has ended the wait; remove it to wait until this is over: %s", setting,
                  self->cause);
    else
        snprintf (text, DEADLINES_TEXT_MAX, ". %s sets this limit", setting);
}

bool deadlines_is_line_due (const deadlines_t *self, int64_t now_ns, int64_t since_ns)
{
    if (!self->cause[0] || now_ns - since_ns < MS_TO_NS (SAY_MS) ||
        now_ns - self->changed_ns < MS_TO_NS (SETTLE_MS))
        return false;
    int64_t pause_ms = is_like (self->said, self->cause) ? AGAIN_MS : OTHER_MS;
    return !self->said[0] || now_ns - self->said_ns >= MS_TO_NS (pause_ms);
}

void deadlines_log_wait (deadlines_t *self, log_t *log, int64_t now_ns, int64_t since_ns,
                         const char *whom)
{
    log_warning (log, "this rank waits", LOG_TEXT ("for", whom), LOG_TEXT ("reason", self->cause));
    if (!self->said[0])
        self->since_ns = since_ns;
    snprintf (self->said, sizeof (self->said), "%.63s", self->cause);
    self->said_ns = now_ns;
}

void deadlines_log_success (deadlines_t *self, log_t *log, int64_t now_ns)
{
    if (self->said[0])
        log_warning (log, "this rank continues",
                     LOG_INT ("waited_s", NS_TO_MS (now_ns - self->since_ns) / 1000));
    self->said[0] = '\0';
}
