/*  contributor_series - what is remembered about a tensor between its calls */
#include "actors/aggregator/contributor/contributor_series.h"

#include "actors/aggregator/kernels/codec.h"

#include <search.h>
#include <stdio.h>

/*  ---- residuals ------------------------------------------------------------------------------ */

double residual_reweigh (residual_t *self, const round_terms_t *terms, uint64_t chunk,
                         double weight)
{
    double before = self->weights[chunk];
    self->weights[chunk] = weight;
    return codec_residual_factor (terms, before, weight);
}

void residual_free (residual_t *self)
{
    if (self->cuda)
        self->cuda->free (self->data);
    else
        free (self->data);
    free (self->weights);
    *self = (residual_t){0};
}

/*  ---- the table ------------------------------------------------------------------------------ */

static void free_kept (kept_t *kept)
{
    for (size_t i = 0; i < kept->count; i++)
        payload_release (&kept->chunks[i].payload);
    free (kept->chunks);
    *kept = (kept_t){0};
}

static void free_data (series_t *series)
{
    for (size_t k = 0; k < KEPT_MAX; k++)
        free_kept (&series->kept[k]);
    residual_free (&series->residual);
    residual_free (&series->on_gpu);
}

static void free_series (void *series)
{
    free_data (series);
    base_free (&((series_t *)series)->base);
    free (series);
}

static int compare (const void *a, const void *b)
{
    const series_t *x = a, *y = b;
    return x->operation != y->operation ? x->operation - y->operation
                                        : strcmp (x->tensor, y->tensor);
}

void series_table_init (series_table_t *self)
{
    *self = (series_table_t){.budget = SERIES_BUDGET_BYTES};
    TAILQ_INIT (&self->recent);
    TAILQ_INIT (&self->stripped);
    TAILQ_INIT (&self->parameters);
}

void series_table_free (series_table_t *self)
{
    tdestroy (self->tree, free_series);
    array_free (&self->loans);
    series_table_init (self);
}

static void leave_list (series_table_t *self, series_t *series)
{
    TAILQ_REMOVE (series->list, series, link);
    self->count -= series->list != &self->parameters;
    self->bytes -= series->list == &self->recent ? series->bytes : 0;
}

static void enter_list (series_table_t *self, series_t *series, struct series_list *list)
{
    series->list = list;
    TAILQ_INSERT_TAIL (list, series, link);
    self->count += list != &self->parameters;
    self->bytes += list == &self->recent ? series->bytes : 0;
}

static void raise_budget (series_table_t *self, uint64_t bytes)
{
    if (self->budget < bytes)
        self->budget = bytes;
}

/*  Keeps the table within its limits, without the series that is in no list now. */
static void make_room (series_table_t *self)
{
    uint64_t in_use = 0;
    series_t *next = TAILQ_FIRST (&self->recent);
    while (next && (self->bytes > self->budget ||
                    (self->count >= SERIES_MAX && TAILQ_EMPTY (&self->stripped)))) {
        series_t *series = next;
        next = TAILQ_NEXT (series, link);
        if (series->users) {
            in_use += series->bytes;
            raise_budget (self, 2 * in_use);
            continue;
        }
        leave_list (self, series);
        free_data (series);
        enter_list (self, series, &self->stripped);
    }
    series_t *oldest = TAILQ_FIRST (&self->stripped);
    if (oldest && self->count >= SERIES_MAX) {
        leave_list (self, oldest);
        tdelete (oldest, &self->tree, compare);
        free_series (oldest);
    }
}

series_t *series_use (series_table_t *self, const round_terms_t *terms)
{
    series_t key = {.operation = terms->operation};
    snprintf (key.tensor, sizeof (key.tensor), "%s", terms->tensor ? terms->tensor : "");
    series_t **found = tfind (&key, &self->tree, compare);
    series_t *series = found ? *found : memory_new (sizeof (*series));
    if (found) {
        self->budget += series->list == &self->stripped ? series->bytes : 0;
        leave_list (self, series);
    } else {
        *series = key;
        while (!tsearch (series, &self->tree, compare))
            memory_refused (sizeof (*series));
    }
    make_room (self);
    series->bytes = terms->count * sizeof (float);
    raise_budget (self, 4 * series->bytes);
    enter_list (self, series,
                terms->operation == OPERATION_UPDATE ? &self->parameters : &self->recent);
    return series;
}

/*  ---- kept results --------------------------------------------------------------------------- */

/*  Returns terms whose texts belong to the series. */
static round_terms_t own_terms (series_t *series, const round_terms_t *terms)
{
    round_terms_t own = *terms;
    if (terms->shape.count)
        memcpy (series->shape, terms->shape.items, terms->shape.count * sizeof (series->shape[0]));
    own.tensor = series->tensor;
    own.shape.items = series->shape;
    return own;
}

/*  Finds the place for a step: the oldest one makes room. */
static kept_t *place_of (series_t *series, const round_terms_t *terms, uint64_t chunks)
{
    kept_t *oldest = &series->kept[0];
    for (size_t i = 0; i < KEPT_MAX; i++) {
        kept_t *kept = &series->kept[i];
        if (kept->count && kept->terms.step == terms->step)
            return kept;
        if (oldest->count && (!kept->count || kept->terms.step < oldest->terms.step))
            oldest = kept;
    }
    free_kept (oldest);
    *oldest = (kept_t){.terms = own_terms (series, terms), .count = chunks};
    oldest->chunks = memory_new (chunks * sizeof (*oldest->chunks));
    return oldest;
}

