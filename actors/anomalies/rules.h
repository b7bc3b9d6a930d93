/*  rules - finds anomalies in traffic, refusals and connections

    Four rules are here. The fifth, new_place, needs no time, and its memory must last. So the ledger
    applies it (apply_anomalies.c). docs/details/anomalies.md has all thresholds.

        rules_note_traffic (&rules, "w1", &traffic);      whenever something is seen
        rules_end_minute (&rules);                        once a minute
        ... rules.findings ...                            what must be raised
        rules_clear_findings (&rules);

    A cause that lasts is found again every few minutes. The ledger raises it once an hour.

    Pure: no I/O, no clock. Each table has a limit, and forgets what is no longer seen.
*/
#pragma once

#include "actors/anomalies/cases.h"
#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/messages/traffic.h"
#include "transport/paths/path.h"

enum { RULES_CASES_MAX = 65536, RULES_GUESSERS_MAX = 4096, RULES_NAME_SIZE = 64 };

/*  All zero at the start. */
typedef struct {
    ARRAY (finding_t) findings; /* at most ANOMALY_BATCH_MAX; their texts are in the arena */
    arena_t arena;
    int64_t minute; /* how many have ended */
    cases_t found;  /* causes that were found lately */
    cases_t sites, guessers, streams, routes, nodes;
} rules_t;

/*  The way from a worker to another one. */
typedef struct {
    const char *worker, *site;
    const char *other, *other_site;
    path_kind_t kind;
    const char *via;
} rules_path_t;

/*  A node that has connected to this master. */
typedef struct {
    const char *name;
    const char *master; /* the name of this master */
    bool is_master;
    bool up;              /* false: it has disconnected */
    uint64_t incarnation; /* changes when it restarts */
    uint64_t rotations;   /* of its key */
    bool expected;        /* a drill or a rotation is the reason */
} rules_connection_t;

/*  Takes the report of a worker. */
void rules_note_traffic (rules_t *self, const char *worker, const site_traffic_t *traffic);
/*  Takes a path that is in use. Call it once a minute for each one. */
void rules_note_path (rules_t *self, const rules_path_t *path);
/*  Takes what any master has refused. */
void rules_note_refusal (rules_t *self, const refusal_t *refusal);
void rules_note_connection (rules_t *self, const rules_connection_t *connection, int64_t now_ms);

void rules_end_minute (rules_t *self);
/*  Forgets for how long paths have been worse, because a drill is the reason. */
void rules_excuse_paths (rules_t *self);

void rules_clear_findings (rules_t *self);
void rules_free (rules_t *self);

/*  ---- for the files of the rules ----------------------------------------------------------- */

/*  Adds a finding, unless its cause was found lately. */
void rules_find (rules_t *self, anomaly_rule_t rule, const char *subject, const char *detail,
                 const char *format, ...) __attribute__ ((format (printf, 5, 6)));
void rules_copy_name (char name[RULES_NAME_SIZE], const char *text);

void traffic_rule_note (rules_t *self, const char *site, const byte_counts_t *counts);
void traffic_rule_end_minute (rules_t *self);
void rate_rule_note (rules_t *self, const char *worker, const site_traffic_t *traffic);
void rate_rule_end_minute (rules_t *self);
void rate_rule_excuse (rules_t *self);
void tunnel_rule_end_minute (rules_t *self);
void tunnel_rule_excuse (rules_t *self);
void guessing_rule_end_minute (rules_t *self);
void flapping_rule_end_minute (rules_t *self);
