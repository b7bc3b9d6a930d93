/*  job_source - the job that a command line describes */
#include "cli/job/job_source.h"

#include "actors/protocol/rules/job_input.h"
#include "actors/protocol/rules/job_processes.h"
#include "actors/protocol/tables/job_resume.h"
#include "cli/client/files.h"
#include "cli/client/job_backend.h"
#include "cli/client/job_needs.h"
#include "cli/client/module.h"
#include "cli/client/printable.h"
#include "cli/client/program.h"
#include "cli/common/command.h"
#include "cli/job/left_behind.h"
#include "runtime/record/words.h"
#include "runtime/utf8.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

enum { JOB_FILE_MAX = 1 << 20, NAME_MAX_SIZE = 40, RANKS_MAX = 4096 };

/*  The field that each option sets. Lists and maps: what the option adds to, or replaces. */
static const struct {
    const char *option, *section, *field;
    bool adds;
    bool splits; /* commas separate its values */
} fields[] = {
    {"ranks", NULL, "gang"},
    {"cpu", "resources", "cpu"},
    {"gpus", "resources", "gpus"},
    {"gpus", NULL, "max_gpus"},
    {"processes", NULL, "processes"},
    {"diloco", NULL, "diloco"},
    {"diloco-option", NULL, "diloco_options", .adds = true, .splits = true},
    {"memory", "resources", "memory"},
    {"gpu-model", "constraints", "gpu_models", .splits = true},
    {"gpu-memory", "constraints", "gpu_memory"},
    {"worker-label", "constraints", "labels", .adds = true, .splits = true},
    {"workers", "constraints", "workers", .splits = true},
    {"after", NULL, "after", .adds = true, .splits = true},
    {"after-any", NULL, "after_any", .adds = true, .splits = true},
    {"after-failure", NULL, "after_failure", .adds = true, .splits = true},
    {"array", NULL, "array"},
    {"shards", "aggregation", "shards"},
    {"launch", NULL, "launch"},
    {"site", NULL, "sites"},
    {"prefer", NULL, "prefer"},
    {"priority", NULL, "priority"},
    {"preemptible", NULL, "preemptible"},
    {"near", NULL, "near"},
    {"placement", NULL, "placement"},
    {"name", NULL, "name"},
    {"env", NULL, "env", .adds = true},
    {"files", NULL, "files", .adds = true},
    {"image", NULL, "image"},
    {"requirements", NULL, "requirements"},
    {"setup", NULL, "setup"},
    {"setup-timeout", NULL, "setup_timeout"},
    {"hang-timeout", NULL, "hang_timeout"},
    {"max-runtime", NULL, "max_runtime"},
    {"secret", NULL, "secrets", .adds = true},
    {"outputs", NULL, "outputs", .adds = true},
    {"checkpoints", "checkpoint", "copy", .adds = true},
};
enum { FIELDS = sizeof (fields) / sizeof (fields[0]) };

/*  FILE, while it is read. */
typedef struct {
    const options_t *options;
    const char *verb; /* of the command: submit or resume */
    const char *file;
    program_t program;
    const char *main; /* the file of a program or a module; NULL: it is not on this machine */
    bool is_command;  /* it is the name of a program on the workers */
    bool has_shards;  /* a job file sets aggregation.shards, if only to 0 */
    buffer_t text;    /* of a job file */
    record_strings_t command; /* of a job file, without the arguments */
    const char *script;       /* that command, if it is a line for the shell */
    arena_t *arena;
    record_faults_t faults;
} reader_t;

static bool is_from_job_file (const reader_t *self, const char *option)
{
    return !options_known (self->options, option) ||
           options_source (self->options, option) != OPTION_COMMAND_LINE;
}

/*  ---- programs ---------------------------------------------------------------------------- */

static bool ends_with (const char *text, const char *ending)
{
    size_t size = strlen (text), length = strlen (ending);
    return size > length && strcmp (text + size - length, ending) == 0;
}

