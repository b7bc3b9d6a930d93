/*  survey_nodes - the workers by site, the masters and the map, as the ledger has them */
#pragma once

#include "actors/protocol/tables/site_map.h"

typedef struct {
    const char *name;
    const worker_t **workers; /* those that send heartbeats and can test addresses */
    size_t count;
} survey_site_t;

/*  All zero: empty. */
typedef struct {
    arena_t arena;
    site_map_t map;
    worker_t *workers; /* by key */
    master_t *masters;
    survey_site_t *sites; /* of all workers, by name */
    size_t worker_count, master_count, site_count;
} survey_nodes_t;

/*  Reads into a zeroed *self; free self->arena afterwards, also if it returns -1. */
int survey_nodes_read (survey_nodes_t *self, tables_txn_t *txn, nexus_error_t *error);

/*  These return NULL if there is none. */
const survey_site_t *survey_nodes_find_site (const survey_nodes_t *self, const char *name);
const worker_t *survey_nodes_find_worker (const survey_nodes_t *self, const record_key_t *key);
const master_t *survey_nodes_find_master (const survey_nodes_t *self, const char *name);


/*  Returns true if the worker has a rank or an aggregator. */
bool survey_worker_has_work (tables_txn_t *txn, const worker_t *worker);
