/*  model - chooses a model of a job, and downloads it into a file or a folder */
#include "cli/client/model.h"

#include "actors/protocol/tables/job_models.h"
#include "cli/client/model_fetch.h"
#include "cli/client/printable.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "runtime/record/units.h"

#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <sys/stat.h>
#include <unistd.h>

#define USUAL_WAIT "a rank saves it at its next exchange, and its worker copies it to the masters"

enum {
    WAIT_MS = 20000,
    REMIND_MS = 60000, /* between two lines about the same wait */
    ATTEMPTS = 5       /* if the model is replaced just before a master holds it */
};

/*  The file or the folder. Its parts stay locked until the end. */
typedef struct {
    const char *path;
    bool is_folder;
    bool is_new; /* this call has made the folder */
    struct {
        const char *name; /* in the folder; "" for a file */
        model_part_file_t part;
    } files[2 * MODEL_FILES_MAX];
    size_t count;
    arena_t *arena;
} target_t;

/*  ---- choosing -------------------------------------------------------------------------------- */

int model_read_list (client_t *client, const char *job_id, arena_t *arena, model_list_t *ret_list,
                     nexus_error_t *error)
{
    return client_fetch (client, client_path (client, "/api/v1/jobs/{}/models", job_id), NULL,
                         &model_list_record, arena, ret_list, error);
}

static int explain_missing (const model_list_t *list, const char *job_id, int64_t at,
                            nexus_error_t *error)
{
    const saved_model_t *newest = job_models_find (list->models.items, list->models.count, -1);
    if (!newest)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no model: %s", job_id,
                                list->note);
    if (job_models_find (list->dropped.items, list->dropped.count, at))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the model of job %s at progress %" PRId64 " is gone; models of "
                                "this job were last %s; see: nexus job model %s --list",
                                job_id, at, list->why_dropped, job_id);
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "job %s has no model at progress %" PRId64 "; the newest is at %" PRIu64
                            "; see: nexus job model %s --list",
                            job_id, at, newest->progress, job_id);
}

/*  Asks for a fresh model, and returns when the masters have it, or when the job has ended. */
static int wait_for_fresh (client_t *client, const model_order_t *order, nexus_error_t *error)
{
    const char *job_id = order->job_id;
    arena_t arena = {0};
    model_list_t list = {0};
    char told[512] = "";
    int rc = client_fetch (client, client_path (client, "/api/v1/jobs/{}/models/refresh", job_id),
                           "{}", &model_list_record, &arena, &list, error);
    const uint64_t requested = list.requested;
    const int64_t begun_ms = NS_TO_MS (clock_now_ns ());
    for (int64_t due_ms = 0; !rc && !list.ended && list.answered < requested;) {
        const int64_t waited_ms = NS_TO_MS (clock_now_ns ()) - begun_ms;
        const int64_t left_ms = order->timeout_ms ? order->timeout_ms - waited_ms : WAIT_MS;
        const char *why = *list.note ? list.note : USUAL_WAIT;
        if (left_ms <= 0) {
            rc = nexus_error_set (error, NEXUS_DEADLINE, "job %s has no fresh model after %s: %s",
                                  job_id, figure_duration (order->timeout_ms).text, why);
            break;
        }
        if (waited_ms >= due_ms || strcmp (told, why) != 0) {
            printable_print (stderr, "nexus: %s for a fresh model of %s: %s\n",
                             due_ms ? "still waiting" : "waiting", job_id, why);
            (void)snprintf (told, sizeof (told), "%s", why);
            due_ms = waited_ms + REMIND_MS;
        }
        const uint64_t index = list.index;
        arena_reset (&arena);
        const char *path = arena_printf (&arena, "%s?index=%" PRIu64 "&wait=%" PRId64,
                                         client_path (client, "/api/v1/jobs/{}/models", job_id),
                                         index, left_ms < WAIT_MS ? left_ms : WAIT_MS);
        rc = client_fetch (client, path, NULL, &model_list_record, &arena, &list, error);
    }
    if (!rc && list.answered < requested && list.models.count)
        printable_print (stderr, "nexus: job %s has ended, so its newest model is the last\n",
                         job_id);
    arena_reset (&arena);
    return rc;
}

typedef struct {
    char text[MODEL_ID_MAX + 1];
} model_id_t;