static bool is_job_file (const char *file)
{
    return ends_with (file, ".yaml") || ends_with (file, ".yml") || ends_with (file, ".json");
}

/*  Makes a job's name of a file's name: "runs/My_Train 2.py" becomes "my-train-2". */
static const char *make_name (const char *file, arena_t *arena)
{
    const char *slash = strrchr (file, '/');
    char *name = arena_strdup (arena, slash ? slash + 1 : file), *end = name;
    char *ending = strrchr (name, '.');
    if (ending && ending > name)
        *ending = 0;
    for (const char *c = name; *c && end - name < NAME_MAX_SIZE; c++)
        if (isalpha ((unsigned char)*c) || (end > name && isdigit ((unsigned char)*c)))
            *end++ = (char)tolower ((unsigned char)*c);
        else if (end > name && end[-1] != '-')
            *end++ = '-';
    while (end > name && end[-1] == '-')
        end--;
    *end = 0;
    return *name ? name : "job";
}

static json_t *describe_program (reader_t *self, nexus_error_t *error)
{
    char *place = access (self->file, R_OK) ? NULL : job_files_place (".", self->file, error);
    if (!place) {
        nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO, "cannot read %s: %s",
                         self->file, strerror (errno));
        return NULL;
    }
    const program_t *program = &self->program;
    self->main = self->file;
    json_t *job =
        json_pack ("{s:s, s:[s*, s*, s]}", "name", make_name (self->file, self->arena), "command",
                   program->interpreter, program->argument,
                   arena_printf (self->arena, "%s%s",
                                 program->interpreter && *place != '-' ? "" : "./", place));
    if (!job)
        nexus_error_set (error, NEXUS_INVALID, "the name or the first line of %s is not UTF-8 text",
                         self->file);
    json_object_set_new (job, "files", json_pack ("[s]", self->file));
    free (place);
    return job;
}

/*  Returns whether --files names the current folder. Then git decides what stays behind in a package, too. */
static bool sends_all (const options_t *options)
{
    const char *name;
    for (size_t i = 0; (name = options_repeated (options, "files", i)); i++)
        if (!strcmp (name, ".") || !strcmp (name, "./"))
            return true;
    return false;
}

/*  Returns "train" for "package.train" and "train.__main__". */
static const char *find_last_name (const char *module, arena_t *arena)
{
    char *name = arena_strdup (arena, module);
    if (ends_with (name, ".__main__"))
        *strrchr (name, '.') = 0;
    return strrchr (name, '.') ? strrchr (name, '.') + 1 : name;
}

/*  What is installed on the workers may be a launcher, as in "-m nexus.torch train.py". */
static void add_scripts (const reader_t *self, json_t *job)
{
    const char *word;
    for (size_t i = 1; (word = options_argument (self->options, i)); i++)
        if (ends_with (word, ".py") && *word != '/' && !strstr (word, "..") && !access (word, R_OK))
            json_array_append_new (json_object_get (job, "files"), json_string (word));
}

static json_t *describe_module (reader_t *self, nexus_error_t *error)
{
    module_t module;
    if (module_find (".", self->file, self->arena, &module, error))
        return NULL;
    self->main = module.main;
    json_t *job = json_pack ("{s:s, s:[s, s, s], s:[s*]}", "name",
                             make_name (find_last_name (self->file, self->arena), self->arena),
                             "command", "python3", "-m", self->file, "files",
                             sends_all (self->options) ? NULL : module.top);
    if (!job)
        nexus_error_set (error, NEXUS_INVALID, "the name of the module is not UTF-8 text");
    if (!module.main)
        add_scripts (self, job);
    return job;
}

/*  Returns whether FILE is "trl" in "-- trl sft". A file of that name goes first. */
static bool names_command (const reader_t *self)
{
    const char *file = self->file;
    struct stat status;
    return options_arguments_follow_dashes (self->options) && *file != '-' && !strchr (file, '/') &&
           !is_job_file (file) && !ends_with (file, ".py") && !ends_with (file, ".sh") &&
           (stat (file, &status) || S_ISDIR (status.st_mode));
}

