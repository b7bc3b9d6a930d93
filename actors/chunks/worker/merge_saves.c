/*  merge_saves - puts the copies of all ranks together, as if the ranks had shared a disk */
#include "actors/chunks/worker/merge_saves.h"

#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/saves.h"

#include <fnmatch.h>

/*  A rank that has ended is no longer waited for when it has missed so many saves. */
enum { MISSED_MAX = 2 };
/*  The first copy of a rank that writes has arrived after more saves than that, and after this time. */
enum { FIRST_COPY_MS = 60000 };

/*  The states of a save. A marked item is deleted. */
enum {
    EMPTY,
    BROKEN,
    SPARED, /* a rank has left its part out, because it is old */
    USABLE, /* the part of a rank is missing, but Trainer can continue from it */
    WHOLE
};

typedef struct {
    const merge_input_t *input;
    merged_t *out;
    saves_t saves;
    bundle_entries_t deletions;    /* of all sources */
    ARRAY (save_item_t *) chosen;  /* versions of paths that may be in the result */
    ARRAY (save_item_t *) by_path; /* of one save */
    bundle_entries_t successors;   /* for a save that is not whole, text is the one that is taken, or NULL */
    bundle_entries_t lacking;      /* series that have only saves that are not whole, as paths */
    bool *writers;                 /* for each source: it has a part in the saves of this series */
    bool *seen;                    /* the same for one save */
    size_t writers_max;            /* in one save */
    bool shared;                   /* the ranks share this series */
    bool lacks_writer;             /* no copy has a part of one of its writers */
} merge_t;

static bool counts (const merge_t *self, const save_item_t *item)
{
    return self->shared || item->source == self->input->own;
}

static int compare_versions (const void *a, const void *b)
{
    const save_item_t *x = *(save_item_t *const *)a, *y = *(save_item_t *const *)b;
    int order = strcmp (x->entry.path, y->entry.path);
    if (!order && x->entry.mtime_ms != y->entry.mtime_ms)
        order = x->entry.mtime_ms < y->entry.mtime_ms ? 1 : -1;
    return order ? order : (x->source > y->source) - (x->source < y->source);
}

/*  ---- who writes a series ------------------------------------------------------------------- */

static bool have_same_content (const bundle_file_t *a, const bundle_file_t *b)
{
    if (a->kind != b->kind || a->size != b->size || a->kind == BUNDLE_DELETED)
        return false;
    if (a->kind == BUNDLE_LINK)
        return !strcmp (a->text, b->text);
    if (a->chunks.size != b->chunks.size) /* one is in the directory, and was not read */
        return a->mtime_ms == b->mtime_ms;
    return !a->chunks.size || !memcmp (a->chunks.data, b->chunks.data, a->chunks.size);
}

/*  Notes the ranks that have added files of their own to a save of several ranks. Returns true if two
    ranks have written one path with other content. */
static bool find_writers (merge_t *self, const save_t *save)
{
    bool collides = false, several = false;
    size_t writers = 0;
    memset (self->seen, 0, self->input->count * sizeof (bool));
    self->by_path.count = 0;
    for (size_t i = 0; i < save->all.count; i++) {
        save_item_t *item = &save->all.items[i];
        if ((save_is_data (&item->entry) || item->entry.kind == BUNDLE_DELETED) &&
            !(save->folder && save_is_log (item->entry.path)))
            *array_add (&self->by_path) = item;
    }
    save_item_t **items = self->by_path.items;
    size_t count = self->by_path.count;
    if (count) {
        several = items[0]->source != items[count - 1]->source;
        qsort (items, count, sizeof (*items), compare_versions);
    }
    for (size_t i = 0, end = 0; i < count; i = end) {
        bool alone = true;
        for (; end < count && !strcmp (items[i]->entry.path, items[end]->entry.path); end++)
            if (items[end]->source != items[i]->source) {
                alone = false;
                collides |= !have_same_content (&items[i]->entry, &items[end]->entry);
            }
        size_t source = items[i]->source;
        if (alone && several && save->numbered && !self->seen[source]) {
            self->writers[source] = self->seen[source] = true;
            writers++;
        }
    }
    self->writers_max = writers > self->writers_max ? writers : self->writers_max;
    return collides;
}

