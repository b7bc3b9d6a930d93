/*  choose_saves - decides what the next copy of a rank's checkpoints contains */
#include "actors/chunks/worker/choose_saves.h"

#include "actors/chunks/worker/file_formats.h"
#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/saves.h"
#include "storage/checkpoint.h"

#include <inttypes.h>
#include <unistd.h>

enum {
    QUIET_MS = 1500,    /* files that were changed since then may still be written */
    SETTLED_MS = 60000, /* a save that has not changed since then is finished, however it looks */
    COMPARED_MAX = 2,   /* older saves that show what a finished one looks like */
    DELETED_MAX = 2,    /* saves of a series that stay in the copy */
    DELETIONS_MAX = 4096,
    SIZE_COMPARED_MIN = 4096,
    /*  In chunks; each entry counts as one at least. */
    COST_MAX = BUNDLE_CHUNKS_MAX,
    OLDER_COST_MAX = (1 << 30) / CHUNK_BYTES_MAX
};

enum { NOW, BEFORE }; /* the sources: the directory, and the last copy. Marked: a busy log. */

/*  The states of a save. */
enum { GONE, UNCHANGED, FINISHED, UNFINISHED };

/*  A save that may be copied. */
typedef struct {
    save_t *save;
    bool required;
    uint64_t cost;
} candidate_t;

typedef struct {
    const save_look_t *look;
    bundle_entries_t found;
    saves_t saves;
    ARRAY (candidate_t) candidates;
    bundle_entries_t deletions;
    bundle_entries_t *copy, *busy;
} choice_t;

static const bundle_file_t *find_path (const bundle_file_t *entries, size_t count, const char *path)
{
    return bundle_find (entries, count, path, strlen (path));
}

static bool is_younger (const choice_t *self, int64_t changed_ms, int64_t age_ms)
{
    /*  A time in the future was set by the program. */
    return self->look->now_ms - changed_ms < age_ms && changed_ms - self->look->now_ms < QUIET_MS;
}

static file_format_t find_format (const choice_t *self, const bundle_file_t *file)
{
    int fd = listing_open (self->look->dir, file->path);
    file_format_t format = fd < 0 ? FILE_UNKNOWN : file_format_find (fd, file);
    if (fd >= 0)
        close (fd);
    return format;
}

static void add_note (choice_t *self, bundle_kind_t kind, const char *path, int64_t mtime_ms,
                      const char *why)
{
    *array_add (self->copy) =
        (bundle_file_t){.path = path, .mtime_ms = mtime_ms, .kind = (int)kind, .text = why};
}

/*  ---- what is finished ---------------------------------------------------------------------- */

/*  Marks the logs that the rank is writing. A text file is a log, too, if it was busy at the last
    look, and is not in a numbered folder. */
static void mark_logs (choice_t *self, const save_t *save)
{
    const task_memory_t *memory = self->look->memory;
    save_part_t now = save_part (save, NOW);
    for (size_t i = 0; i < now.count && !self->look->ended; i++) {
        const bundle_file_t *file = &now.items[i].entry;
        if (file->kind != BUNDLE_REGULAR || !is_younger (self, file->mtime_ms, QUIET_MS))
            continue;
        *array_add (self->busy) = (bundle_file_t){.path = file->path};
        now.items[i].marked = save_is_log (file->path) ||
                              (!(save->numbered && save->folder) &&
                               find_path (memory->busy.items, memory->busy.count, file->path) &&
                               find_format (self, file) == FILE_TEXT);
    }
}

static bool is_compared (const save_item_t *item)
{
    return save_is_data (&item->entry) && !item->marked && !save_is_log (item->entry.path);
}

static size_t count_compared (const save_part_t *part)
{
    size_t count = 0;
    for (size_t i = 0; i < part->count; i++)
        count += is_compared (&part->items[i]);
    return count;
}

static bool is_new (const save_part_t *before, const bundle_file_t *entry)
{
    const save_item_t *old = save_part_find (before, entry->path);
    return !old || !save_is_same (&old->entry, entry);
}

static bool is_empty_folder (const choice_t *self, const char *path)
{
    const bundle_file_t *end = self->found.items + self->found.count;
    const bundle_file_t *folder = find_path (self->found.items, self->found.count, path);
    size_t size = strlen (path);
    if (!folder || folder->kind != BUNDLE_FOLDER)
        return false;
    for (const bundle_file_t *next = folder + 1; next < end && !strncmp (next->path, path, size);
         next++)
        if (next->path[size] == '/')
            return false;
    return true;
}