static json_t *describe_command (const reader_t *self, nexus_error_t *error)
{
    json_t *job = json_pack ("{s:s, s:[s], s:[]}", "name", make_name (self->file, self->arena),
                             "command", self->file, "files");
    if (!job)
        nexus_error_set (error, NEXUS_INVALID, "the name of the command is not UTF-8 text");
    add_scripts (self, job);
    return job;
}

/*  Sets what the options have left open. With the word "nexus", the program imports the package or
    is linked to libnexus, and needs aggregators. Otherwise init_process_group needs the variables
    of torchrun, as it does with the backend "nexus". A module that cannot be read here may use
    Nexus, and idle aggregators cost little. */
static void choose_defaults (const reader_t *self, job_draft_t *source)
{
    bool uses_nexus = !self->main || program_contains (self->main, "nexus");
    if (uses_nexus && source->wants_aggregators)
        job_input_add_aggregators (&source->spec, self->arena);
    if (source->spec.diloco || options_source (self->options, "launch") != OPTION_UNSET ||
        !(!self->main  ? !strcmp (self->file, "nexus.torch")
          : uses_nexus ? job_backend_is_nexus (self->main)
                       : program_contains (self->main, "init_process_group")))
        return;
    if (!job_has_processes (&source->spec))
        source->spec.launch = LAUNCH_TORCHRUN;
    else if (source->spec.gang.min > 1 || source->spec.gang.max > 1)
        fputs ("nexus: with --processes, init_process_group connects only the processes of one rank, so "
               "each rank would train alone: train with nexus.torch.diloco, or remove --processes and "
               "start one rank for each process\n",
               stderr);
}

void job_source_inspect (job_draft_t *source, const job_files_t *files, arena_t *arena)
{
    size_t count;
    const job_chunk_t *chunks = job_files_chunks (files, &count);
    for (size_t i = 0; i < count && source->wants_aggregators && !source->spec.aggregation.shards;
         i++)
        if (!chunks[i].offset && source->wants_aggregators (chunks[i].path))
            job_input_add_aggregators (&source->spec, arena);
}

/*  ---- job files --------------------------------------------------------------------------- */

static json_t *read_json (reader_t *self)
{
    json_error_t where;
    const char *text = (const char *)self->text.data;
    size_t mark = utf8_mark_size (text, self->text.size);
    json_t *json = json_loadb (text + mark, self->text.size - mark, JSON_REJECT_DUPLICATES, &where);
    int bad_line = utf8_find_bad_line (text, self->text.size);
    if (!json && bad_line)
        record_fault (&self->faults, self->arena, "", bad_line, UTF8_EXPECTED);
    else if (!json)
        record_fault (&self->faults, self->arena, "", where.line, "not JSON: %s", where.text);
    return json;
}

static int read_fields (reader_t *self, const record_t *record, job_spec_t *ret_spec)
{
    if (!ends_with (self->file, ".json"))
        return record_from_yaml (record, (const char *)self->text.data, self->text.size, 0,
                                 self->arena, ret_spec, &self->faults);
    json_t *json = read_json (self);
    int rc = json ? record_from_json (record, json, 0, self->arena, ret_spec, &self->faults) : -1;
    json_decref (json);
    return rc;
}

/*  Gives a record a table of its own, and returns a field of it to change. */
static record_field_t *edit_field (record_t *record, const char *name, arena_t *arena)
{
    record_field_t *table =
        arena_copy (arena, record->fields, record->field_count * sizeof (*table));
    record_field_t *field = table + (record_find_field (record, name) - record->fields);
    record->fields = table;
    return field;
}