/*  Returns true if the ranks have only begun to write a series. Saves that they have inherited do not count. */
static bool is_young (const save_t *saves, size_t count)
{
    int64_t first_ms = INT64_MAX, last_ms = 0;
    size_t written = 0;
    for (const save_t *save = saves; save < saves + count; save++) {
        bool is_written = false;
        for (size_t i = 0; i < save->all.count; i++)
            is_written |= save->all.items[i].entry.kind != BUNDLE_REMOVED;
        if (!is_written)
            continue;
        written++;
        first_ms = save->changed_ms < first_ms ? save->changed_ms : first_ms;
        last_ms = save->changed_ms > last_ms ? save->changed_ms : last_ms;
    }
    return written <= MISSED_MAX || (uint64_t)last_ms - (uint64_t)first_ms < FIRST_COPY_MS;
}

/*  Returns true if a rank has most likely written parts too, and was lost before it had copied one. */
static bool misses_writer (const merge_t *self, const save_t *saves, size_t count)
{
    const merge_input_t *input = self->input;
    const size_t ranks = input->ranks > input->count ? input->ranks : input->count;
    size_t writers = 0;
    for (size_t i = 0; i < input->count; i++) {
        if (!self->writers[i] && input->sources[i].ended)
            return false;
        writers += self->writers[i];
    }
    return input->together && writers < ranks && 2 * writers > ranks && is_young (saves, count);
}

/*  Finds out who writes a series, and whether the ranks share it. */
static void study_series (merge_t *self, const save_t *saves, size_t count)
{
    size_t sources = self->input->count, writers = 0;
    bool collides = false;
    self->writers_max = 0;
    memset (self->writers, 0, sources * sizeof (bool));
    for (size_t i = 0; i < count; i++)
        collides |= find_writers (self, &saves[i]);
    self->shared = !save_is_snapshot (saves->path) && (self->input->together || !collides);
    for (size_t i = 0; i < sources; i++)
        writers += self->writers[i];
    /*  If no save has parts of all of them, they are not meant to: node-0, node-1. */
    if (writers > self->writers_max)
        memset (self->writers, 0, sources * sizeof (bool));
    self->lacks_writer = self->shared && misses_writer (self, saves, count);
}

/*  ---- deletions ----------------------------------------------------------------------------- */

/*  Returns true if a rank has deleted this path, or a folder above it, after it was written. */
static bool was_deleted (const merge_t *self, const bundle_file_t *entry)
{
    const bundle_file_t *first = self->deletions.items;
    size_t count = self->deletions.count;
    for (const char *end = entry->path; *end; end += *end == '/') {
        end += strcspn (end, "/");
        const bundle_file_t *found =
            bundle_find (first, count, entry->path, (size_t)(end - entry->path));
        for (const bundle_file_t *note = found;
             note && note < first + count && !strcmp (note->path, found->path); note++)
            if (note->mtime_ms >= entry->mtime_ms)
                return true;
    }
    return false;
}

/*  A note that the source itself has deleted a path follows its entry. */
static bool is_deleted_by_owner (const save_t *save, size_t index)
{
    const save_item_t *item = &save->all.items[index];
    return index + 1 < save->all.count && item[1].source == item->source &&
           save_is_deletion (&item[1].entry) && !strcmp (item[1].entry.path, item->entry.path);
}

static void mark_deleted (const merge_t *self, const save_t *save)
{
    for (size_t i = 0; i < save->all.count; i++) {
        save_item_t *item = &save->all.items[i];
        if (save_is_deletion (&item->entry))
            continue;
        item->marked =
            is_deleted_by_owner (save, i) ||
            (self->shared && item->entry.kind != BUNDLE_NEEDED && was_deleted (self, &item->entry));
    }
}

/*  ---- whole saves --------------------------------------------------------------------------- */

static bool is_there (const merge_t *self, const save_item_t *item, bool deleted)
{
    return bundle_is_content (&item->entry) && counts (self, item) && (deleted || !item->marked);
}

static bool is_alive (const merge_t *self, const save_t *save)
{
    for (size_t i = 0; i < save->all.count; i++) {
        const save_item_t *item = &save->all.items[i];
        if (is_there (self, item, false) ||
            (item->entry.kind == BUNDLE_INCOMPLETE && counts (self, item) && !item->marked))
            return true;
    }
    return false;
}

