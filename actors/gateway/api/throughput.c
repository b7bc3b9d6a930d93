/*  throughput - says in a sentence whether further machines help, and how far a training is */
#include "actors/gateway/api/throughput.h"

#include "actors/gateway/api/diagnosis.h"
#include "actors/protocol/rules/gang.h"
#include "runtime/record/units.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { STATEMENT_MAX = 600, PROGRESS_MAX = 100 };
#define PERCENT_MIN      0.5 /* less is not worth a word */
#define SLOWER_MAX       0.9 /* a slower rank has at most this part of the speed of the fastest one */
#define ADVICE_PERCENT   15  /* a smaller loss gets no advice */
#define SKIPPING_PERCENT 10  /* the same for skipped steps */
#define FACTOR_GAIN_MIN  1.05

/*  Sums over the ranks that run. */
typedef struct {
    size_t running, counting;
    uint64_t idle_ms;               /* the least of the measured ranks */
    const step_figures_t *furthest; /* of those that know the length; or NULL */
    const step_figures_t *latest;   /* of those that tell their step; or NULL */
    bool merges;                    /* a rank does */
    double speed_up;                /* the highest estimate of a rank; 0: there is none */
} survey_t;

static void append (char *text, size_t size, const char *format, ...)
    __attribute__ ((format (printf, 3, 4)));
static void append (char *text, size_t size, const char *format, ...)
{
    const size_t used = strlen (text);
    va_list args;
    va_start (args, format);
    (void)vsnprintf (text + used, size - used, format, args);
    va_end (args);
}

/*  ---- the ranks ------------------------------------------------------------------------------ */

static bool runs (const task_t *task)
{
    return task->phase == TASK_RUNNING && !task->lost && !task->finishing;
}

static bool is_present (const throughput_facts_t *facts, const throughput_report_t *report)
{
    if (report->steps->rank >= facts->task_count)
        return false;
    const task_t *task = &facts->tasks[report->steps->rank];
    return runs (task) && task->attempt == report->steps->attempt &&
           record_key_equal (&task->worker, &report->key);
}

/*  Takes a part from what is left of the time, because a rank can send anything. */
static double take_percent (uint64_t part_us, const step_figures_t *figures, double *left)
{
    const double percent = fmin (100 * (double)part_us / (double)figures->time_us, *left);
    *left -= percent;
    return percent;
}

static rank_throughput_t describe_rank (const throughput_report_t *report)
{
    const step_figures_t *figures = &report->steps->figures;
    rank_throughput_t rank = {.rank = report->steps->rank, .worker = report->worker};
    double left = 100;
    rank.measured_ms = (double)figures->time_us / 1000;
    rank.steps_per_s = 1e6 * (double)figures->steps / (double)figures->time_us;
    rank.waiting_percent = take_percent (figures->waiting_us, figures, &left);
    rank.transfer_percent = take_percent (figures->transfer_us, figures, &left);
    rank.work_percent = take_percent (figures->work_us, figures, &left);
    rank.between_percent = take_percent (figures->between_us, figures, &left);
    rank.skipping_percent = take_percent (figures->skipping_us, figures, &left);
    rank.alone_steps_per_s = rank.steps_per_s * 100 / fmax (left, 1e-3);
    rank.unmerged_percent = figures->unmerged_percent;
    rank.needed_rate = figures->needed_rate;
    return rank;
}

static double find_progress (const step_figures_t *figures)
{
    return figures->total ? fmin ((double)figures->done / (double)figures->total, 1) : -1;
}

static survey_t list_ranks (const throughput_facts_t *facts, job_throughput_t *out)
{
    survey_t survey = {.idle_ms = UINT64_MAX};
    bool is_listed[4096] = {false};
    for (size_t i = 0; i < facts->task_count; i++)
        survey.running += runs (&facts->tasks[i]);
    for (size_t i = 0; i < facts->report_count; i++) {
        const throughput_report_t *report = &facts->reports[i];
        const step_figures_t *figures = &report->steps->figures;
        if (!figures->counts || !is_present (facts, report) || is_listed[report->steps->rank])
            continue;
        is_listed[report->steps->rank] = true;
        survey.counting++;
        survey.merges |= figures->merges;
        survey.speed_up = fmax (survey.speed_up, figures->speed_up);
        /*  A rank without a measurement is hardly further, and does not know the time that is left. */
        const step_figures_t *best = survey.furthest;
        if (figures->total &&
            (!best || (!best->time_us && figures->time_us) ||
             (figures->time_us && find_progress (figures) > find_progress (best))))
            survey.furthest = figures;
        if (figures->step > (survey.latest ? survey.latest->step : 0))
            survey.latest = figures;
        if (!figures->time_us)
            continue;
        survey.idle_ms = figures->idle_ms < survey.idle_ms ? figures->idle_ms : survey.idle_ms;
        out->ranks.items[out->ranks.count++] = describe_rank (report);
    }
    return survey;
}