static bool has_changed (const choice_t *self, const save_t *save)
{
    save_part_t now = save_part (save, NOW), before = save_part (save, BEFORE);
    for (size_t i = 0; i < now.count; i++)
        if (is_compared (&now.items[i]) && is_new (&before, &now.items[i].entry))
            return true;
    for (size_t i = 0; i < before.count; i++)
        if (is_compared (&before.items[i]) && !save_part_find (&now, before.items[i].entry.path))
            return true;
    return save->numbered && !save_part_find (&before, save->path) &&
           is_empty_folder (self, save->path);
}

/*  Returns true if a save looks like the beginning of an earlier one: it has only some of its files,
    or the rank has ended while a file was much shorter. */
static bool is_beginning (const choice_t *self, const save_t *save, const char *earlier_path,
                          const save_part_t *earlier)
{
    save_part_t now = save_part (save, NOW);
    bool shorter = false, subset = save->numbered;
    for (size_t i = 0; i < now.count; i++) {
        const bundle_file_t *file = &now.items[i].entry;
        if (!is_compared (&now.items[i]))
            continue;
        const save_item_t *other =
            save_part_find (earlier, arena_printf (self->look->arena, "%s%s", earlier_path,
                                                   file->path + strlen (save->path)));
        subset &= other != NULL;
        shorter |= other && self->look->ended && file->mtime_ms == save->changed_ms &&
                   other->entry.size >= SIZE_COMPARED_MIN &&
                   file->size < other->entry.size - other->entry.size / 10 &&
                   (save->folder || file->mtime_ms - other->entry.mtime_ms >= QUIET_MS);
    }
    return shorter || (subset && count_compared (&now) < count_compared (earlier));
}

/*  Compares a save with its last version, or else with the count older saves that follow it. */
static bool looks_begun (const choice_t *self, const save_t *save, size_t count)
{
    save_part_t before = save_part (save, BEFORE);
    size_t compared = 0;
    if (count_compared (&before))
        return self->look->ended && is_beginning (self, save, save->path, &before);
    for (size_t i = 1; i <= count && compared < COMPARED_MAX; i++) {
        save_part_t earlier = save_part (&save[i], save[i].state == GONE ? BEFORE : NOW);
        if (!count_compared (&earlier))
            continue;
        if (!is_beginning (self, save, save[i].path, &earlier))
            return false;
        compared++;
    }
    return compared;
}

static bool is_unfinished (const choice_t *self, const save_t *save, bool newest, size_t older)
{
    save_part_t now = save_part (save, NOW), before = save_part (save, BEFORE);
    bool ended = self->look->ended;
    int64_t changed_ms = count_compared (&now) || !save->numbered ? 0 : save->changed_ms;
    for (size_t i = 0; i < now.count; i++)
        if (is_compared (&now.items[i]) && now.items[i].entry.mtime_ms > changed_ms)
            changed_ms = now.items[i].entry.mtime_ms;
    bool link = !save->folder && now.items->entry.kind == BUNDLE_LINK;
    if (link || save_is_snapshot (save->path) ||
        (!ended && !is_younger (self, changed_ms, SETTLED_MS)))
        return false;
    if (newest && !ended && is_younger (self, changed_ms, QUIET_MS))
        return true;
    for (size_t i = 0; i < now.count; i++) {
        const bundle_file_t *file = &now.items[i].entry;
        if (is_compared (&now.items[i]) && file->kind == BUNDLE_REGULAR && is_new (&before, file) &&
            find_format (self, file) == FILE_CUT_OFF)
            return true;
    }
    return newest && looks_begun (self, save, older);
}

static bool exists (const save_t *save, size_t source)
{
    save_part_t part = save_part (save, source);
    for (size_t i = 0; i < part.count; i++)
        if (bundle_is_content (&part.items[i].entry))
            return true;
    return false;
}

static void judge_series (choice_t *self, save_t *saves, size_t count)
{
    bool newest = true;
    for (size_t i = 0; i < count; i++) {
        mark_logs (self, &saves[i]);
        saves[i].state = !exists (&saves[i], NOW)        ? GONE
                         : has_changed (self, &saves[i]) ? FINISHED
                                                         : UNCHANGED;
    }
    for (size_t i = 0; i < count; i++) {
        if (saves[i].state == FINISHED && is_unfinished (self, &saves[i], newest, count - i - 1))
            saves[i].state = UNFINISHED;
        newest &= saves[i].state == GONE;
    }
}