/*  Counts the files of a save whose last name matches. */
static size_t count_files (const merge_t *self, const save_t *save, const char *pattern)
{
    size_t count = 0;
    for (size_t i = 0; i < save->all.count; i++) {
        const save_item_t *item = &save->all.items[i];
        count += is_there (self, item, true) && save_is_data (&item->entry) &&
                 !fnmatch (pattern, save_last_name (item->entry.path), 0);
    }
    return count;
}

/*  Returns true if a save lacks the file that its library writes last. */
static bool lacks_last_file (const merge_t *self, const save_t *save)
{
    if (!save->folder)
        return false;
    if (count_files (self, save, "*.distcp") && !count_files (self, save, "*.metadata"))
        return true;
    if (fnmatch ("checkpoint-[0-9]*", save_last_name (save->path), 0) ||
        count_files (self, save, "trainer_state.json"))
        return false;
    size_t random = count_files (self, save, "rng_state*.pth");
    size_t early =
        random + count_files (self, save, "*config.json") + count_files (self, save, ".tmp*");
    return early == count_files (self, save, "*") ||
           (count_files (self, save, "training_args.bin") &&
            (random || count_files (self, save, "optimizer.pt")));
}

static bool has_path (const merge_t *self, const save_t *save, const char *path)
{
    for (size_t i = 0; i < save->all.count;) {
        save_part_t part = save_part (save, save->all.items[i].source);
        const save_item_t *item = save_part_find (&part, path);
        if (item && counts (self, item))
            return true;
        i += part.count;
    }
    return false;
}

static bool has_data (const save_t *save, size_t source)
{
    save_part_t part = save_part (save, source);
    for (size_t i = 0; i < part.count; i++)
        if (save_is_data (&part.items[i].entry))
            return true;
    return false;
}

/*  Returns true if the part of a rank is missing in saves[index]. */
static bool lacks_part (const merge_t *self, const save_t *saves, size_t count, size_t index)
{
    for (size_t source = 0; self->shared && source < self->input->count; source++) {
        if (!self->writers[source] || has_data (&saves[index], source))
            continue;
        if (!self->input->sources[source].ended)
            return true;
        /*  Ranks that wait for each other can't be far ahead of one that has ended. */
        size_t missed = 0;
        for (size_t i = 0; i < count && !has_data (&saves[i], source); i++)
            missed += is_alive (self, &saves[i]);
        if (missed <= MISSED_MAX || self->input->together)
            return true;
    }
    return self->lacks_writer;
}

/*  Returns true if a rank has overwritten its part, and that of another one is nearer in time to the
    version before. */
static bool mixes_versions (const merge_t *self, const save_t *save)
{
    int64_t oldest_ms = INT64_MAX, border_ms = 0;
    for (size_t i = 0; self->shared && i < save->all.count;) {
        save_part_t part = save_part (save, save->all.items[i].source);
        int64_t changed_ms = save_part_changed_ms (&part);
        oldest_ms = changed_ms && changed_ms < oldest_ms ? changed_ms : oldest_ms;
        for (size_t k = 0; k < part.count; k++) {
            const bundle_file_t *note = &part.items[k].entry;
            int64_t middle_ms = note->mtime_ms / 2 + changed_ms / 2;
            border_ms =
                note->kind == BUNDLE_REPLACED && middle_ms > border_ms ? middle_ms : border_ms;
        }
        i += part.count;
    }
    return oldest_ms < border_ms;
}

static int judge (const merge_t *self, const save_t *saves, size_t count, size_t index)
{
    const save_t *save = &saves[index];
    bool content = false, broken = false;
    for (size_t i = 0; i < save->all.count; i++) {
        const save_item_t *item = &save->all.items[i];
        const bundle_file_t *entry = &item->entry;
        if (!counts (self, item))
            continue;
        if (entry->kind == BUNDLE_LEFT_OUT && save->numbered && entry->mtime_ms &&
            !strcmp (entry->path, save->path))
            return SPARED;
        content |= bundle_is_content (entry);
        broken |= entry->kind == BUNDLE_INCOMPLETE && (save->numbered || !save->folder);
        broken |=
            entry->kind == BUNDLE_NEEDED && save->folder && !has_path (self, save, entry->path);
    }
    if (!content && !is_alive (self, save))
        return EMPTY;
    if (!content || broken || lacks_last_file (self, save) || mixes_versions (self, save))
        return BROKEN;
    if (!lacks_part (self, saves, count, index))
        return WHOLE;
    if (count_files (self, save, "*.distcp")) /* its .metadata has named all that it needs */
        return count_files (self, save, "trainer_state.json") ? USABLE : WHOLE;
    return count_files (self, save, "trainer_state.json") ? USABLE : BROKEN;
}

