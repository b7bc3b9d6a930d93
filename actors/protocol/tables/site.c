/*  site - prices of sites, the measured paths between them, and what jobs have cost */
#include "actors/protocol/tables/site.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>

/* clang-format off */
#define RECORD_SELF master_trip_t
RECORD_DEFINE (master_trip, 0, 0, "The round trip between a site and a master.", MASTER_TRIP)
#undef RECORD_SELF
#define RECORD_SELF site_t
RECORD_DEFINE (site, 0, 0, "The prices of a site, and its distance from the masters.", SITE)
#undef RECORD_SELF
#define RECORD_SELF site_path_t
RECORD_DEFINE (site_path, 0, 0, "The path from one site to another, or within a site.", SITE_PATH)
#undef RECORD_SELF
#define RECORD_SELF job_cost_t
RECORD_DEFINE (job_cost, 0, 0, "What a job has cost.", JOB_COST)
#undef RECORD_SELF
#define RECORD_SELF set_site_t
RECORD_DEFINE (set_site, 600, 0, "Change the prices of a site.", SET_SITE)
#undef RECORD_SELF
#define RECORD_SELF measure_sites_t
RECORD_DEFINE (measure_sites, 601, 0, "Record round trips and rates between sites.", MEASURE_SITES)
#undef RECORD_SELF
#define RECORD_SELF traffic_charge_t
RECORD_DEFINE (traffic_charge, 0, 0, "Bytes that a job has sent out of a site.", TRAFFIC_CHARGE)
#undef RECORD_SELF
#define RECORD_SELF charge_traffic_t
RECORD_DEFINE (charge_traffic, 602, 0, "Add bytes between sites to the costs of jobs.", CHARGE_TRAFFIC)
#undef RECORD_SELF
/* clang-format on */

/*  The product is a statement of its own, so that no compiler fuses it with the sum: masters on
    different processors must store the same bits. */
double job_cost_of_ranks (const job_cost_t *cost, int64_t clock_ms)
{
    double hours = clock_ms > cost->clock_ms ? (double)(clock_ms - cost->clock_ms) / 3600000 : 0;
    double since = cost->per_hour * hours;
    return cost->ranks + since;
}

int site_name_check (const char *name, const char *what, nexus_error_t *error)
{
    const size_t size = strlen (name);
    if (!record_text_valid (name, size))
        return nexus_error_set (error, NEXUS_INVALID, "%s: the name of a site must be UTF-8 text",
                                what);
    if (!size || size > SITE_NAME_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s: expected the name of a site, with 1 to %d bytes; found %zu",
                                what, SITE_NAME_MAX, size);
    return 0;
}

/*  An empty name passes, as in release 0.2.0. No worker has that site. */
int site_names_check (const record_strings_t *names, const char *what, nexus_error_t *error)
{
    for (size_t i = 0; i < names->count; i++)
        if (*names->items[i] && site_name_check (names->items[i], what, error))
            return -1;
    return 0;
}

bool site_is_named (const char *name)
{
    int end = 0;
    (void)sscanf (name, "net-%*4[0-9a-f]-%*4[0-9a-f]-%*4[0-9a-f]-%*4[0-9a-f]%n", &end);
    return strcmp (name, "default") != 0 && (!end || name[end]);
}

bool site_path_is_empty (const site_path_t *path)
{
    return !path->round_trip_us && !path->bytes_per_s && path->kind == PATH_NONE;
}

ledger_key_t site_path_key (const char *from, const char *to)
{
    return ledger_key_pair (from, to);
}

double site_share (const resources_t *claim, const resources_t *worker)
{
    double share = worker->cpu > 0 ? claim->cpu / worker->cpu : 0;
    if (worker->memory)
        share = fmax (share, (double)claim->memory / (double)worker->memory);
    if (worker->gpus)
        share = fmax (share, (double)claim->gpus / (double)worker->gpus);
    return fmin (share, 1);
}

/*  ---- known sites ------------------------------------------------------------------------ */

enum { NAMED_MAX = 8 };

typedef struct {
    const char *wanted;
    bool found, more;
    const char *others[NAMED_MAX + 1]; /* the likeliest first */
    size_t count;
} search_t;

static size_t count_common (const char *a, const char *b)
{
    size_t i = 0;
    while (a[i] && tolower ((unsigned char)a[i]) == tolower ((unsigned char)b[i]))
        i++;
    return i;
}

/*  Returns true if a begins more like the wanted name than b, or as much and is first by name. */
static bool is_likelier (const char *wanted, const char *a, const char *b)
{
    size_t of_a = count_common (wanted, a), of_b = count_common (wanted, b);
    return of_a != of_b ? of_a > of_b : strcmp (a, b) < 0;
}

static void note_site (search_t *search, const char *name)
{
    if (!*name)
        return;
    search->found |= strcmp (name, search->wanted) == 0;
    for (size_t i = 0; i < search->count; i++)
        if (strcmp (search->others[i], name) == 0)
            return;
    size_t at = search->count;
    for (; at && is_likelier (search->wanted, name, search->others[at - 1]); at--)
        search->others[at] = search->others[at - 1];
    search->others[at] = name;
    if (search->count < NAMED_MAX)
        search->count++;
    else
        search->more = true;
}

static int search_tables (search_t *search, tables_txn_t *txn, arena_t *arena, nexus_error_t *error)
{
    static const struct {
        ledger_table_t table;
        size_t offset; /* of the site's name in a row */
    } sources[] = {{LEDGER_WORKERS, offsetof (worker_t, site)},
                   {LEDGER_MASTERS, offsetof (master_t, site)},
                   {LEDGER_TOKENS, offsetof (join_token_entry_t, site)},
                   {LEDGER_SITES, offsetof (site_t, name)}};
    for (size_t s = 0; s < sizeof (sources) / sizeof (sources[0]) && !search->found; s++) {
        void *rows = NULL;
        size_t count = 0, size = ledger_table_record (sources[s].table)->size;
        if (ledger_list (txn, sources[s].table, NULL, NULL, 0, arena, &rows, &count, error))
            return -1;
        for (size_t i = 0; i < count; i++) {
            const char *name = NULL;
            memcpy (&name, (const char *)rows + i * size + sources[s].offset, sizeof (name));
            if (sources[s].table != LEDGER_SITES || ((const site_t *)rows)[i].priced)
                note_site (search, name);
        }
    }
    return 0;
}

static int fail_unknown (const search_t *search, nexus_error_t *error)
{
    char names[240] = "none";
    size_t used = 0;
    for (size_t i = 0; i < search->count && used < sizeof (names); i++)
        used += (size_t)snprintf (names + used, sizeof (names) - used, "%s%s", i ? ", " : "",
                                  search->others[i]);
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "there is no site \"%.63s\": no worker, master or join token has it. "
                            "Known sites: %s%s; nexus site list shows all",
                            search->wanted, names, search->more ? " and more" : "");
}

int site_check_known (tables_txn_t *txn, const char *name, nexus_error_t *error)
{
    search_t search = {.wanted = name};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = search_tables (&search, txn, &arena, error);
    if (rc == 0 && !search.found)
        rc = fail_unknown (&search, error);
    arena_reset (&arena);
    return rc;
}