/*  Files side by side, such as model.pt and optimizer.pt, are one checkpoint. While one of them is not
    finished, the newest version of the others waits. */
static void hold_companions (choice_t *self)
{
    const save_t *open = NULL;
    for (size_t i = 0; i < self->saves.saves.count; i++) {
        const save_t *save = &self->saves.saves.items[i];
        open = save->state == UNFINISHED && !save->folder ? save : open;
    }
    for (size_t i = 0; open && i < self->saves.saves.count;
         i += saves_count_series (&self->saves, i)) {
        save_t *save = &self->saves.saves.items[i];
        int64_t gap_ms = save->numbered && open->numbered ? QUIET_MS : SETTLED_MS;
        if (save->state == FINISHED && !save->folder && !save_is_snapshot (save->path) &&
            open->changed_ms - save->changed_ms < gap_ms)
            save->state = UNFINISHED;
    }
}

/*  ---- what fits ----------------------------------------------------------------------------- */

static save_part_t find_copied_part (const save_t *save)
{
    return save_part (save, save->state == GONE || save->state == UNFINISHED ? BEFORE : NOW);
}

static bool is_linked (const choice_t *self, const save_t *save)
{
    const char *name = save_last_name (save->path);
    for (size_t i = 0; i < self->found.count; i++) {
        const bundle_file_t *link = &self->found.items[i];
        const char *at = link->kind == BUNDLE_LINK ? strstr (link->text, name) : NULL;
        if (at && (!at[strlen (name)] || at[strlen (name)] == '/'))
            return true;
    }
    return false;
}

static void add_candidates (choice_t *self, save_t *saves, size_t count)
{
    size_t live = 0, deleted = 0, keep = self->look->keep;
    for (save_t *save = saves; save < saves + count; save++) {
        save_part_t part = find_copied_part (save);
        candidate_t candidate = {.save = save};
        for (size_t i = 0; i < part.count; i++) {
            const bundle_file_t *entry = &part.items[i].entry;
            candidate.cost += bundle_is_content (entry) ? entry->size / CHUNK_BYTES_MAX + 1 : 0;
        }
        if (!candidate.cost || (save->state == GONE && (!save->numbered || deleted == DELETED_MAX ||
                                                        save_is_snapshot (save->path))))
            continue;
        /*  A deleted save is required while nothing else of its series is finished. */
        candidate.required =
            save->state == GONE
                ? !live && !deleted
                : !keep || live < keep || (live < OLDER_COST_MAX / 16 && is_linked (self, save));
        *(save->state == GONE ? &deleted : &live) += 1;
        *array_add (&self->candidates) = candidate;
    }
}

static int compare_candidates (const void *a, const void *b)
{
    const candidate_t *x = a, *y = b;
    if (x->required != y->required)
        return x->required ? -1 : 1;
    if (x->save->changed_ms != y->save->changed_ms)
        return x->save->changed_ms < y->save->changed_ms ? 1 : -1;
    return strcmp (x->save->path, y->save->path);
}

/*  ---- the copy ------------------------------------------------------------------------------ */

static void add_needs (choice_t *self, const bundle_file_t *file)
{
    int fd = strcmp (save_last_name (file->path), ".metadata") == 0
                 ? listing_open (self->look->dir, file->path)
                 : -1;
    if (fd < 0)
        return;
    file_format_list_needs (fd, file, self->look->arena, self->copy);
    close (fd);
}

static bool is_about_version (const bundle_file_t *note)
{
    return note->kind == BUNDLE_NEEDED || note->kind == BUNDLE_REPLACED;
}

/*  Notes when the version was written whose shards the rank has overwritten. */
static void add_replaced (choice_t *self, const save_t *save)
{
    save_part_t now = save_part (save, NOW), before = save_part (save, BEFORE);
    for (size_t i = 0; i < now.count; i++) {
        const bundle_file_t *file = &now.items[i].entry;
        const save_item_t *old = save_part_find (&before, file->path);
        if (old && strstr (save_last_name (file->path), ".distcp") && is_new (&before, file)) {
            add_note (self, BUNDLE_REPLACED, save->path, old->entry.mtime_ms, NULL);
            return;
        }
    }
}

