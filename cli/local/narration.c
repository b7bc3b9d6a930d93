/*  narration - says in plain sentences what a node does, for a person who watches its terminal */
#include "cli/local/narration.h"

#include "actors/agent/compiler_probe.h"
#include "runtime/behaviour.h"
#include "runtime/fnv.h"
#include "runtime/record/units.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum {
    UNANSWERED_MS = 8000, /* an election or a restart of a master is over by then */
    REPEAT_MS = 3600000,
    EVENT_LINES_MAX = 10 /* for each call */
};

#define COUNT(table) (sizeof (table) / sizeof (*(table)))

typedef narration_status_t text_t;

__attribute__ ((format (printf, 2, 3))) static void add (text_t *text, const char *format, ...)
{
    const size_t used = strlen (text->text);
    va_list arguments;
    va_start (arguments, format);
    (void)vsnprintf (text->text + used, sizeof (text->text) - used, format, arguments);
    va_end (arguments);
}

__attribute__ ((format (printf, 2, 3))) static void say (const narration_t *self, const char *format, ...)
{
    char line[2400];
    va_list arguments;
    va_start (arguments, format);
    (void)vsnprintf (line, sizeof (line), format, arguments);
    va_end (arguments);
    self->say (self->context, line);
}

static bool begins (const char *text, const char *start)
{
    return strncmp (text, start, strlen (start)) == 0;
}

/*  ---- the machine --------------------------------------------------------------------------- */

static text_t describe_offer (const activity_t *now)
{
    const resources_t *offer = &now->offer;
    text_t text = {""};
    add (&text, "%g core%s, %s of memory and ", offer->cpu, offer->cpu == 1 ? "" : "s",
         figure_bytes (offer->memory).text);
    if (offer->gpus)
        add (&text, "%" PRIu64 " GPU%s", offer->gpus, offer->gpus == 1 ? "" : "s");
    else
        add (&text, "no GPU");
    const char *model = "";
    for (size_t i = 0; i < now->gpu_count; i++)
        if (!*now->gpus[i].fault && *now->gpus[i].name && strcmp (now->gpus[i].name, model) != 0) {
            add (&text, "%s%s", *model ? ", " : " (", now->gpus[i].name);
            model = now->gpus[i].name;
        }
    add (&text, "%s", *model ? ")" : "");
    return text;
}

static void greet (const narration_t *self, const activity_t *now)
{
    text_t shares = {""};
    for (size_t i = 0; i < self->shares.count; i++)
        add (&shares, "%s%s", i ? ", " : ", except ", self->shares.items[i]);
    say (self, "This machine has joined the cluster at %s as the worker %s.", self->cluster, self->name);
    say (self, "It offers %s to the jobs of that cluster.", describe_offer (now).text);
    if (now->protection.isolated)
        say (self, "Jobs are isolated: they see the system and Python, but none of your own files%s.", shares.text);
    else
        say (self, "Jobs are not isolated: they can reach your files. The option --isolate prevents that.");
    if (*now->protection.gaps && (now->protection.isolated || !strstr (now->protection.gaps, "--isolate")))
        say (self, "The protection has gaps: %s", now->protection.gaps);
    if (*self->lack)
        say (self, "Warning: " COMPILER_LACKS ": %s", self->lack);
    say (self, "  To pause:  %s worker pause%s", self->command, self->options);
    say (self, "  To leave:  press Ctrl-C");
    say (self, "  Details:   %s worker status%s", self->command, self->options);
    say (self, "  Full log:  %s", self->log_file);
}

static void follow_machine (narration_t *self, const activity_t *now)
{
    if (self->gpus != now->offer.gpus)
        say (self, "This machine now offers %s.", describe_offer (now).text);
    if (now->protection.paused && !self->is_paused)
        say (self, "Paused: jobs stop, and no new ones start. To resume: %s worker resume%s", self->command,
             self->options);
    if (!now->protection.paused && self->is_paused)
        say (self, "Resumed: this machine takes jobs again.");
    self->gpus = now->offer.gpus;
    self->is_paused = now->protection.paused;
}