static int compare_workers (const void *a, const void *b)
{
    const rank_throughput_t *x = a, *y = b;
    const int order = strcmp (x->worker, y->worker);
    return order ? order : (x->rank > y->rank) - (x->rank < y->rank);
}

/*  Counts the machines, and returns the steps that the fastest one makes in a second of its steps. */
static double add_up_machines (job_throughput_t *out)
{
    const rank_throughput_t *ranks = out->ranks.items;
    double fastest = 0, machine = 0;
    qsort (out->ranks.items, out->ranks.count, sizeof (*ranks), compare_workers);
    for (size_t i = 0; i < out->ranks.count; i++) {
        const bool is_next = !i || strcmp (ranks[i].worker, ranks[i - 1].worker) != 0;
        out->machines += is_next;
        out->steps_per_s += ranks[i].steps_per_s * (1 - ranks[i].unmerged_percent / 100);
        machine = (is_next ? 0 : machine) + ranks[i].alone_steps_per_s;
        fastest = fmax (fastest, machine);
    }
    return fastest;
}

/*  ---- where the time goes -------------------------------------------------------------------- */

typedef enum {
    CAUSE_RANK,
    CAUSE_NETWORK,
    CAUSE_EACH_OTHER,
    CAUSE_WORK,
    CAUSE_BETWEEN,
    CAUSES
} cause_t;

typedef struct {
    double percent[CAUSES];          /* the means of the ranks that are awaited */
    const rank_throughput_t *slower; /* with CAUSE_RANK */
    const char *slow_link;           /* the worker, with CAUSE_NETWORK; or NULL */
} causes_t;

/*  Includes the skipped steps, because other ranks wait for these too. */
static double find_stepping_percent (const rank_throughput_t *rank)
{
    return 100 - rank->waiting_percent - rank->transfer_percent - rank->work_percent -
           rank->between_percent;
}

/*  The link of any other rank is too slow. That rank loses time of its own, and gets its own sentence. */
static bool is_awaited (const rank_throughput_t *rank)
{
    return rank->unmerged_percent <= 0;
}

static const char *find_awaited_link (const job_throughput_t *all, const job_profile_t *profile)
{
    const char *slow = diagnosis_find_slow_link (profile);
    for (size_t i = 0; slow && i < all->ranks.count; i++)
        if (!is_awaited (&all->ranks.items[i]) && !strcmp (all->ranks.items[i].worker, slow))
            return NULL;
    return slow;
}

/*  A rank that waits for others does not know why. It waits for the slowest rank as far as that is
    longer in its steps, and for the network as far as the data of another rank takes longer. */