/*  Returns whether a valid job file has "shards: 0": then another default does not show. */
static bool has_zero_shards (reader_t *self, record_t record)
{
    job_spec_t spec;
    record_t aggregation = aggregation_record;
    edit_field (&aggregation, "shards", self->arena)->def = "1";
    edit_field (&record, "aggregation", self->arena)->record = &aggregation;
    return !read_fields (self, &record, &spec) && !spec.aggregation.shards;
}

/*  Reads a job file, and returns all of its fields as JSON, or NULL with faults. */
static json_t *read_job_file (reader_t *self, nexus_error_t *error)
{
    job_spec_t spec;
    record_t record = job_spec_record;
    if (file_read (self->file, JOB_FILE_MAX, &self->text, error))
        return NULL;
    /*  The file need not have what an option replaces. The whole job is checked later. */
    for (size_t i = 0; i < FIELDS; i++)
        if (!fields[i].section && !is_from_job_file (self, fields[i].option)) {
            record_field_t *field = edit_field (&record, fields[i].field, self->arena);
            if (field->flags & RECORD_REQUIRED)
                field->min = 0;
            field->flags &= ~(unsigned)RECORD_REQUIRED;
        }
    if (read_fields (self, &record, &spec)) {
        nexus_error_set (error, NEXUS_INVALID, "%s is no valid job file", self->file);
        return NULL;
    }
    self->has_shards = spec.aggregation.shards || has_zero_shards (self, record);
    self->command = spec.command;
    self->script = words_find_script (&spec.command);
    return record_to_json (&record, &spec, RECORD_SHOW_SECRETS | RECORD_REQUEST);
}

/*  ---- options ----------------------------------------------------------------------------- */

static json_t *make_text (reader_t *self, const char *option, const char *text)
{
    json_t *json = json_string (text);
    if (!json)
        record_fault (&self->faults, self->arena, option, 0, "expected UTF-8 text");
    return json;
}

/*  Adds a variable: "NAME=VALUE", or "NAME" with the value that it has here. */
static void add_variable (reader_t *self, json_t *map, const char *text)
{
    size_t size = strcspn (text, "=");
    const char *value = text[size] ? text + size + 1 : getenv (text);
    if (value)
        json_object_set_new (map, arena_strndup (self->arena, text, size),
                             make_text (self, "env", value));
    else
        record_fault (&self->faults, self->arena, "env", 0,
                      "%s has no value here; write --env %s=VALUE", text, text);
}

/*  Reads the number of ranks at *text, and moves *text behind it. Returns 0 if there is none. */
static json_int_t read_ranks (const char **text)
{
    json_int_t ranks = 0;
    for (; isdigit ((unsigned char)**text) && ranks <= RANKS_MAX; ++*text)
        ranks = ranks * 10 + (**text - '0');
    return ranks <= RANKS_MAX ? ranks : 0;
}

/*  Returns the gang of "N" or "MIN:MAX". The record reads and checks N. */
static json_t *make_gang (reader_t *self, const char *option)
{
    const char *text = options_text (self->options, option), *at = text;
    json_int_t min = read_ranks (&at), max = 0;
    bool is_range = strchr (text, ':') || (min && *at && strchr ("-,", *at)) || strstr (text, "..");
    if (!is_range)
        return json_pack ("{s:o*, s:o*}", "min", make_text (self, option, text), "max",
                          json_string (text));
    if (*at == ':') {
        at++;
        max = read_ranks (&at);
    }
    if (!min || !max || *at)
        record_fault (
            &self->faults, self->arena, option, 0,
            "expected N or MIN:MAX with numbers from 1 to %d, for example 4 or 2:16; found "
            "\"%.40s\"",
            RANKS_MAX, text);
    else if (max < min)
        record_fault (&self->faults, self->arena, option, 0,
                      "MAX is below MIN in \"%.40s\": write the smaller number first", text);
    return json_pack ("{s:I, s:I, s:b}", "min", min, "max", max, "elastic", 1);
}

