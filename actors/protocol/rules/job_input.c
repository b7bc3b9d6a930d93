/*  job_input - checks a job that a user submits */
#include "actors/protocol/rules/job_input.h"

#include "actors/protocol/rules/job_check.h"
#include "actors/protocol/rules/job_diloco.h"
#include "actors/protocol/rules/sizing.h"

#include <inttypes.h>
#include <math.h>

enum { SHARDS_MAX = 16 }; /* by default */

/*  Removes "." and needless slashes. A path that is wrong anyway stays as its author wrote it. */
static const char *normalize_path (const char *path, arena_t *arena)
{
    char *result = *path == '/' ? NULL : arena_alloc (arena, strlen (path) + 1), *end = result;
    if (!result)
        return path;
    for (const char *name = path; *name; name += strspn (name, "/")) {
        size_t size = strcspn (name, "/");
        if (size != 1 || *name != '.') {
            memcpy (end, name, size);
            end += size;
            *end++ = '/';
        }
        name += size;
    }
    if (end == result)
        return path;
    end[-1] = 0;
    return result;
}

static void normalize_paths (record_strings_t *paths, arena_t *arena)
{
    const char **items = paths->count ? arena_alloc (arena, paths->count * sizeof (*items)) : NULL;
    if (!items)
        return;
    for (size_t i = 0; i < paths->count; i++)
        items[i] = normalize_path (paths->items[i], arena);
    paths->items = items;
}

/*  Returns where a file of the job arrives: one from outside its folder, under its last name. */
static const char *find_place (const char *path, arena_t *arena)
{
    bool is_outside = *path == '/' || !strncmp (path, "../", 3) || strstr (path, "/../");
    const char *name = is_outside ? strrchr (path, '/') + 1 : "";
    return *name ? name : normalize_path (path, arena);
}

/*  Each aggregator is one thread. Their number grows only for a large model, so an elastic job gets those of its
    largest size. With fewer, some uplinks would carry twice as much as others. */
void job_input_add_aggregators (job_spec_t *spec, arena_t *arena)
{
    double of_rank = fmax (1, fmax (floor (spec->resources.cpu), (double)spec->resources.gpus));
    const gang_t *gang = &spec->gang;
    double ranks = (double)(gang->elastic && gang->max > gang->min ? gang->max : gang->min);
    spec->aggregation.shards = (uint64_t)fmin (ranks * of_rank, SHARDS_MAX);
    job_add_label (spec, SIZING_LABEL, SIZING_LABEL_AUTO, arena);
}

int job_input_accept (job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    if (spec->requirements && *spec->requirements && !(spec->workdir && *spec->workdir))
        spec->requirements = find_place (spec->requirements, arena);
    normalize_paths (&spec->outputs, arena);
    normalize_paths (&spec->checkpoint.copy, arena);
    if (spec->diloco && !spec->aggregation.shards)
        job_input_add_aggregators (spec, arena);
    size_t before = faults->count;
    (void)job_spec_check (spec, arena, faults);
    job_diloco_check (spec, arena, faults);
    if (spec->resources.memory && spec->resources.memory < 1 << 20)
        record_fault (faults, arena, "resources.memory", 0,
                      "%" PRIu64 " bytes are too few for a program: add a unit, for example 4GiB",
                      spec->resources.memory);
    if (spec->across_sites && spec->placement == PLACE_PACK)
        record_fault (faults, arena, "across_sites", 0,
                      "placement: pack keeps the ranks together; remove one of the two");
    return faults->count == before ? 0 : -1;
}