static void follow_master (narration_t *self, const activity_t *now)
{
    if (!self->answered_ns)
        self->answered_ns = now->now_ns;
    if (now->answered_ns > self->answered_ns)
        self->answered_ns = now->answered_ns;
    const bool is_unanswered = NS_TO_MS (now->now_ns - self->answered_ns) > UNANSWERED_MS + 2 * now->interval_ms;
    if (is_unanswered && !self->is_unanswered)
        say (self, "The cluster at %s does not answer. This machine keeps trying, and its jobs continue.",
             self->cluster);
    if (!is_unanswered && self->is_unanswered)
        say (self, "The cluster answers again.");
    self->is_unanswered = is_unanswered;
}

/*  ---- jobs ---------------------------------------------------------------------------------- */

typedef enum { WAITS, FETCHES, PULLS, INSTALLS, SETS_UP, RUNS, SENDS, ENDED } stage_t;

/*  A rank that prepares says what it does in its reason. */
/* clang-format off */
static const struct {
    const char *part, *news;
} stages[ENDED + 1] = {
    [FETCHES]  = {"gets its ",        "downloads its files"},
    [PULLS]    = {" its image",       "downloads its container image"},
    [INSTALLS] = {"its requirements", "installs the Python packages that it needs"},
    [SETS_UP]  = {"setup command",    "runs its setup command"},
    [RUNS]     = {NULL,               "runs"},
};
/* clang-format on */

static stage_t find_stage (const task_state_t *state)
{
    if (state->phase == TASK_RUNNING)
        return state->finishing ? SENDS : RUNS;
    if (state->phase > TASK_RUNNING)
        return ENDED;
    for (stage_t stage = SETS_UP; state->preparing && stage > WAITS; stage--)
        if (strstr (state->reason, stages[stage].part))
            return stage;
    return WAITS;
}

/*  The rank with the highest weight stands for its job: one that still works, or else one that has failed. */
static int weigh (const rank_activity_t *rank)
{
    const stage_t stage = find_stage (&rank->state);
    if (stage != ENDED)
        return stage == SENDS ? 3 : 4;
    return rank->state.phase == TASK_FAILED ? 2 : rank->state.phase == TASK_STOPPED;
}

static bool stands_for_job (const activity_t *now, const rank_activity_t *rank)
{
    for (const rank_activity_t *other = now->ranks; other < now->ranks + now->rank_count; other++)
        if (weigh (other) + (other < rank) > weigh (rank) && strcmp (other->state.job_id, rank->state.job_id) == 0)
            return false;
    return true;
}

static void say_end (const narration_t *self, const task_state_t *state)
{
    const bool has_failed = state->phase == TASK_FAILED, is_done = state->phase == TASK_SUCCEEDED;
    const bool explains = *state->reason && (has_failed || state->outputs_lost);
    say (self, "Job %s %s%s%s", state->job_id,
         is_done            ? "has finished here"
         : has_failed       ? "has failed here"
         : self->is_closing ? "has stopped here, because this worker stops"
         : self->is_paused  ? "has stopped here, because of the pause"
                            : "has stopped here, because the cluster has ended or moved it",
         explains ? ": " : ".", explains ? state->reason : "");
}

static narrated_job_t *find_job (const narration_t *self, const char *id)
{
    for (size_t i = 0; i < self->jobs.count; i++)
        if (strcmp (self->jobs.items[i].id, id) == 0)
            return &self->jobs.items[i];
    return NULL;
}