/*  Returns one half of "N" or "N:MAX". The record reads and checks it. */
static json_t *make_gpus (reader_t *self, const char *option, bool is_max)
{
    const char *text = options_text (self->options, option), *colon = strchr (text, ':');
    if (!colon)
        return is_max ? json_integer (0) : make_text (self, option, text);
    if (is_max && !colon[1 + strspn (colon + 1, "0")])
        record_fault (&self->faults, self->arena, option, 0,
                      "expected N or N:MAX, for example 4 or 1:8; found \"%.40s\"", text);
    return make_text (self, option,
                      is_max ? colon + 1 : arena_strndup (self->arena, text, (size_t)(colon - text)));
}

/*  Returns the value that the option gives to a field. Lists and maps begin with the old value. */
static json_t *make_value (reader_t *self, const char *option, const record_field_t *field,
                           json_t *old)
{
    bool is_map = field->type == RECORD_TYPE_MAP;
    if (field->type == RECORD_TYPE_BOOL)
        return json_true ();
    if (field->record == &gang_record)
        return make_gang (self, option);
    if (!strcmp (option, "gpus"))
        return make_gpus (self, option, !strcmp (field->name, "max_gpus"));
    if (field->unit && !strcmp (field->unit, "ms")) /* in an option, a number alone is seconds */
        return json_integer (options_time_ms (self->options, option));
    /*  A second one would replace the first without a word. */
    if ((field->flags & RECORD_COMMAND) && options_repeated (self->options, option, 1))
        record_fault (&self->faults, self->arena, option, 0, "give it once; join commands with &&");
    if (!strcmp (option, "requirements") && options_repeated (self->options, option, 1))
        record_fault (&self->faults, self->arena, option, 0,
                      "give it once; a line \"-r FILE\" in that file includes another one");
    if ((!is_map && field->type != RECORD_TYPE_STRINGS) || (field->flags & RECORD_COMMAND))
        return make_text (self, option, options_text (self->options, option));
    json_t *value = old ? json_incref (old) : is_map ? json_object () : json_array ();
    const char *text;
    for (size_t i = 0; (text = options_repeated (self->options, option, i)); i++)
        if (is_map)
            add_variable (self, value, text);
        else
            json_array_append_new (value, make_text (self, option, text));
    return value;
}

/*  As make_value, for values that commas separate. In a map, each is NAME=VALUE. */
static json_t *make_split_value (reader_t *self, const char *option, const record_field_t *field,
                                 json_t *old)
{
    const bool is_map = field->type != RECORD_TYPE_STRINGS;
    json_t *value = old ? json_incref (old) : is_map ? json_object () : json_array ();
    const char *text;
    for (size_t i = 0; (text = options_repeated (self->options, option, i)); i++)
        for (char *rest = arena_strdup (self->arena, text), *item; (item = strsep (&rest, ","));) {
            item += strspn (item, " ");
            const size_t size = strcspn (item, "=");
            if (!is_map)
                json_array_append_new (value, make_text (self, option, item));
            else if (!item[size] ||
                     json_object_set_new (value, arena_strndup (self->arena, item, size),
                                          make_text (self, option, item + size + 1)))
                record_fault (&self->faults, self->arena, option, 0,
                              "expected NAME=VALUE, such as %s; found \"%.40s\"",
                              field->record ? "every=50" : "disk=ssd", item);
        }
    return value;
}

static void apply_options (reader_t *self, json_t *job)
{
    for (size_t i = 0; i < FIELDS; i++) {
        const char *option = fields[i].option, *section = fields[i].section;
        const record_t *record = &job_spec_record;
        json_t *object = job;
        if (is_from_job_file (self, option))
            continue;
        if (section) {
            record = record_find_field (record, section)->record;
            if (!json_object_get (job, section))
                json_object_set_new (job, section, json_object ());
            object = json_object_get (job, section);
        }
        json_t *old = fields[i].adds ? json_object_get (object, fields[i].field) : NULL;
        json_object_set_new (object, fields[i].field,
                             (fields[i].splits ? make_split_value : make_value) (
                                 self, option, record_find_field (record, fields[i].field), old));
    }
}

