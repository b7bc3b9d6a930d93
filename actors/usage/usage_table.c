/*  usage_table - the series of all ranks, machines and GPUs, in bounded memory */
#include "actors/usage/usage_table.h"

#include "actors/usage/points.h"

#include <assert.h>
#include <stdio.h>

enum {
    POINTS_MIN = 8,
    ROW_POINTS = 6, /* a row itself is about as large as so many points */
    PAUSE_MIN_MS = 1000,
    WEEK_MS = 7 * 24 * 3600 * 1000
};

typedef struct series_row {
    usage_series_t series; /* its texts and points are the following */
    char job_id[64], worker[64];
    points_t points; /* at least one */
} row_t;

static int64_t last_ms (const row_t *row)
{
    assert (row->points.count);
    return row->points.items[row->points.count - 1].last_ms;
}

static bool is_live (const row_t *row, int64_t now_ms)
{
    return llabs (now_ms - last_ms (row)) < USAGE_STALE_MS;
}

static void free_row (row_t *row)
{
    array_free (&row->points);
    free (row);
}

void usage_table_free (usage_table_t *self)
{
    for (size_t i = 0; i < self->rows.count; i++)
        free_row (self->rows.items[i]);
    array_free (&self->rows);
}

/*  ---- finding --------------------------------------------------------------------------- */

static int compare_subjects (const usage_series_t *a, const usage_series_t *b)
{
    return *a->job_id || *b->job_id ? strcmp (a->job_id, b->job_id) : strcmp (a->worker, b->worker);
}

static int compare (const usage_series_t *a, const usage_series_t *b)
{
    const int order = compare_subjects (a, b);
    if (order)
        return order;
    if (a->of_ranks != b->of_ranks)
        return a->of_ranks ? 1 : -1;
    return a->rank != b->rank ? (int)a->rank - (int)b->rank : (int)(a->gpu - b->gpu);
}