/*  Returns NULL for a job that had ended before the narration began. */
static const narrated_job_t *follow_job (narration_t *self, const rank_activity_t *rank, int64_t now_ns)
{
    const task_state_t *state = &rank->state;
    const stage_t stage = find_stage (state);
    narrated_job_t *job = find_job (self, state->job_id);
    if (!job && !rank->owner)
        return NULL;
    if (!job) {
        job = array_add (&self->jobs);
        *job = (narrated_job_t){.attempt = state->attempt, .stage_ns = now_ns};
        (void)snprintf (job->id, sizeof (job->id), "%s", state->job_id);
        say (self, "Job %s%s%s %s.", job->id, *rank->owner ? " of the user " : "", rank->owner,
             stage == RUNS ? "runs" : "has arrived");
        job->told = stage == RUNS ? 1U << RUNS : 0;
    } else if (job->attempt < state->attempt || (job->stage == ENDED && stage != ENDED)) {
        say (self, "Job %s starts again.", job->id);
        job->told = 0;
    }
    if (job->stage != (int)stage || !job->told)
        job->stage_ns = now_ns;
    if (!(job->told & 1U << stage) && stage == ENDED)
        say_end (self, state);
    else if (!(job->told & 1U << stage) && stages[stage].news)
        say (self, "Job %s %s.", job->id, stages[stage].news);
    job->told |= 1U << stage;
    job->stage = (int)stage;
    job->attempt = state->attempt > job->attempt ? state->attempt : job->attempt;
    job->is_present = true;
    return job;
}

static void forget_absent_jobs (narration_t *self)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->jobs.count; i++) {
        narrated_job_t job = self->jobs.items[i];
        if (!job.is_present && job.stage != ENDED)
            say (self, "Job %s has left this machine.", job.id);
        self->jobs.items[kept] = job;
        self->jobs.items[kept].is_present = false;
        kept += job.is_present;
    }
    self->jobs.count = kept;
}

/*  ---- the status ---------------------------------------------------------------------------- */

static figure_t format_seconds (int64_t ms)
{
    return figure_duration (ms < 1000 ? 1000 : ms - ms % 1000);
}

static void add_training (text_t *text, const rank_activity_t *rank)
{
    const step_figures_t *steps = &rank->steps;
    add (text, "%s", steps->counts || rank->has_loss ? "trains" : "runs");
    if (steps->total && steps->done <= steps->total)
        add (text, ", %" PRIu64 " %% done", 100 * steps->done / steps->total);
    else if (rank->state.trained.progress)
        add (text, ", batch %" PRIu64, rank->state.trained.progress);
    if (steps->left_ms)
        add (text, ", %s left", format_seconds ((int64_t)steps->left_ms).text);
    if (rank->has_loss)
        add (text, ", loss %.4g", rank->loss);
}

static text_t describe_job (const narrated_job_t *job, const rank_activity_t *rank, int64_t now_ns)
{
    const task_state_t *state = &rank->state;
    const char *cause = strstr (rank->waits_for, ": ");
    const bool stands_still = state->standstill.waits || state->idle_ms || rank->steps.idle_ms;
    text_t text = {""};
    add (&text, "%s (%s) ", job->id, format_seconds (NS_TO_MS (now_ns - job->stage_ns)).text);
    if (job->stage != RUNS)
        add (&text, "%s", *state->reason && (job->stage != SENDS || state->sends_files) ? state->reason
                          : job->stage == SENDS                                         ? "sends its results"
                                                                                        : "waits to start");
    else if (*rank->waits_for && stands_still) /* a job that waits may still work */
        add (&text, "waits: %s", cause ? cause + 2 : rank->waits_for);
    else if (state->transfer.bytes_total)
        add (&text, "transfers its model: %s", model_transfer_describe (&state->transfer).text);
    else if (state->standstill.waits && !state->idle_ms)
        add (&text, "waits for other machines");
    else if (state->idle_ms)
        add (&text, "has %s for %s", state->blocked ? "waited for other machines" : "made no progress",
             format_seconds ((int64_t)state->idle_ms).text);
    else
        add_training (&text, rank);
    return text;
}

static const char *describe_rest (const narration_t *self, const activity_t *now)
{
    return now->is_closing         ? "stopping"
           : self->is_paused       ? "paused"
           : self->is_unanswered   ? "waiting for the cluster to answer"
           : *now->refusal         ? now->refusal
           : !now->is_accepted     ? "connecting to the cluster"
           : now->aggregator_count ? "combining the results of other machines"
                                   : "waiting for a job";
}