static void apply_arguments (reader_t *self, json_t *job)
{
    json_t *command = json_object_get (job, "command");
    const char *text;
    /*  bash takes the first argument after its command line for its own name. */
    if (self->script && options_argument (self->options, 1)) {
        json_array_append_new (command, json_string ("bash"));
        if (!strstr (self->script, "$@") && !strstr (self->script, "$*") &&
            !strstr (self->script, "$1") && !strstr (self->script, "${1") &&
            !strstr (self->script, "${@"))
            record_fault (&self->faults, self->arena, "command", 0,
                          "this line for the shell would ignore the arguments: write \"$@\" where "
                          "they belong");
    }
    for (size_t i = 1; (text = options_argument (self->options, i)); i++)
        json_array_append_new (command, make_text (self, "command", text));
}

/*  ---- errors ------------------------------------------------------------------------------ */

enum { LINE_OF_OPTION = -1 }; /* the fault's path is the name of an option */

/*  Returns the option that has set the field with this path, or NULL. */
static const char *find_option (const reader_t *self, const char *path)
{
    char field[64];
    for (size_t i = 0; i < FIELDS; i++) {
        const char *option = fields[i].option, *section = fields[i].section;
        size_t size = (size_t)snprintf (field, sizeof (field), "%s%s%s", section ? section : "",
                                        section ? "." : "", fields[i].field);
        bool found = !strncmp (path, field, size) && (!path[size] || strchr (".[", path[size]));
        if ((found || !strcmp (path, option)) && !is_from_job_file (self, option))
            return option;
    }
    return NULL;
}

/*  Replaces the names of fields by those of the options that have set them. */
static void name_options (reader_t *self)
{
    for (size_t i = 0; i < self->faults.count; i++) {
        const char *option = find_option (self, self->faults.items[i].path);
        if (option) {
            const char *name = strchr (self->faults.items[i].path, '.');
            self->faults.items[i].path = name && !strcmp (option, "diloco-option")
                                             ? arena_printf (self->arena, "%s %s", option, name + 1)
                                             : option;
            self->faults.items[i].line = LINE_OF_OPTION;
        }
    }
}

static void print_fault (const reader_t *self, const record_fault_t *fault)
{
    if (fault->line == LINE_OF_OPTION) {
        printable_print (stderr, "nexus job %s: --%s: %s\n", self->verb, fault->path,
                         fault->message);
        return;
    }
    printable_print (stderr, "%s:", strcmp (self->file, "-") ? self->file : "standard input");
    if (fault->line)
        fprintf (stderr, "%d:", fault->line);
    printable_print (stderr, " %s%s%s\n", fault->path, *fault->path ? ": " : "", fault->message);
}

/*  Says why a file that does not look like a job file was read as one. */
static void print_hint (const reader_t *self)
{
    const char *file = self->file;
    if (strcmp (file, "-") != 0 && !is_job_file (file) && !self->program.is_program &&
        !self->is_command)
        fprintf (stderr,
                 "%s was read as a job file, because it is not executable, does not begin with #!, "
                 "and its name does not end in .py or .sh\n",
                 file);
}

/*  Prints all errors. Returns the exit code. */
static int print_faults (reader_t *self)
{
    int rc = EX_USAGE;
    if (!ends_with (self->file, ".json"))
        record_faults_lines (&self->faults, (const char *)self->text.data, self->text.size);
    for (size_t i = 0; i < self->faults.count; i++) {
        const record_fault_t *fault = &self->faults.items[i];
        if (fault->line != LINE_OF_OPTION)
            rc = nexus_code_exit (NEXUS_INVALID);
        if (!i || fault->path != fault[-1].path) /* --ranks sets two fields */
            print_fault (self, fault);
    }
    if (rc != EX_USAGE)
        print_hint (self);
    return rc;
}