static causes_t find_causes (const job_throughput_t *all, const job_profile_t *profile)
{
    /*  Paths appear only after some rounds. The workers include those of the aggregators. */
    const bool has_network = profile->workers.count > 1;
    const rank_throughput_t *ranks = all->ranks.items;
    causes_t out = {.slower = ranks, .slow_link = find_awaited_link (all, profile)};
    double count = 0, fastest = 0, longest_transfer = 0;
    for (const rank_throughput_t *rank = ranks; rank < ranks + all->ranks.count; rank++) {
        if (!is_awaited (rank))
            continue;
        count++;
        if (!is_awaited (out.slower) || find_stepping_percent (rank) > find_stepping_percent (out.slower))
            out.slower = rank;
        fastest = fmax (fastest, rank->alone_steps_per_s);
        longest_transfer = fmax (longest_transfer, rank->transfer_percent);
    }
    const bool has_slower = out.slower->alone_steps_per_s <= SLOWER_MAX * fastest;
    for (const rank_throughput_t *rank = ranks; rank < ranks + all->ranks.count; rank++) {
        if (!is_awaited (rank))
            continue;
        const double lead = find_stepping_percent (out.slower) - find_stepping_percent (rank);
        const double for_rank = has_slower ? fmin (rank->waiting_percent, lead) : 0;
        const double rest = rank->waiting_percent - for_rank;
        const double for_data = fmin (rest, longest_transfer - rank->transfer_percent);
        const double data = rank->transfer_percent + for_data;
        out.percent[CAUSE_RANK] += for_rank / count;
        out.percent[has_network ? CAUSE_NETWORK : CAUSE_WORK] += data / count;
        out.percent[all->ranks.count > 1 ? CAUSE_EACH_OTHER : CAUSE_WORK] +=
            (rest - for_data) / count;
        out.percent[CAUSE_WORK] += rank->work_percent / count;
        out.percent[CAUSE_BETWEEN] += rank->between_percent / count;
    }
    return out;
}

static void append_network (const job_profile_t *profile, const char *slow, char *text)
{
    if (slow)
        append (text, STATEMENT_MAX, "waiting for the uplink of %s", slow);
    else if (profile->paths.count == 1)
        append (text, STATEMENT_MAX, "waiting for the link between %s and %s",
                profile->paths.items[0].worker, profile->paths.items[0].other);
    else
        append (text, STATEMENT_MAX, "waiting for the network");
}

static void append_cause (const causes_t *causes, cause_t cause, const job_profile_t *profile,
                          char *text)
{
    static const char *const names[CAUSES] = {
        [CAUSE_EACH_OTHER] = "waiting for each other",
        [CAUSE_WORK] = "copying and saving the model",
        [CAUSE_BETWEEN] = "what the script does between its steps",
    };
    if (cause == CAUSE_RANK)
        append (text, STATEMENT_MAX, "waiting for the slower rank %llu on %s",
                (unsigned long long)causes->slower->rank, causes->slower->worker);
    else if (cause == CAUSE_NETWORK)
        append_network (profile, causes->slow_link, text);
    else
        append (text, STATEMENT_MAX, "%s", names[cause]);
}

/*  Returns the largest cause, apart from one. CAUSES leaves out none. */
static cause_t find_largest (const causes_t *causes, cause_t apart)
{
    cause_t largest = apart == CAUSE_RANK ? CAUSE_NETWORK : CAUSE_RANK;
    for (cause_t cause = CAUSE_RANK; cause < CAUSES; cause++)
        if (cause != apart && causes->percent[cause] > causes->percent[largest])
            largest = cause;
    return largest;
}

/*  Names the largest cause, and the next one if that is at least a quarter of it. */
static void append_causes (const job_throughput_t *all, const job_profile_t *profile, char *text)
{
    const causes_t causes = find_causes (all, profile);
    const cause_t first = find_largest (&causes, CAUSES);
    const cause_t second = find_largest (&causes, first);
    const char *whose = all->ranks.count > 1 ? "their" : "its";
    if (causes.percent[first] < PERCENT_MIN) {
        append (text, STATEMENT_MAX, "; exchanges take hardly any of %s time.", whose);
        return;
    }
    append (text, STATEMENT_MAX, "; %.0f %% of %s time goes to ", round (causes.percent[first]),
            whose);
    append_cause (&causes, first, profile, text);
    if (causes.percent[second] >= fmax (PERCENT_MIN, causes.percent[first] / 4)) {
        append (text, STATEMENT_MAX, ", and %.0f %% to ", round (causes.percent[second]));
        append_cause (&causes, second, profile, text);
    }
    append (text, STATEMENT_MAX, ".");
}

/*  ---- what helps ----------------------------------------------------------------------------- */