static void add_save (choice_t *self, const save_t *save)
{
    save_part_t part = find_copied_part (save), before = save_part (save, BEFORE);
    for (size_t i = 0; i < part.count; i++) {
        const save_item_t *item = &part.items[i], *old = save_part_find (&before, item->entry.path);
        if (!bundle_is_content (&item->entry))
            continue;
        if (item->marked)
            add_note (self, BUNDLE_LEFT_OUT, item->entry.path, 0, "keeps changing");
        if (old && (item->marked || (item->entry.kind == BUNDLE_REGULAR &&
                                     save_is_same (&old->entry, &item->entry))))
            *array_add (self->copy) = old->entry;
        else if (!item->marked)
            *array_add (self->copy) = item->entry;
        if (save->state == FINISHED)
            add_needs (self, &item->entry);
    }
    if (save->state == FINISHED)
        add_replaced (self, save);
    for (size_t i = 0; i < before.count && save->state != FINISHED; i++)
        if (is_about_version (&before.items[i].entry))
            *array_add (self->copy) = before.items[i].entry;
}

static int add_saves (choice_t *self, nexus_error_t *error)
{
    const save_look_t *look = self->look;
    uint64_t cost = 0, older = look->memory->frugal ? OLDER_COST_MAX : 0;
    size_t taken = 0;
    if (self->candidates.count)
        qsort (self->candidates.items, self->candidates.count, sizeof (candidate_t),
               compare_candidates);
    for (size_t i = 0; i < self->candidates.count; i++) {
        const candidate_t *next = &self->candidates.items[i];
        older += next->required ? 0 : next->cost;
        if (!look->keep ||
            (cost + next->cost <= COST_MAX && (next->required || older <= OLDER_COST_MAX))) {
            add_save (self, next->save);
            cost += next->cost;
            taken += next->cost > 1;
        } else if (next->save->state == GONE)
            continue;
        else if (next->required && (!taken || (!next->save->numbered && taken < look->keep)))
            return nexus_error_set (error, NEXUS_EXHAUSTED,
                                    "with %.60s it has more than %" PRIu64
                                    " GiB: let each rank save a part, or set "
                                    "checkpoint.dir to a shared file system",
                                    next->save->path, BUNDLE_BYTES_MAX >> 30);
        else
            add_note (self, BUNDLE_LEFT_OUT, next->save->path, next->save->changed_ms,
                      next->required ? "over the limit of 512 GiB" : "older than checkpoint.keep");
    }
    return 0;
}

/*  ---- deletions ----------------------------------------------------------------------------- */

static void note_deletion (choice_t *self, const bundle_file_t *old, bool own)
{
    bundle_file_t note = {.path = old->path,
                          .mtime_ms = self->look->now_ms,
                          .kind = own && save_is_data (old) ? BUNDLE_DELETED : BUNDLE_REMOVED};
    if (!is_about_version (old) && !save_is_snapshot (old->path) &&
        !find_path (self->found.items, self->found.count, old->path))
        *array_add (&self->deletions) = save_is_deletion (old) ? *old : note;
}

static int compare_deletions (const void *a, const void *b)
{
    const bundle_file_t *x = a, *y = b;
    return x->mtime_ms != y->mtime_ms ? (x->mtime_ms < y->mtime_ms ? 1 : -1)
                                      : strcmp (x->path, y->path);
}

static void add_deletions (choice_t *self)
{
    const task_memory_t *memory = self->look->memory;
    bundle_entries_t *all = &self->deletions;
    for (size_t i = 0; i < self->saves.saves.count; i++) {
        const save_t *save = &self->saves.saves.items[i];
        save_part_t before = save_part (save, BEFORE);
        for (size_t k = 0; k < before.count; k++)
            if (save->state != UNFINISHED || !bundle_is_content (&before.items[k].entry))
                note_deletion (self, &before.items[k].entry, true);
    }
    for (size_t i = 0; i < memory->inherited.count; i++)
        note_deletion (self, &memory->inherited.items[i], false);
    /*  Of several notes about one path, the first one tells when it was deleted. */
    bundle_entries_sort (all);
    size_t count = 0;
    for (size_t i = 0; i < all->count; i++)
        if (!count || strcmp (all->items[count - 1].path, all->items[i].path) != 0)
            all->items[count++] = all->items[i];
        else if (all->items[i].mtime_ms < all->items[count - 1].mtime_ms)
            all->items[count - 1].mtime_ms = all->items[i].mtime_ms;
    if (count)
        qsort (all->items, count, sizeof (bundle_file_t), compare_deletions);
    for (size_t i = 0; i < count && i < DELETIONS_MAX; i++)
        *array_add (self->copy) = all->items[i];
}