void series_keep (series_t *series, const round_terms_t *terms, uint64_t chunk, uint64_t chunks,
                  const kept_chunk_t *result)
{
    kept_t *kept = place_of (series, terms, chunks);
    if (chunk >= kept->count || kept->chunks[chunk].there)
        return;
    kept->chunks[chunk] = *result;
    kept->chunks[chunk].there = true;
    if (result->payload)
        payload_retain (result->payload);
}

/*  Of parameters only the newest version matters. */
static bool is_superseded (const series_t *series, const kept_t *kept, uint64_t chunk)
{
    for (size_t k = 0; k < KEPT_MAX && series->operation == OPERATION_UPDATE; k++)
        if (chunk < series->kept[k].count && series->kept[k].chunks[chunk].there &&
            series->kept[k].terms.step > kept->terms.step)
            return true;
    return false;
}

static void list_kept (series_t *series, size_t part, size_t parts, series_offer_fn *offer,
                       void *owner)
{
    for (const kept_t *kept = series->kept; kept < series->kept + KEPT_MAX; kept++)
        for (uint64_t chunk = part; chunk < kept->count; chunk += parts)
            if (kept->chunks[chunk].there && !is_superseded (series, kept, chunk))
                offer (owner, series,
                       &(chunk_push_t){.terms = kept->terms, .chunk = chunk, .mode = PUSH_HOLD});
    for (uint64_t chunk = part; series->base.is_read && chunk < series->base.chunks;
         chunk += parts) {
        chunk_push_t push = base_describe_offer (&series->base, chunk);
        offer (owner, series, &push);
    }
}

void series_list_kept (const series_table_t *self, size_t part, size_t parts,
                       series_offer_fn *offer, void *owner)
{
    const struct series_list *lists[] = {&self->parameters, &self->recent};
    for (size_t i = 0; i < sizeof (lists) / sizeof (lists[0]); i++)
        for (series_t *series = TAILQ_FIRST (lists[i]); series; series = TAILQ_NEXT (series, link))
            list_kept (series, part, parts, offer, owner);
}

payload_t *series_load_kept (const series_t *series, chunk_push_t *push)
{
    for (size_t k = 0; k < KEPT_MAX; k++) {
        const kept_t *kept = &series->kept[k];
        if (kept->count <= push->chunk || kept->terms.step != push->terms.step ||
            !kept->chunks[push->chunk].there)
            continue;
        const kept_chunk_t *chunk = &kept->chunks[push->chunk];
        push->codec = chunk->codec;
        if (!chunk->loan && !chunk->is_leased)
            return chunk->payload ? payload_retain (chunk->payload) : NULL;
        uint8_t *data;
        size_t size = chunk->loan ? chunk->size : chunk->payload->size;
        payload_t *copy = payload_alloc (size, &data);
        memcpy (data,
                chunk->loan ? (const uint8_t *)chunk->loan + chunk->offset : chunk->payload->data,
                size);
        return copy;
    }
    return NULL;
}

/*  ---- bases ---------------------------------------------------------------------------------- */

void series_begin_base (series_table_t *self, series_t *series, const float *data,
                        const round_terms_t *terms, uint64_t chunk_bytes)
{
    for (series_t *other = TAILQ_FIRST (&self->parameters); other; other = TAILQ_NEXT (other, link))
        if (base_overlaps (&other->base, data, terms->count * sizeof (*data)))
            base_release (&other->base);
    free_data (series);
    round_terms_t own = own_terms (series, terms);
    base_begin (&series->base, data, &own, chunk_bytes);
}

/*  ---- loans ---------------------------------------------------------------------------------- */

static loan_t *find_loan (const series_table_t *self, const void *data)
{
    for (size_t i = 0; i < self->loans.count; i++)
        if (self->loans.items[i].data == data)
            return &self->loans.items[i];
    return NULL;
}

/*  Forgets the results that are in a lent tensor. */
static void clear_loan (loan_t *loan)
{
    if (!loan->series)
        return;
    for (kept_t *kept = loan->series->kept; kept < loan->series->kept + KEPT_MAX; kept++)
        for (size_t i = 0; i < kept->count; i++)
            if (kept->chunks[i].loan == loan->data)
                kept->chunks[i] = (kept_chunk_t){0};
    loan->series->users--;
    loan->series = NULL;
}

void series_lend (series_table_t *self, const void *data)
{
    if (data && !find_loan (self, data))
        array_add (&self->loans)->data = data;
}

void series_reclaim (series_table_t *self, const void *data)
{
    for (series_t *each = TAILQ_FIRST (&self->parameters); each; each = TAILQ_NEXT (each, link))
        if (each->base.data == data)
            base_release (&each->base);
    loan_t *loan = find_loan (self, data);
    if (!loan)
        return;
    clear_loan (loan);
    size_t i = (size_t)(loan - self->loans.items);
    array_remove_unordered (&self->loans, i);
}

bool series_use_loan (series_table_t *self, series_t *series, const void *data)
{
    loan_t *loan = find_loan (self, data);
    if (!loan)
        return false;
    clear_loan (loan);
    if (series->operation == OPERATION_UPDATE)
        return false;
    loan->series = series;
    series->users++;
    return true;
}