/*  ---- the whole --------------------------------------------------------------------------- */

/*  Returns the folder of a file; "." if the path has none. */
static const char *find_folder (const char *file, arena_t *arena)
{
    const char *slash = strrchr (file, '/');
    return slash ? arena_strndup (arena, file, slash > file ? (size_t)(slash - file) : 1) : ".";
}

/*  Explains "nexus job submit python3 train.py", "nexus job submit src" and "nexus job submit package.train". */
static void print_advice (const reader_t *self, const nexus_error_t *error)
{
    struct stat status;
    const char *next = options_argument (self->options, 1);
    module_t module;
    if (!self->faults.count && !module_find (".", self->file, self->arena, &module, NULL) &&
        module.main)
        fprintf (stderr, "To run a module: nexus job submit -m %s\n", self->file);
    else if (stat (self->file, &status) == 0 && S_ISDIR (status.st_mode))
        fprintf (stderr, "To send a folder with a script: nexus job submit SCRIPT --files %s\n",
                 self->file);
    if (!self->faults.count && error->code == NEXUS_NOT_FOUND && next && access (next, R_OK) == 0)
        fprintf (stderr, "To run a script, write only its name: nexus job submit %s\n", next);
    else if (!self->faults.count && error->code == NEXUS_NOT_FOUND && next &&
             !strpbrk (self->file, "./"))
        fprintf (stderr, "To run a command of the workers, write -- before it: nexus job submit -- %s\n",
                 self->file);
}

/*  Says what a valid job will not do although its user may expect it. */
static void print_notes (const reader_t *self, const job_draft_t *source)
{
    static const char *const lists[] = {"outputs", "secret",    "env",          "site",
                                        "after",   "gpu-model", "worker-label", "workers"};
    for (size_t i = 0; i < sizeof (lists) / sizeof (*lists); i++)
        if (options_known (self->options, lists[i]) &&
            options_argument_after (self->options, lists[i]))
            fprintf (stderr,
                     "nexus: --%s takes one value, so the next word is an argument of the program; "
                     "for another value, repeat --%s\n",
                     lists[i], lists[i]);
    if (self->is_command)
        left_behind_explain_command (NULL, &source->spec.command, source, self->arena);
    else if (!self->program.is_program)
        left_behind_explain_command (self->file, &self->command, source, self->arena);
    else if (!self->main && strcmp (self->file, "nexus.torch") != 0)
        printable_print (stderr,
                         "nexus: the module %s is not in the current folder, so it must be "
                         "installed %s%s\n",
                         self->file, job_has_image (&source->spec) ? "in the image" : "on the workers",
                         is_from_job_file (self, "launch") && !source->spec.gang.elastic &&
                                 source->spec.gang.min > 1 && !job_has_processes (&source->spec) &&
                                 !source->spec.diloco
                             ? "; if it calls init_process_group, add --launch torchrun"
                             : "");
    else if (self->main && program_has_sbatch_lines (self->main))
        fprintf (stderr,
                 "nexus: the #SBATCH lines of %s are not read; use --ranks, --gpus, --cpu and "
                 "--memory, and max_runtime in a job file\n",
                 self->main);
}

/*  Adds the files that requirements and setup need. requirements is the path that the user wrote. */
static int add_needs (const reader_t *self, job_draft_t *source, const char *requirements,
                      nexus_error_t *error)
{
    source->named_files = source->spec.files;
    bool has_workdir = source->spec.workdir && *source->spec.workdir; /* all is on the workers */
    if ((has_workdir || !record_key_is_zero (&source->spec.bundle)) && !source->spec.files.count)
        return 0;
    if (requirements && *requirements &&
        job_needs_add_requirements (source, requirements, is_from_job_file (self, "requirements"),
                                    self->arena, error))
        return -1;
    job_needs_explain_unused (source, self->program.is_program ? self->file : NULL, self->arena);
    job_needs_add_setup (source, is_from_job_file (self, "setup"), self->arena);
    return 0;
}