static model_id_t find_id (const saved_model_t *model)
{
    model_id_t id;
    sodium_bin2hex (id.text, sizeof (id.text), model->bundle.bytes, sizeof (model->bundle));
    return id;
}

bool model_is_in_file (const saved_model_t *model, const char *path)
{
    return model_part_is_whole (path, find_id (model).text, model->bytes);
}

static const saved_model_t *choose (const model_list_t *list, const model_order_t *order,
                                    const target_t *target)
{
    const saved_model_t *models = list->models.items;
    const bool continues = order->at < 0 && !order->fresh && !list->ended;
    for (size_t file = 0; continues && file < target->count; file++) {
        const model_part_file_t *part = &target->files[file].part;
        for (size_t i = 0; part->recent && i + 1 < list->models.count; i++)
            if (strcmp (find_id (&models[i]).text, part->id) == 0) {
                printable_print (stderr,
                                 "nexus: continuing with the model in %s, although the job has a "
                                 "newer one\n",
                                 part->path);
                return &models[i];
            }
    }
    return job_models_find (models, list->models.count, order->at);
}

/*  ---- the target ------------------------------------------------------------------------------ */

static bool ends_with (const char *text, const char *end)
{
    return strlen (text) >= strlen (end) && strcmp (text + strlen (text) - strlen (end), end) == 0;
}

static const char *join (const target_t *self, const char *name)
{
    const bool needs_slash = self->is_folder && !ends_with (self->path, "/");
    return arena_printf (self->arena, "%s%s%s", self->path, needs_slash ? "/" : "", name);
}

/*  Opens the part of a file, unless it is open. */
static model_part_file_t *find_part (target_t *self, const char *name, nexus_error_t *error)
{
    for (size_t i = 0; i < self->count; i++)
        if (strcmp (self->files[i].name, name) == 0)
            return &self->files[i].part;
    if (self->is_folder && (!model_file_name_is_safe (name) ||
                            self->count == sizeof (self->files) / sizeof (*self->files))) {
        nexus_error_set (error, NEXUS_CORRUPT, "the model names a file that a folder cannot get");
        return NULL;
    }
    if (model_part_open (&self->files[self->count].part, join (self, name), self->arena, error))
        return NULL;
    self->files[self->count].name = name;
    return &self->files[self->count++].part;
}

/*  The parts with tensors tell which model an earlier call has begun. */
static int open_target (target_t *self, nexus_error_t *error)
{
    struct stat status;
    self->is_folder =
        ends_with (self->path, "/") || (!stat (self->path, &status) && S_ISDIR (status.st_mode));
    if (!self->is_folder)
        return find_part (self, "", error) ? 0 : -1;
    self->is_new = mkdir (self->path, 0777) == 0;
    if (!self->is_new && errno != EEXIST)
        return nexus_error_set (error, NEXUS_IO, "cannot make the folder %s: %s", self->path,
                                strerror (errno));
    return find_part (self, MODEL_WEIGHTS, error) && find_part (self, MODEL_ADAPTER_WEIGHTS, error)
               ? 0
               : -1;
}

static void close_target (target_t *self)
{
    for (size_t i = 0; i < self->count; i++)
        model_part_close (&self->files[i].part);
    if (self->is_new)
        (void)rmdir (self->path); /* only if it is empty */
}

/*  ---- warnings -------------------------------------------------------------------------------- */

static void warn_of_ending (const char *path)
{
    static const char *const endings[] = {".pt", ".pth", ".bin", ".ckpt"};
    for (size_t i = 0; i < sizeof (endings) / sizeof (*endings); i++)
        if (ends_with (path, endings[i]))
            printable_print (stderr,
                             "nexus: warning: %s is in the format safetensors: read it with "
                             "safetensors.torch.load_file, not with torch.load\n",
                             path);
}

static void tell (const model_order_t *order, const target_t *target,
                  const model_contents_t *contents)
{
    if (*contents->left_out)
        printable_print (stderr, "nexus: %s\n", contents->left_out);
    if (*contents->average && !order->average)
        printable_print (stderr, "nexus: the model also has the moving average %s, which job model "
                                 "--average takes\n",
                         contents->average);
    if (!target->is_folder) {
        warn_of_ending (target->path);
        return;
    }
    if (*contents->folder_note)
        printable_print (stderr, "nexus: warning: %s: %s\n", target->path, contents->folder_note);
}