narration_status_t narration_take_activity (narration_t *self, const activity_t *now)
{
    text_t status = {"Now: "};
    size_t working = 0;
    if (!self->has_greeted && !now->knows_gpus && !now->rank_count)
        return (text_t){"Now: looking for GPUs"};
    if (!self->has_greeted) {
        greet (self, now);
        self->has_greeted = true;
        self->gpus = now->offer.gpus;
    }
    follow_machine (self, now);
    follow_master (self, now);
    const bool begins_to_close = now->is_closing && !self->is_closing;
    self->is_closing = now->is_closing;
    for (const rank_activity_t *rank = now->ranks; rank < now->ranks + now->rank_count; rank++) {
        const narrated_job_t *job = stands_for_job (now, rank) ? follow_job (self, rank, now->now_ns) : NULL;
        if (job && job->stage != ENDED && !working++)
            add (&status, "%s", describe_job (job, rank, now->now_ns).text);
    }
    forget_absent_jobs (self);
    if (begins_to_close && working)
        say (self, "Stopping: jobs get some time to save their work. Ctrl-C again ends them at once.");
    if (!working)
        add (&status, "%s", describe_rest (self, now));
    if (working > 1)
        add (&status, "; %zu more job%s", working - 1, working > 2 ? "s" : "");
    return status;
}

/*  ---- events -------------------------------------------------------------------------------- */

/* clang-format off */
static const struct {
    event_topic_t topic;
    bool explains; /* the message of the event adds something */
    const char *state, *subject, *news;
} event_news[] = {
    {EVENT_WORKER, false, "joined",      "Worker", "has joined"},
    {EVENT_WORKER, false, "active",      "Worker", "is ready for work"},
    {EVENT_WORKER, true,  "draining",    "Worker", "takes no more work"},
    {EVENT_WORKER, true,  "lost",        "Worker", "is lost"},
    {EVENT_WORKER, true,  "unreachable", "Worker", "does not answer"},
    {EVENT_WORKER, true,  "removed",     "Worker", "has left the cluster"},
    {EVENT_WORKER, true,  "gpu_failed",  "Worker", "has a broken GPU"},
    {EVENT_JOB,    false, "queued",      "Job",    "is queued"},
    {EVENT_JOB,    false, "running",     "Job",    "runs"},
    {EVENT_JOB,    true,  "restarting",  "Job",    "restarts"},
    {EVENT_JOB,    false, "recovering",  "Job",    "is interrupted, and waits to continue"},
    {EVENT_JOB,    false, "succeeded",   "Job",    "has succeeded"},
    {EVENT_JOB,    true,  "failed",      "Job",    "has failed"},
    {EVENT_JOB,    true,  "cancelled",   "Job",    "was cancelled"},
    {EVENT_JOB,    true,  "timed_out",   "Job",    "has used up its time"},
    {EVENT_MASTER, true,  "unreachable", "Master", "does not answer"},
    {EVENT_MASTER, true,  "disk_low",    "Master", "has a disk that is nearly full"},
    {EVENT_MASTER, false, "healthy",     "Master", "is healthy"},
};
/* clang-format on */

/*  Returns true if the phase of a job differs from its last one. Many events only renew the message. */
static bool note_phase (narration_t *self, const event_t *event, int row)
{
    narrated_job_t *job = find_job (self, event->name);
    const bool is_new = !job || job->stage != row;
    if (!job) {
        job = array_add (&self->jobs);
        (void)snprintf (job->id, sizeof (job->id), "%s", event->name);
    }
    job->stage = row;
    if (job_phase_ended ((job_phase_t)record_choice_value (&job_phase_choices, event->state)))
        *job = self->jobs.items[--self->jobs.count];
    return is_new;
}

static void say_event (const narration_t *self, const event_t *event, size_t row)
{
    const char *why = event_news[row].explains ? event->message : "";
    say (self, "%s %s %s%s%s", event_news[row].subject, event->name, event_news[row].news, *why ? ": " : ".", why);
}

