/*  survey_nodes - the workers by site, the masters and the map, as the ledger has them */
#include "actors/survey/survey_nodes.h"

#include <stdlib.h>

/*  Within a site, workers with a lane come first: only they can be dialled. */
static int compare_workers (const void *a, const void *b)
{
    const worker_t *x = *(const worker_t *const *)a, *y = *(const worker_t *const *)b;
    int order = strcmp (x->site, y->site);
    order = order ? order : worker_is_silent (x) - worker_is_silent (y);
    order = order ? order : !x->addresses.count - !y->addresses.count;
    return order ? order : strcmp (x->name, y->name);
}

static int group_workers (survey_nodes_t *self, nexus_error_t *error)
{
    const worker_t **sorted =
        arena_alloc (&self->arena, (self->worker_count + 1) * sizeof (const worker_t *));
    self->sites = arena_alloc (&self->arena, (self->worker_count + 1) * sizeof (*self->sites));
    if (!sorted || !self->sites)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of sites");
    for (size_t i = 0; i < self->worker_count; i++)
        sorted[i] = &self->workers[i];
    qsort (sorted, self->worker_count, sizeof (const worker_t *), compare_workers);
    for (size_t i = 0; i < self->worker_count; i++) {
        if (!*sorted[i]->site)
            continue;
        if (i == 0 || strcmp (sorted[i]->site, sorted[i - 1]->site) != 0)
            self->sites[self->site_count++] = (survey_site_t){sorted[i]->site, &sorted[i], 0};
        self->sites[self->site_count - 1].count += !worker_is_silent (sorted[i]);
    }
    return 0;
}

int survey_nodes_read (survey_nodes_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    void *masters = NULL;
    if (site_map_read (&self->map, txn, &self->arena, error) ||
        ledger_list_workers (txn, &self->arena, &self->workers, &self->worker_count, error) ||
        ledger_list (txn, LEDGER_MASTERS, NULL, NULL, 0, &self->arena, &masters,
                     &self->master_count, error))
        return -1;
    self->masters = masters;
    return group_workers (self, error);
}

static int compare_site (const void *name, const void *site)
{
    return strcmp (name, ((const survey_site_t *)site)->name);
}

const survey_site_t *survey_nodes_find_site (const survey_nodes_t *self, const char *name)
{
    return self->site_count
               ? bsearch (name, self->sites, self->site_count, sizeof (*self->sites), compare_site)
               : NULL;
}

static int compare_key (const void *key, const void *worker)
{
    return record_key_compare (key, &((const worker_t *)worker)->key);
}

const worker_t *survey_nodes_find_worker (const survey_nodes_t *self, const record_key_t *key)
{
    return self->worker_count ? bsearch (key, self->workers, self->worker_count,
                                         sizeof (*self->workers), compare_key)
                              : NULL;
}

const master_t *survey_nodes_find_master (const survey_nodes_t *self, const char *name)
{
    for (size_t i = 0; i < self->master_count; i++)
        if (strcmp (self->masters[i].name, name) == 0)
            return &self->masters[i];
    return NULL;
}

bool survey_worker_has_work (tables_txn_t *txn, const worker_t *worker)
{
    return tables_has_prefix (txn, LEDGER_PLACEMENTS,
                              (slice_t){worker->key.bytes, sizeof (worker->key)});
}
