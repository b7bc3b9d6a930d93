/*  tunnel_rule - finds a tunnel that has replaced a direct path */
#include "actors/anomalies/rules.h"

#include <stdio.h>

enum {
    MINUTES = 10,
    GAP_MINUTES = 3,             /* a tunnel that is not seen for longer begins anew */
    USUAL_MINUTES = 24 * 60,     /* after this time, the tunnel is the usual way */
    FORGET_MINUTES = 7 * 24 * 60 /* a path that no job uses */
};

/*  A path that was direct. */
typedef struct {
    int64_t seen;  /* the last minute in which it worked */
    int64_t since; /* with tunnel: the first minute of that */
    bool tunnel;
} route_t;

void rules_note_path (rules_t *self, const rules_path_t *path)
{
    if (path->kind == PATH_NONE) /* the job has an event for that */
        return;
    bool tunnel = path->kind != PATH_DIRECT && path->kind != PATH_PROXY;
    route_t *route = cases_upsert (&self->routes, sizeof *route, tunnel ? 0 : RULES_CASES_MAX,
                                   CASE_KEY (path->worker, path->other));
    if (!route)
        return;
    if (!route->tunnel || self->minute - route->seen > GAP_MINUTES)
        route->since = self->minute;
    route->tunnel = tunnel;
    route->seen = self->minute;
    if (!tunnel || self->minute - route->since < MINUTES)
        return;
    char detail[100];
    bool back = path->kind == PATH_BACK;
    const char *host = worker_name_check (path->via) ? path->via : "another node";
    snprintf (detail, sizeof detail, "tunnel to %s", path->other_site);
    rules_find (
        self, ANOMALY_WORSE_PATH, path->site, detail,
        "%s had a direct path to %s in site %s. For %d minutes it has used a tunnel %s%.63s "
        "instead. To see why: nexus worker paths %s",
        path->worker, path->other, path->other_site, (int)(self->minute - route->since),
        back ? "that the other side opens" : "through ", back ? "" : host, path->worker);
}

void tunnel_rule_end_minute (rules_t *self)
{
    for (size_t i = self->routes.count; i-- > 0;) {
        const route_t *route = self->routes.items[i].value;
        if (self->minute - route->seen > FORGET_MINUTES ||
            (route->tunnel && route->seen - route->since > USUAL_MINUTES))
            cases_remove (&self->routes, i);
    }
}

void tunnel_rule_excuse (rules_t *self)
{
    for (size_t i = 0; i < self->routes.count; i++)
        ((route_t *)self->routes.items[i].value)->tunnel = false;
}