/*  ---- downloading ----------------------------------------------------------------------------- */

/*  Fails if the folder has a file of another model that Transformers would read together with this one. */
static int refuse_other_model (const target_t *target, const record_strings_t *names,
                               nexus_error_t *error)
{
    static const struct {
        const char *name;
        const char *beside; /* it matters only if the model has this file */
    } read[] = {{"config.json"},
                {"adapter_config.json"},
                {"model.safetensors.index.json"},
                {"generation_config.json", "config.json"},
                {"tokenizer.json", "tokenizer_config.json"},
                {"added_tokens.json", "tokenizer_config.json"},
                {"special_tokens_map.json", "tokenizer_config.json"},
                {"chat_template.jinja", "tokenizer_config.json"}};
    for (size_t i = 0; i < sizeof (read) / sizeof (*read); i++)
        if (!record_strings_has (names, read[i].name) &&
            (!read[i].beside || record_strings_has (names, read[i].beside)) &&
            access (join (target, read[i].name), F_OK) == 0)
            return nexus_error_set (error, NEXUS_EXISTS,
                                    "%s is not of this model, and Transformers would use it: "
                                    "delete it, or choose an empty folder",
                                    join (target, read[i].name));
    return 0;
}

/*  No file gets its name before all are whole. */
static int download (client_t *client, const model_order_t *order, const saved_model_t *model,
                     target_t *target, nexus_error_t *error)
{
    const model_id_t id = find_id (model);
    model_file_query_t query = {
        .job_id = order->job_id, .model = id.text, .file = "", .average = order->average};
    model_contents_t contents;
    if (model_fetch_contents (client, &query, target->arena, &contents, error))
        return -1;
    if (order->average && !*contents.average)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the model of job %s at progress %" PRIu64 " has no moving "
                                "average: its script had none, or must name it, as in "
                                "state={\"ema\": ema}",
                                order->job_id, model->progress);
    if (target->is_folder && refuse_other_model (target, &contents.files, error))
        return -1;
    const char *single = "";
    if (!target->is_folder)
        contents.files = (record_strings_t){&single, 1};
    for (size_t i = 0; i < contents.files.count; i++) {
        model_part_file_t *part = find_part (target, contents.files.items[i], error);
        query.file = contents.files.items[i];
        if (!part || model_fetch_file (client, &query, part, error))
            return -1;
    }
    for (size_t i = 0; i < contents.files.count; i++)
        if (model_part_finish (find_part (target, contents.files.items[i], error), error))
            return -1;
    tell (order, target, &contents);
    return 0;
}

static int take_into (client_t *client, const model_order_t *order, target_t *target,
                      saved_model_t *ret_model, nexus_error_t *error)
{
    for (int attempt = 1;; attempt++) {
        model_list_t list;
        if (model_read_list (client, order->job_id, target->arena, &list, error))
            return -1;
        const saved_model_t *model = choose (&list, order, target);
        if (!model)
            return explain_missing (&list, order->job_id, order->at, error);
        if (*list.note && attempt == 1 && order->at < 0)
            printable_print (stderr, "nexus: warning: job %s has no newer model: %s\n",
                             order->job_id, list.note);
        if (!download (client, order, model, target, error)) {
            *ret_model = *model;
            return 0;
        }
        if (error->code != NEXUS_NOT_FOUND || attempt == ATTEMPTS)
            return -1;
    }
}

int model_take (client_t *client, const model_order_t *order, arena_t *arena,
                saved_model_t *ret_model, nexus_error_t *error)
{
    target_t target = {.path = order->path, .arena = arena};
    model_list_t list;
    /*  The first request fails quickly if the cluster is not there. The later ones outlast a master. */
    if (model_read_list (client, order->job_id, arena, &list, error))
        return -1;
    client_t *patient =
        open_target (&target, error) ? NULL : client_new_patient (client, NULL, error);
    if (patient) {
        client_swap_connections (patient, client);
        client_set_stale (patient, order->stale);
    }
    const int rc =
        !patient || (order->fresh && !list.ended && wait_for_fresh (patient, order, error))
            ? -1
            : take_into (patient, order, &target, ret_model, error);
    client_destroy (&patient);
    close_target (&target);
    return rc;
}