/*  Names the machine that loses most of its steps. A machine's ranks share its uplink. */
static void append_unmerged (const job_throughput_t *all, char *text)
{
    const rank_throughput_t *ranks = all->ranks.items, *worst = NULL, *last = NULL;
    size_t machines = 0;
    for (const rank_throughput_t *rank = ranks; rank < ranks + all->ranks.count; rank++) {
        if (rank->unmerged_percent < ADVICE_PERCENT)
            continue;
        machines += !last || strcmp (last->worker, rank->worker) != 0;
        last = rank;
        if (!worst || rank->unmerged_percent > worst->unmerged_percent)
            worst = rank;
    }
    if (!worst)
        return;
    const double merged_percent = round (100 - worst->unmerged_percent);
    if (merged_percent > 0)
        append (text, STATEMENT_MAX, " Only %.0f %% of the steps of %s count", merged_percent,
                worst->worker);
    else
        append (text, STATEMENT_MAX, " The machine %s adds nothing", worst->worker);
    append (text, STATEMENT_MAX, ", because its link is too slow");
    if (worst->needed_rate) {
        const double mbit = ceil ((double)worst->needed_rate * 8 / 1e5) / 10;
        append (text, STATEMENT_MAX, ": it needs an uplink of %.*f Mbit/s", mbit < 10 ? 1 : 0,
                mbit < 10 ? mbit : ceil (mbit));
    }
    append (text, STATEMENT_MAX, ".");
    if (machines > 1)
        append (text, STATEMENT_MAX, " %zu more %s too slow a link.", machines - 1,
                machines == 2 ? "machine has" : "machines have");
}

/*  Returns whether the ranks lose much time to one rank, or to the link of one machine. */
static bool are_unequal (const job_throughput_t *all, const job_profile_t *profile)
{
    const causes_t causes = find_causes (all, profile);
    const double for_link = diagnosis_find_slow_link (profile) ? causes.percent[CAUSE_NETWORK] : 0;
    return causes.percent[CAUSE_RANK] + for_link >= ADVICE_PERCENT;
}

static double find_skipping_percent (const job_throughput_t *all)
{
    double sum = 0;
    for (size_t i = 0; i < all->ranks.count; i++)
        sum += all->ranks.items[i].skipping_percent;
    return sum / (double)all->ranks.count;
}

/*  Appends at most one advice. */
static void append_advice (const throughput_facts_t *facts, const survey_t *survey,
                           const job_throughput_t *all, char *text)
{
    const bool has_spare_worker = facts->profile->workers.count > all->machines;
    const double skipping_percent = find_skipping_percent (all);
    if (skipping_percent > SKIPPING_PERCENT)
        append (text, STATEMENT_MAX,
                " Skipping the steps of other ranks takes %.0f %% of the time. It is cheap if diloco "
                "has the DataLoader or the model returns its loss, and if the loop does little "
                "else in each step.",
                round (skipping_percent));
    else if (survey->merges && !job_is_elastic (facts->job) && are_unequal (all, facts->profile))
        append (text, STATEMENT_MAX,
                " With --ranks MIN:MAX, the job is elastic, and no rank waits for a slower one.");
    else if (survey->speed_up > 0 && survey->speed_up < 1)
        append (text, STATEMENT_MAX,
                " On these links, one machine would probably be done sooner. What helps: %sa "
                "smaller trained part (LoRA), more accumulation, or a longer training.",
                has_spare_worker ? "" : "a worker beside the master on a fast link, ");
    else if (all->factor >= FACTOR_GAIN_MIN)
        append (text, STATEMENT_MAX, " The gain in time is usually smaller.");
}

/*  ---- the sentences -------------------------------------------------------------------------- */

static void append_speed (double steps_per_s, char *text)
{
    const double seconds = steps_per_s >= 1 ? 1 : steps_per_s >= 1.0 / 60 ? 60 : 3600;
    const char *unit = seconds < 60 ? "a second" : seconds < 3600 ? "a minute" : "an hour";
    const double steps = steps_per_s * seconds;
    append (text, STATEMENT_MAX, "%.*f steps %s", steps < 9.95 ? 1 : 0, steps, unit);
}

/*  Ranks of one machine share its cores, so nothing tells how fast one of them would be alone. */
static void append_steps (const job_throughput_t *all, char *text)
{
    const size_t ranks = all->ranks.count;
    const unsigned long long machines = all->machines;
    const char *fastest = machines == 2 ? "faster" : "fastest";
    const int decimals = all->factor < 0.095 ? 2 : 1;
    if (ranks == 1)
        append (text, STATEMENT_MAX, "One rank does ");
    else if (machines == 1)
        append (text, STATEMENT_MAX, "%zu ranks on one machine do ", ranks);
    else if (machines == ranks)
        append (text, STATEMENT_MAX, "%llu machines do ", machines);
    else
        append (text, STATEMENT_MAX, "%llu machines with %zu ranks do ", machines, ranks);
    if (machines == 1)
        append_speed (all->steps_per_s, text);
    else
        append (text, STATEMENT_MAX, "%.*f times the steps of the %s one", decimals, all->factor,
                fastest);
}