/*  ---- one series ---------------------------------------------------------------------------- */

static void take (merge_t *self, const save_t *save, bool deleted)
{
    for (size_t i = 0; i < save->all.count; i++) {
        save_item_t *item = &save->all.items[i];
        if (is_there (self, item, deleted))
            *array_add (&self->chosen) = item;
        else if (item->source == self->input->own && item->entry.kind == BUNDLE_NEEDED)
            *array_add (&self->out->own) = item->entry;
    }
}

/*  Notes what may be removed from the rank's directory. */
static void note_known (merge_t *self, const save_t *saves, size_t count)
{
    bool known = false;
    for (const save_t *save = saves; save < saves + count; save++)
        for (size_t i = 0; i < save->all.count; i++) {
            const save_item_t *item = &save->all.items[i];
            const bundle_file_t *entry = &item->entry;
            if (entry->kind != BUNDLE_LEFT_OUT)
                known |=
                    entry->kind != BUNDLE_INCOMPLETE || self->input->sources[item->source].ended;
            else if (entry->mtime_ms && counts (self, item) && !item->marked)
                *array_add (&self->out->spared) = *entry;
        }
    if (known)
        *array_add (&self->out->series) = (bundle_file_t){.path = saves->series};
}

static void merge_series (merge_t *self, save_t *saves, size_t count)
{
    const save_t *spare = NULL; /* the newest whole one that was deleted */
    const save_t *taken = NULL; /* the newest one */
    bool whole = false, dropped = false;
    size_t first_dropped = self->out->dropped.count;
    study_series (self, saves, count);
    for (size_t i = 0; i < count; i++)
        mark_deleted (self, &saves[i]);
    for (size_t i = 0; i < count; i++) {
        saves[i].state = judge (self, saves, count, i);
        whole |= saves[i].state == WHOLE;
    }
    for (const save_t *save = saves; save < saves + count; save++) {
        if (!is_alive (self, save))
            spare = !spare && save->state == WHOLE && save->numbered ? save : spare;
        else if (save->state == WHOLE ||
                 (save->state == USABLE && (taken || !whole || !self->input->together))) {
            take (self, save, false);
            taken = taken ? taken : save;
        } else if (save->state != SPARED && !taken) {
            *array_add (&self->out->dropped) =
                (bundle_file_t){.path = save->path, .kind = BUNDLE_INCOMPLETE, .text = "not whole"};
            dropped |= !spare;
        }
    }
    if (dropped && !taken && spare)
        take (self, taken = spare, true);
    if (!taken && first_dropped < self->out->dropped.count)
        *array_add (&self->lacking) = (bundle_file_t){.path = saves->series};
    for (size_t i = first_dropped; i < self->out->dropped.count; i++)
        *array_add (&self->successors) =
            (bundle_file_t){.path = save_last_name (self->out->dropped.items[i].path),
                            .text = taken ? save_last_name (taken->path) : NULL};
    note_known (self, saves, count);
}

/*  ---- the result ---------------------------------------------------------------------------- */

/*  Lets a link such as "latest" lead to the newest whole save, if its own is not whole. */
static void redirect (const merge_t *self, bundle_file_t *link)
{
    for (const char *name = link->text; *name; name += *name == '/') {
        size_t size = strcspn (name, "/");
        const bundle_file_t *successor =
            bundle_find (self->successors.items, self->successors.count, name, size);
        const bundle_file_t *former = bundle_find (
            self->input->former.items, self->input->former.count, link->path, strlen (link->path));
        if (successor && !successor->text && former && former->kind == BUNDLE_LINK) {
            link->text = former->text;
            return;
        }
        if (successor && successor->text) {
            link->text = arena_printf (self->input->arena, "%.*s%s%s", (int)(name - link->text),
                                       link->text, successor->text, name + size);
            return;
        }
        name += size;
    }
}