/*  Returns whether the series exists. *ret_at is its place in either case. */
static bool find (const usage_table_t *self, const usage_series_t *key, size_t *ret_at)
{
    size_t low = 0;
    for (size_t high = self->rows.count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (compare (&self->rows.items[middle]->series, key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *ret_at = low;
    return low < self->rows.count && compare (&self->rows.items[low]->series, key) == 0;
}

/*  ---- adding ---------------------------------------------------------------------------- */

/*  The caller describes a new row, and adds a point. Returns NULL if the table is full. */
static row_t *upsert (usage_table_t *self, const usage_series_t *key)
{
    size_t at = 0;
    if (find (self, key, &at))
        return self->rows.items[at];
    if (self->rows.count >= USAGE_SERIES_MAX)
        return NULL;
    row_t *row = memory_new (sizeof (*row));
    /* NOLINTNEXTLINE(bugprone-sizeof-expression): the items are pointers */
    *array_insert (&self->rows, at) = row;
    return row;
}

static void describe (row_t *row, const usage_series_t *series)
{
    (void)snprintf (row->job_id, sizeof (row->job_id), "%s", series->job_id);
    (void)snprintf (row->worker, sizeof (row->worker), "%s", series->worker);
    row->series = *series;
    row->series.job_id = row->job_id;
    row->series.worker = row->worker;
}

static bool is_idle (const usage_figures_t *used)
{
    return used->busy_percent >= 0 && used->busy_percent < USAGE_IDLE_PERCENT;
}

static size_t count_allowed_points (const usage_table_t *self)
{
    size_t count = USAGE_POINTS_MAX;
    while (count > POINTS_MIN && count * self->live > USAGE_TABLE_POINTS / 2)
        count /= 2;
    return count;
}

void usage_table_add (usage_table_t *self, const usage_series_t *sample, int64_t now_ms)
{
    row_t *row = upsert (self, sample);
    if (!row || (row->points.count && llabs (now_ms - last_ms (row)) < PAUSE_MIN_MS))
        return;
    while (row->points.count && last_ms (row) >= now_ms) /* the clock was set back */
        row->points.count--;
    const bool stays_idle = row->points.count && is_live (row, now_ms) &&
                            is_idle (&row->series.now) && is_idle (&sample->now);
    const uint64_t idle_ms =
        stays_idle ? row->series.idle_ms + (uint64_t)(now_ms - last_ms (row)) : 0;
    describe (row, sample);
    row->series.idle_ms = idle_ms;
    points_add (&row->points, now_ms, &sample->now, count_allowed_points (self));
    while (!*row->job_id && row->points.items[0].last_ms < now_ms - WEEK_MS)
        array_remove (&row->points, 0);
}

void usage_table_restore (usage_table_t *self, const usage_series_t *series)
{
    row_t *row = series->points.count ? upsert (self, series) : NULL;
    if (!row || row->points.count)
        return;
    describe (row, series);
    for (size_t i = 0; i < series->points.count; i++)
        *array_add (&row->points) = series->points.items[i];
}

void usage_table_forget_former (usage_table_t *self, const char *worker, int64_t joined_ms,
                                int64_t now_ms)
{
    const usage_series_t key = {.job_id = "", .worker = worker, .gpu = -1};
    size_t at = 0;
    if (joined_ms > now_ms) /* a clock was wrong */
        return;
    (void)find (self, &key, &at);
    while (at < self->rows.count && !compare_subjects (&self->rows.items[at]->series, &key)) {
        row_t *row = self->rows.items[at];
        while (row->points.count && row->points.items[0].first_ms < joined_ms)
            array_remove (&row->points, 0);
        if (row->points.count)
            at++;
        else {
            free_row (row);
            /* NOLINTNEXTLINE(bugprone-sizeof-expression): the items are pointers */
            array_remove (&self->rows, at);
        }
    }
}

/*  ---- limits ---------------------------------------------------------------------------- */

typedef struct {
    int64_t last_ms;
    size_t size;
} age_t;

static int compare_newest_first (const void *a, const void *b)
{
    const int64_t difference = ((const age_t *)b)->last_ms - ((const age_t *)a)->last_ms;
    return (difference > 0) - (difference < 0);
}

/*  Returns the last time of the newest row that has no room, or -1. */
static int64_t find_cutoff_ms (const usage_table_t *self)
{
    age_t *ages = memory_new ((self->rows.count + 1) * sizeof (*ages));
    int64_t cutoff_ms = -1;
    for (size_t i = 0; i < self->rows.count; i++) {
        const row_t *row = self->rows.items[i];
        ages[i] = (age_t){last_ms (row), ROW_POINTS + row->points.capacity};
    }
    qsort (ages, self->rows.count, sizeof (*ages), compare_newest_first);
    for (size_t i = 0, size = 0; i < self->rows.count && cutoff_ms < 0; i++) {
        size += ages[i].size;
        cutoff_ms = size > USAGE_TABLE_POINTS ? ages[i].last_ms : -1;
    }
    free (ages);
    return cutoff_ms;
}

void usage_table_trim (usage_table_t *self, int64_t now_ms)
{
    const int64_t cutoff_ms = find_cutoff_ms (self);
    size_t kept = 0;
    self->live = 0;
    for (size_t i = 0; i < self->rows.count; i++) {
        row_t *row = self->rows.items[i];
        assert (!kept || compare (&self->rows.items[kept - 1]->series, &row->series) < 0);
        self->live += is_live (row, now_ms);
        if (is_live (row, now_ms) || last_ms (row) > cutoff_ms)
            self->rows.items[kept++] = row;
        else
            free_row (row);
    }
    self->rows.count = kept;
}

/*  ---- reading --------------------------------------------------------------------------- */

static usage_series_t show (const row_t *row, int64_t now_ms, bool with_points)
{
    usage_series_t series = row->series;
    series.now = is_live (row, now_ms) ? series.now : usage_unknown;
    series.points.items = row->points.items;
    series.points.count = with_points ? row->points.count : 0;
    return series;
}

static usage_series_t summarize (const row_t *row, int64_t now_ms, bool with_points)
{
    usage_series_t series = show (row, now_ms, with_points);
    const usage_point_t all = points_merge_all (&row->points);
    series.mean = all.mean;
    series.samples = all.samples;
    return series;
}

usage_report_t usage_table_query (const usage_table_t *self, const usage_get_t *query,
                                  int64_t now_ms, arena_t *arena)
{
    const usage_series_t key = {.job_id = query->job_id, .worker = query->worker, .gpu = -1};
    size_t first = 0;
    (void)find (self, &key, &first);
    size_t end = first;
    while (end < self->rows.count && !compare_subjects (&self->rows.items[end]->series, &key))
        end++;
    const size_t size = (end - first + 1) * sizeof (usage_series_t);
    usage_report_t out = {.series.items = arena_alloc (arena, size),
                          .workers.items = arena_alloc (arena, size),
                          .sums.items = arena_alloc (arena, sizeof (usage_series_t))};
    bool *is_listed = memory_new (self->rows.count + 1);
    for (size_t i = first, curves = 0; !arena->failed && i < end; i++) {
        const row_t *row = self->rows.items[i];
        const usage_series_t machine = {.job_id = "", .worker = row->worker, .gpu = -1};
        const bool with_points =
            query->history && row->series.rank >= query->from_rank && curves++ < USAGE_CURVES_MAX;
        size_t at = 0;
        if (row->series.of_ranks)
            out.sums.items[0] = summarize (row, now_ms, query->history);
        else
            out.series.items[out.series.count++] = summarize (row, now_ms, with_points);
        out.sums.count |= row->series.of_ranks;
        if (*row->job_id && is_live (row, now_ms) && find (self, &machine, &at) && !is_listed[at]) {
            is_listed[at] = true;
            out.workers.items[out.workers.count++] =
                summarize (self->rows.items[at], now_ms, false);
        }
    }
    free (is_listed);
    return usage_count_samples (&out) >= query->samples_min ? out : (usage_report_t){0};
}

usage_report_t usage_table_list (const usage_table_t *self, int64_t now_ms, arena_t *arena)
{
    usage_report_t out = {
        .series.items = arena_alloc (arena, (self->rows.count + 1) * sizeof (usage_series_t))};
    for (size_t i = 0; out.series.items && i < self->rows.count; i++)
        out.series.items[out.series.count++] = show (self->rows.items[i], now_ms, true);
    return out;
}