/*  Returns whether the figures describe the training as it runs now. */
static bool write_statement (const throughput_facts_t *facts, const survey_t *survey,
                             job_throughput_t *out, char *text)
{
    const double fastest = add_up_machines (out);
    const size_t measured = out->ranks.count;
    const size_t unmeasured = survey->running - measured;
    if (!measured) {
        append (text, STATEMENT_MAX, "Too few steps are measured yet.");
        return false;
    }
    if (!job_is_elastic (facts->job) && measured < facts->task_count) {
        append (text, STATEMENT_MAX, "The steps of only %zu of %zu ranks are measured.", measured,
                facts->task_count);
        return false;
    }
    if (survey->idle_ms || fastest <= 0) {
        append (text, STATEMENT_MAX, "No rank has made a step for %s",
                figure_duration ((int64_t)(survey->idle_ms / 1000 * 1000)).text);
        append_causes (out, facts->profile, text);
        return false;
    }
    out->factor = out->machines > 1 ? out->steps_per_s / fastest : 0;
    append_steps (out, text);
    append_causes (out, facts->profile, text);
    if (unmeasured)
        append (text, STATEMENT_MAX, " %zu more %s not measured.", unmeasured,
                unmeasured == 1 ? "rank is" : "ranks are");
    append_unmerged (out, text);
    append_advice (facts, survey, out, text);
    return true;
}

/*  Rounds, because the end is only expected. */
static void append_left (uint64_t left_ms, char *text)
{
    const double seconds = ceil ((double)left_ms / 1000);
    if (seconds < 90)
        append (text, PROGRESS_MAX, ", about %.0f s left", seconds);
    else if (seconds < 90 * 60)
        append (text, PROGRESS_MAX, ", about %.0f min left", seconds / 60);
    else if (seconds < 48 * 3600)
        append (text, PROGRESS_MAX, ", about %.1f h left", seconds / 3600);
    else
        append (text, PROGRESS_MAX, ", about %.1f days left", seconds / (24 * 3600));
}

static void append_position (const step_figures_t *figures, char *text)
{
    if (figures->epoch)
        append (text, PROGRESS_MAX, "epoch %llu, ", (unsigned long long)figures->epoch);
    append (text, PROGRESS_MAX, "step %llu; to see the end, loop over range(N) or %s",
            (unsigned long long)figures->step,
            figures->epoch ? "run.epochs(N)" : "give the trainer max_steps");
}

int throughput_describe (const throughput_facts_t *facts, arena_t *arena, job_throughput_t *out)
{
    char *statement = arena_alloc (arena, STATEMENT_MAX);
    char *progress = arena_alloc (arena, PROGRESS_MAX);
    rank_throughput_t *ranks = arena_alloc (arena, (facts->task_count + 1) * sizeof (*ranks));
    if (!statement || !progress || !ranks)
        return -1;
    *statement = *progress = '\0';
    *out = (job_throughput_t){
        .statement = statement, .progress = progress, .progress_percent = -1, .ranks.items = ranks};
    if (facts->job->phase != JOB_RUNNING)
        return 0;
    const survey_t survey = list_ranks (facts, out);
    if (!survey.counting)
        return 0;
    const bool trains = write_statement (facts, &survey, out, statement);
    if (!survey.furthest) {
        if (survey.latest)
            append_position (survey.latest, progress);
        return 0;
    }
    out->progress_percent = 100 * find_progress (survey.furthest);
    append (progress, PROGRESS_MAX, "%.0f %% done", floor (out->progress_percent + 1e-9));
    if (trains && survey.furthest->left_ms) {
        out->end_ms = facts->now_ms + (int64_t)survey.furthest->left_ms;
        append_left (survey.furthest->left_ms, progress);
    }
    return 0;
}