void narration_take_events (narration_t *self, const event_t *events, size_t count)
{
    size_t lines = 0;
    for (const event_t *event = events; event < events + count; event++)
        for (size_t i = 0; i < COUNT (event_news); i++)
            if ((int)event_news[i].topic == event->topic && strcmp (event_news[i].state, event->state) == 0 &&
                (event->topic != EVENT_JOB || note_phase (self, event, (int)i)) && ++lines <= EVENT_LINES_MAX)
                say_event (self, event, i);
    if (lines > EVENT_LINES_MAX)
        say (self, "... and %zu more changes. To see all: %s events", lines - EVENT_LINES_MAX, self->command);
}

/*  ---- the log ------------------------------------------------------------------------------- */

/*  Exceptions to the rule that exactly the warnings and errors are shown, by the start of the message. */
/* clang-format off */
static const struct {
    const char *start;
    bool is_shown;
} exceptions[] = {
    {"a user runs a command", true},
    {"a user forwards a port", true},
    {"this worker has restarted", true},
    {"this worker has left", true},
    {"this worker ends, because", true},
    {"this worker ends without", true},
    {"this worker waits until its aggregators", true},
    {"this worker sends the end of its logs", true},
    {"the masters fit now", true},
    {COMPILER_RETURN, true},
    {"this master waits to join", true},
    {"dropped a message", false},      /* nobody can act on it */
    {"this worker was removed from the cluster.", false}, /* the command ends with this error */
    {"worker is lost", false},         /* an event says it */
    {"a task could not start", false}, /* the end of the job says it */
};
/* clang-format on */

static uint64_t hash (uint64_t value, const char *text)
{
    return fnv_add (value, text, strlen (text));
}

static bool is_due (narration_t *self, int64_t now_ns, uint64_t message, uint64_t variant)
{
    narrated_topic_t *topic = self->topics;
    for (size_t i = 0; i < NARRATION_TOPICS && topic->message != message; i++)
        if (self->topics[i].message == message || self->topics[i].since_ns < topic->since_ns)
            topic = &self->topics[i];
    if (topic->message != message || now_ns - topic->since_ns >= MS_TO_NS (REPEAT_MS))
        *topic = (narrated_topic_t){.message = message, .since_ns = now_ns};
    for (size_t i = 0; i < topic->count; i++)
        if (topic->variants[i] == variant)
            return false;
    if (topic->count == NARRATION_VARIANTS)
        return false;
    topic->variants[topic->count++] = variant;
    return true;
}

/*  Keys of nodes and the counters of repetitions stay in the file. */
static void add_detail (text_t *text, const log_field_t *field)
{
    const char *comma = *text->text ? ", " : " (";
    if (field->type == LOG_FIELD_TEXT && field->text && *field->text)
        add (text, "%s%s: %s", comma, field->key, field->text);
    else if (field->type == LOG_FIELD_UINT && strcmp (field->key, "times") != 0)
        add (text, "%s%s: %" PRIu64, comma, field->key, field->u);
}

void narration_take_log (narration_t *self, int64_t now_ns, log_level_t level, const char *message,
                         const log_field_t *fields, size_t count)
{
    static const char *const labels[] = {"", "", "Warning: ", "Error: "};
    bool is_shown = level >= LOG_LEVEL_WARNING;
    for (size_t i = 0; i < COUNT (exceptions); i++)
        if (begins (message, exceptions[i].start))
            is_shown = exceptions[i].is_shown;
    if (!is_shown || !*message)
        return;
    const char *reason = "";
    text_t details = {""};
    for (const log_field_t *field = fields; field < fields + count; field++)
        if (field->type == LOG_FIELD_TEXT && field->text && strcmp (field->key, "reason") == 0)
            reason = field->text;
        else
            add_detail (&details, field);
    if (!self->has_greeted && !strcmp (message, COMPILER_LACKS))
        (void)snprintf (self->lack, sizeof (self->lack), "%s", reason);
    else if (is_due (self, now_ns, hash (FNV_EMPTY, message), hash (hash (FNV_EMPTY, reason), details.text)))
        say (self, "%s%c%s%s%s%s%s", labels[level], *labels[level] ? *message : toupper ((uint8_t)*message),
             message + 1, details.text, *details.text ? ")" : "", *reason ? ": " : ".", reason);
}

void narration_free (narration_t *self)
{
    array_free (&self->jobs);
}