static int read_source (reader_t *self, job_draft_t *source)
{
    nexus_error_t error;
    const bool is_module = options_flag (self->options, "module");
    if (options_argument_after (self->options, "module"))
        return command_fail_usage ("-m stands after FILE. To run a module: nexus job submit -m "
                                   "MODULE. To give -m to a program, write -- before it");
    self->is_command = !is_module && names_command (self);
    if (!is_module && !self->is_command && strcmp (self->file, "-") != 0 && !is_job_file (self->file) &&
        program_read (self->file, self->arena, &self->program, &error))
        return command_fail (&error);
    const bool is_program = self->program.is_program |= is_module;
    json_t *job = self->is_command ? describe_command (self, &error)
                  : is_module      ? describe_module (self, &error)
                  : is_program     ? describe_program (self, &error)
                                   : read_job_file (self, &error);
    if (!job) {
        int rc = self->faults.count ? print_faults (self) : command_fail (&error);
        if (!is_module)
            print_advice (self, &error);
        return rc;
    }
    source->wants_aggregators = self->has_shards || !is_from_job_file (self, "shards") ? NULL
                                : is_program ? program_uses_nexus
                                             : program_needs_aggregators;
    source->folder = is_program ? "." : find_folder (self->file, self->arena);
    source->folder_files = json_array_size (json_object_get (job, "files"));
    apply_arguments (self, job);
    apply_options (self, job);
    const char *requirements = json_string_value (json_object_get (job, "requirements"));
    requirements = requirements ? arena_strdup (self->arena, requirements) : NULL;
    int rc =
        self->faults.count ||
        record_from_json (&job_spec_record, job, 0, self->arena, &source->spec, &self->faults) ||
        job_input_accept (&source->spec, self->arena, &self->faults);
    json_decref (job);
    if (rc) {
        name_options (self);
        return print_faults (self);
    }
    if (add_needs (self, source, requirements, &error))
        return command_fail (&error);
    if (is_program)
        choose_defaults (self, source);
    print_notes (self, source);
    job_needs_explain_secrets (&source->spec);
    return 0;
}

int job_source_read (const options_t *options, arena_t *arena, job_draft_t *ret_source)
{
    reader_t reader = {
        .options = options, .verb = "submit", .file = options_argument (options, 0), .arena = arena};
    (void)buffer_reserve (&reader.text, 1); /* an empty file is valid YAML */
    int rc = read_source (&reader, ret_source);
    buffer_free (&reader.text);
    return rc;
}

int job_source_resume (const options_t *options, const job_t *former, arena_t *arena,
                       job_draft_t *ret_source)
{
    job_spec_t spec = job_resume_spec (former);
    reader_t reader = {.options = options,
                       .verb = "resume",
                       .file = former->id,
                       .script = words_find_script (&spec.command),
                       .arena = arena};
    nexus_error_t error;
    spec.files = (record_strings_t){NULL, 0};
    if (options_text (options, "at"))
        spec.resume_at = (int64_t)options_number (options, "at");
    json_t *job = record_to_json (&job_spec_record, &spec, RECORD_SHOW_SECRETS | RECORD_REQUEST);
    apply_arguments (&reader, job);
    apply_options (&reader, job);
    const int rc = reader.faults.count || record_from_json (&job_spec_record, job, 0, arena,
                                                            &ret_source->spec, &reader.faults);
    json_decref (job);
    if (rc) {
        name_options (&reader);
        for (size_t i = 0; i < reader.faults.count; i++)
            if (!i || reader.faults.items[i].path != reader.faults.items[i - 1].path)
                print_fault (&reader, &reader.faults.items[i]);
        return EX_USAGE;
    }
    ret_source->named_files = ret_source->spec.files;
    return options_text (options, "requirements") &&
                   job_needs_add_requirements (ret_source, ret_source->spec.requirements, false,
                                               arena, &error)
               ? command_fail (&error)
               : 0;
}