/*  Takes the newest version of each path, but a rank keeps its own log. */
static void list_result (merge_t *self)
{
    save_item_t **items = self->chosen.items;
    size_t count = self->chosen.count;
    if (count)
        qsort (items, count, sizeof (*items), compare_versions);
    for (size_t i = 0, end = 0; i < count; i = end) {
        bundle_file_t entry = items[i]->entry;
        bool own = false;
        for (; end < count && !strcmp (entry.path, items[end]->entry.path); end++)
            if (items[end]->source == self->input->own) {
                entry = save_is_log (entry.path) ? items[end]->entry : entry;
                own = save_is_same (&entry, &items[end]->entry);
                entry = own ? items[end]->entry : entry;
            }
        if (bundle_is_below_file (&self->out->entries, entry.path))
            continue;
        if (entry.kind == BUNDLE_LINK)
            redirect (self, &entry);
        *array_add (&self->out->entries) = entry;
        if (!own) {
            entry.chunks = (record_bytes_t){NULL, 0};
            *array_add (&self->out->inherited) = entry;
        } else if (entry.chunks.size || !entry.size)
            *array_add (&self->out->own) = entry;
    }
}

static void add_former (merge_t *self)
{
    merged_t *out = self->out;
    const size_t count = out->entries.count;
    bundle_entries_sort (&self->lacking);
    for (size_t i = 0; i < self->input->former.count; i++) {
        bundle_file_t entry = self->input->former.items[i];
        const char *series = save_series (self->input->patterns, entry.path, self->input->arena);
        const bundle_entries_t newer = {out->entries.items, count, 0};
        if (bundle_find (newer.items, count, entry.path, strlen (entry.path)) ||
            bundle_is_below_file (&newer, entry.path) ||
            (was_deleted (self, &entry) &&
             !bundle_find (self->lacking.items, self->lacking.count, series, strlen (series))))
            continue;
        *array_add (&out->entries) = entry;
        entry.chunks = (record_bytes_t){NULL, 0};
        *array_add (&out->inherited) = entry;
    }
    bundle_entries_sort (&out->entries);
    bundle_entries_sort (&out->inherited);
}

void merge_saves (const merge_input_t *input, merged_t *ret_merged)
{
    merge_t self = {.input = input,
                    .out = ret_merged,
                    .saves = {.patterns = input->patterns, .arena = input->arena},
                    .writers = memory_new (input->count + 1),
                    .seen = memory_new (input->count + 1)};
    *ret_merged = (merged_t){.entries.count = 0};
    for (size_t source = 0; source < input->count; source++)
        for (size_t i = 0; i < input->sources[source].entries.count; i++) {
            const bundle_file_t *entry = &input->sources[source].entries.items[i];
            if (group_files_contain (entry->path)) {
                if (source == input->own && entry->chunks.size)
                    *array_add (&ret_merged->own) = *entry;
                continue;
            }
            saves_add (&self.saves, source, entry);
            if (save_is_deletion (entry))
                *array_add (&self.deletions) = *entry;
            if (save_is_deletion (entry) && source == input->own)
                *array_add (&ret_merged->own) = *entry;
        }
    bundle_entries_sort (&self.deletions);
    saves_group (&self.saves);
    for (size_t i = 0, count; i < self.saves.saves.count; i += count)
        merge_series (&self, &self.saves.saves.items[i],
                      count = saves_count_series (&self.saves, i));
    bundle_entries_sort (&self.successors);
    list_result (&self);
    add_former (&self);
    bundle_entries_sort (&ret_merged->own);
    bundle_entries_sort (&ret_merged->series);
    bundle_entries_sort (&ret_merged->spared);
    saves_free (&self.saves);
    array_free (&self.deletions);
    array_free (&self.successors);
    array_free (&self.lacking);
    array_free (&self.chosen);
    array_free (&self.by_path);
    free (self.writers);
    free (self.seen);
}

bool merged_replaces (const merged_t *self, const record_strings_t *patterns, const char *path,
                      arena_t *arena)
{
    const char *series = save_series (patterns, path, arena);
    return bundle_find (self->series.items, self->series.count, series, strlen (series)) &&
           !bundle_find (self->spared.items, self->spared.count, path, strlen (path)) &&
           !bundle_find (self->spared.items, self->spared.count, path,
                         save_path_size (patterns, path));
}

void merged_free (merged_t *self)
{
    array_free (&self->entries);
    array_free (&self->own);
    array_free (&self->inherited);
    array_free (&self->dropped);
    array_free (&self->series);
    array_free (&self->spared);
}
