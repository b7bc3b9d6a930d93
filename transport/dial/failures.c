#include "transport/dial/failures.h"

#include "transport/connect/url.h"

#include <ctype.h>
#include <stdio.h>

static way_failure_t *find_failure (const failures_t *self, const way_name_t *way)
{
    for (size_t i = 0; i < self->count; i++)
        if (way_name_equal (&self->items[i].way, way))
            return &self->items[i];
    return NULL;
}

bool failures_note (failures_t *self, const way_name_t *way, const char *reason, bool vague)
{
    way_failure_t *failure = find_failure (self, way);
    if (!failure && self->count == RACE_WAYS_MAX)
        array_remove (self, 0);
    if (!failure)
        failure = array_add (self);
    else if (vague && failure->vague && failure->recent)
        return false;
    *failure = (way_failure_t){.way = *way, .recent = true, .vague = vague};
    snprintf (failure->reason, sizeof failure->reason, "%s", reason);
    return vague;
}

void failures_explain (failures_t *self, const way_name_t *way, const char *reason)
{
    way_failure_t *failure = find_failure (self, way);
    if (!failure || !failure->vague)
        return;
    snprintf (failure->reason, sizeof failure->reason, "%s", reason);
    failure->reason[0] = (char)tolower ((unsigned char)failure->reason[0]);
}

bool failures_have_recent (const failures_t *self, const way_name_t *way)
{
    const way_failure_t *failure = find_failure (self, way);
    return failure && failure->recent;
}

void failures_end (failures_t *self, const way_name_t *way)
{
    for (size_t i = self->count; i-- > 0;) {
        way_failure_t *failure = &self->items[i];
        failure->recent = false;
        if (failure->way.kind > way->kind || way_name_equal (&failure->way, way))
            array_remove (self, i);
    }
}

void failures_keep (failures_t *self, const endpoints_t *endpoints)
{
    for (size_t i = self->count; i-- > 0;)
        if (!endpoints_have (endpoints, self->items[i].way.endpoint))
            array_remove (self, i);
}

const char *failures_text (const failures_t *self, char *text, size_t size)
{
    static const char *const manners[] = {[WAY_DIRECT] = "",
                                          [WAY_PROXY] = " through the proxy",
                                          [WAY_WEBSOCKET] = " with a WebSocket"};
    size_t used = 0;
    *text = 0;
    for (size_t i = 0; i < self->count && used < size; i++) {
        const way_failure_t *failure = &self->items[i];
        const way_name_t *way = &failure->way;
        if (way->kind == WAY_DETOUR) /* the directory knows more about it */
            continue;
        const char *place = url_skip_scheme (*way->address ? way->address : way->endpoint);
        used += (size_t)snprintf (text + used, size - used, "%s%s%s: %s", used ? "; " : "", place,
                                  manners[way->kind], failure->reason);
    }
    return text;
}