/*  ---- the whole ----------------------------------------------------------------------------- */

static void add_sources (choice_t *self)
{
    const task_memory_t *memory = self->look->memory;
    for (size_t i = 0; i < self->found.count; i++) {
        const bundle_file_t *entry = &self->found.items[i];
        const bundle_file_t *inherited =
            find_path (memory->inherited.items, memory->inherited.count, entry->path);
        if (group_files_contain (entry->path))
            continue;
        if (!bundle_is_content (entry))
            *array_add (self->copy) = *entry;
        else if (!(inherited && save_is_same (inherited, entry)) &&
                 !checkpoint_is_name (save_last_name (entry->path), true) &&
                 !(self->look->no_snapshots && save_is_snapshot (entry->path)))
            saves_add (&self->saves, NOW, entry);
    }
    for (size_t i = 0; i < memory->copy.count; i++)
        if (!group_files_contain (memory->copy.items[i].path))
            saves_add (&self->saves, BEFORE, &memory->copy.items[i]);
    saves_group (&self->saves);
}

static int choose (choice_t *self, nexus_error_t *error)
{
    saves_t *saves = &self->saves;
    add_sources (self);
    for (size_t i = 0, count; i < saves->saves.count; i += count)
        judge_series (self, &saves->saves.items[i], count = saves_count_series (saves, i));
    hold_companions (self);
    for (size_t i = 0, count; i < saves->saves.count; i += count)
        add_candidates (self, &saves->saves.items[i], count = saves_count_series (saves, i));
    for (size_t i = 0; i < saves->saves.count; i++) {
        const save_t *save = &saves->saves.items[i];
        if (save->state == UNFINISHED && !exists (save, BEFORE))
            add_note (self, BUNDLE_INCOMPLETE, save->path, save->changed_ms, "not finished");
        else if (save->state == UNFINISHED)
            add_note (self, BUNDLE_LEFT_OUT, save->path, 0, "its last version is not finished");
    }
    add_deletions (self);
    return add_saves (self, error);
}

int choose_saves (const save_look_t *look, bundle_entries_t *copy, bundle_entries_t *busy,
                  nexus_error_t *error)
{
    choice_t self = {.look = look,
                     .saves = {.patterns = look->patterns, .arena = look->arena},
                     .copy = copy,
                     .busy = busy};
    int rc = listing_read (look->dir, look->patterns, NULL, look->arena, &self.found, error) ||
             choose (&self, error) || group_files_choose (look, copy, error);
    bundle_entries_sort (copy);
    bundle_entries_sort (busy);
    array_free (&self.found);
    array_free (&self.candidates);
    array_free (&self.deletions);
    saves_free (&self.saves);
    return rc ? -1 : 0;
}

void choose_kept (const bundle_entries_t *entries, const record_strings_t *patterns, size_t keep,
                  arena_t *arena, bundle_entries_t *kept)
{
    choice_t self = {.found = *entries, .saves = {.patterns = patterns, .arena = arena}};
    const saves_t *saves = &self.saves;
    uint64_t older = 0;
    for (size_t i = 0; i < entries->count; i++)
        if (save_is_data (&entries->items[i]) && !save_is_log (entries->items[i].path))
            saves_add (&self.saves, NOW, &entries->items[i]);
    saves_group (&self.saves);
    for (size_t i = 0, place = 0; i < saves->saves.count; i++) {
        const save_t *save = &saves->saves.items[i];
        place = i && strcmp (save[-1].series, save->series) == 0 ? place + 1 : 0;
        const bool required = place < keep || is_linked (&self, save);
        for (size_t k = 0; !required && k < save->all.count; k++)
            older += save->all.items[k].entry.size / CHUNK_BYTES_MAX + 1;
        for (size_t k = 0; (required || older <= OLDER_COST_MAX) && k < save->all.count; k++)
            *array_add (kept) = save->all.items[k].entry;
    }
    bundle_entries_sort (kept);
    saves_free (&self.saves);
}
