/*  diagnosis - says in a sentence why a training is slow */
#include "actors/gateway/api/diagnosis.h"

#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/preparation.h"
#include "runtime/record/units.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { LISTED_MAX = 3, CALL_TEXT_MAX = DIAGNOSIS_MAX - 100 };
#define SHARE_MIN 0.1               /* of a round: less is not worth a word */
#define FOR_DATA  "round for data." /* ends each sentence that blames the network */

/*  A list of ranks, as text. */
typedef struct {
    size_t count;
    uint64_t ranks[LISTED_MAX];
} list_t;

static void add (list_t *list, uint64_t rank)
{
    if (list->count < LISTED_MAX)
        list->ranks[list->count] = rank;
    list->count++;
}

/*  Returns "rank 3", "ranks 1 and 3", "ranks 0, 1 and 3", or "12 ranks". */
static figure_t name (const list_t *list)
{
    figure_t out;
    const uint64_t *r = list->ranks;
    const char *const formats[] = {"no rank", "rank %llu", "ranks %llu and %llu",
                                   "ranks %llu, %llu and %llu"};
    if (list->count > LISTED_MAX)
        snprintf (out.text, sizeof (out.text), "%zu ranks", list->count);
    else
        snprintf (out.text, sizeof (out.text), formats[list->count], (unsigned long long)r[0],
                  (unsigned long long)r[1], (unsigned long long)r[2]);
    return out;
}

/*  Begins a sentence. */
static void say (char text[DIAGNOSIS_MAX], const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));
static void say (char text[DIAGNOSIS_MAX], const char *format, ...)
{
    va_list args;
    va_start (args, format);
    vsnprintf (text, DIAGNOSIS_MAX, format, args);
    va_end (args);
    if (text[0] >= 'a' && text[0] <= 'z')
        text[0] = (char)(text[0] - 'a' + 'A');
}

/*  ---- jobs that make no progress ------------------------------------------------------------- */

/*  Returns how many bytes of a text fit, in whole characters of UTF-8. */
static int fit (const char *text, size_t room)
{
    size_t size = strnlen (text, room);
    while (size && ((unsigned char)text[size] & 0xc0) == 0x80)
        size--;
    return (int)size;
}

static void explain_preparation (const task_t *tasks, size_t count, char text[DIAGNOSIS_MAX])
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const char *what = preparation_describe_work (tasks, count, &arena);
    say (text, "The job is preparing %.*s.",
         fit (what, DIAGNOSIS_MAX - sizeof ("The job is preparing .")), what);
    arena_reset (&arena);
}

static bool explain_too_few (const job_t *job, const task_t *tasks, size_t count,
                             char text[DIAGNOSIS_MAX])
{
    gang_counts_t gang = gang_count (job, tasks, count);
    if (gang.is_running)
        return false;
    if (gang.is_finished)
        say (text, "The training is over, and the job waits for rank 0.");
    else
        say (text, "The job waits for ranks: it needs %zu, and %zu %s.", gang.needed, gang.running,
             gang.running == 1 ? "runs" : "run");
    return true;
}

/*  Returns whether only files are left to do. The last figures of the ranks then describe the past. */
static bool is_finishing (const task_t *tasks, size_t count)
{
    bool finishes = false;
    for (const task_t *task = tasks; task < tasks + count; task++) {
        if (task->phase != TASK_RUNNING || task->lost)
            continue;
        if (!task->finishing)
            return false;
        finishes = true;
    }
    return finishes;
}

static bool explain_phase (const job_t *job, const task_t *tasks, size_t count,
                           const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    list_t absent = {0};
    for (size_t i = 0; i < count; i++)
        if (tasks[i].phase != TASK_RUNNING && tasks[i].phase != TASK_SUCCEEDED)
            add (&absent, tasks[i].rank);
    if (job_phase_ended ((job_phase_t)job->phase))
        say (text, "The job has ended.");
    else if (job->phase == JOB_QUEUED)
        say (text, "The job waits for free resources.");
    else if (job->phase == JOB_STOPPING)
        say (text, "The job is being stopped.");
    else if (job->phase == JOB_RECOVERING && job_is_stalled (job))
        say (text, "The job waits for the network (%s): nexus job show says more.",
             job->stall.reason);
    else if (preparation_find (tasks, count) && preparation_delays (job, tasks, count))
        explain_preparation (tasks, count, text);
    else if (job->phase == JOB_RUNNING && is_finishing (tasks, count))
        say (text, "The programs have ended, and the workers send their files to the masters.");
    else if (job_is_elastic (job))
        return explain_too_few (job, tasks, count, text);
    else if (!job->spec.aggregation.shards && !profile->ranks.count)
        say (text, "This job has no aggregators, and has not used a communicator, so it has "
                   "no rounds or calls to measure.");
    else if (absent.count && absent.count == count)
        say (text, "The ranks have not started yet.");
    else if (absent.count)
        say (text, "%s %s not running: the others wait.", name (&absent).text,
             absent.count == 1 ? "is" : "are");
    else
        return false;
    return true;
}

static const rank_profile_t *find_rank (const job_profile_t *profile, uint64_t rank)
{
    for (size_t i = 0; i < profile->ranks.count; i++)
        if (profile->ranks.items[i].rank == rank)
            return &profile->ranks.items[i];
    return NULL;
}

/*  A communicator can have any members, so only its call knows whom it waits for. */
static void explain_call (const rank_profile_t *rank, const list_t *busy, char text[DIAGNOSIS_MAX])
{
    char others[DIAGNOSIS_MAX] = "All ranks wait.";
    if (busy->count)
        say (others, "%s %s not waiting.", name (busy).text, busy->count == 1 ? "is" : "are");
    say (text, "Rank %llu has waited %s for %.*s. %s", (unsigned long long)rank->rank,
         figure_duration ((int64_t)rank->stalled_ms).text, fit (rank->waits_for, CALL_TEXT_MAX),
         rank->waits_for, others);
}

static bool explain_stall (const job_t *job, const task_t *tasks, size_t count,
                           const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    uint64_t stalled_ms = 0;
    list_t busy = {0};
    const rank_profile_t *caller = NULL; /* has waited longest in a communicator */
    for (size_t i = 0; i < count; i++) {
        const rank_profile_t *rank = find_rank (profile, tasks[i].rank);
        if (rank && rank->stalled_ms)
            stalled_ms = rank->stalled_ms > stalled_ms ? rank->stalled_ms : stalled_ms;
        else if (tasks[i].phase == TASK_RUNNING)
            add (&busy, tasks[i].rank);
        if (rank && rank->waits_for && *rank->waits_for &&
            rank->stalled_ms > (caller ? caller->stalled_ms : 0))
            caller = rank;
    }
    if (!stalled_ms || (double)stalled_ms < 3 * profile->round_ms)
        return false;
    figure_t time = figure_duration ((int64_t)stalled_ms);
    if (caller)
        explain_call (caller, &busy, text);
    else if (busy.count)
        say (text, "The other ranks have waited for %s for %s.", name (&busy).text, time.text);
    else if (job_restarts_together (job)) /* its ranks exchange data with each other */
        say (text, "All ranks have waited for %s. Do their calls match?", time.text);
    else
        say (text, "All ranks have waited for the aggregators for %s.", time.text);
    return true;
}

/*  ---- groups of ranks ------------------------------------------------------------------------ */

/*  Sums over some ranks. */
typedef struct {
    list_t list;
    double waiting, computing, transfer;
    const char *worker; /* if they are on one; else NULL */
} group_t;

static void add_rank (group_t *group, const rank_profile_t *rank)
{
    if (!group->list.count)
        group->worker = rank->worker;
    else if (group->worker && strcmp (group->worker, rank->worker) != 0)
        group->worker = NULL;
    add (&group->list, rank->rank);
    group->waiting += rank->waiting_ms;
    group->computing += rank->computing_ms;
    group->transfer += rank->transfer_ms;
}

static double mean (const group_t *group, double sum)
{
    return group->list.count ? sum / (double)group->list.count : 0;
}

/*  ---- slow links ----------------------------------------------------------------------------- */

static bool touches (const path_profile_t *path, const char *worker)
{
    return strcmp (path->worker, worker) == 0 || strcmp (path->other, worker) == 0;
}

/*  Returns whether the link of this worker explains which paths are slow: each of its paths takes
    more than twice as long as all paths without it. A single path does not say which end is
    slow. */
static bool is_slow_link (const job_profile_t *profile, const char *worker)
{
    double fastest = INFINITY, slowest = 0;
    for (size_t i = 0; i < profile->paths.count; i++) {
        const path_profile_t *path = &profile->paths.items[i];
        if (touches (path, worker))
            fastest = path->transfer_ms < fastest ? path->transfer_ms : fastest;
        else
            slowest = path->transfer_ms > slowest ? path->transfer_ms : slowest;
    }
    return slowest > 0 && fastest < INFINITY && fastest > 2 * slowest;
}

const char *diagnosis_find_slow_link (const job_profile_t *profile)
{
    for (size_t i = 0; i < profile->workers.count; i++)
        if (is_slow_link (profile, profile->workers.items[i].worker))
            return profile->workers.items[i].worker;
    return NULL;
}

static void explain_network (const job_profile_t *profile, const group_t *all,
                             char text[DIAGNOSIS_MAX])
{
    figure_t blocked = figure_measured (mean (all, all->waiting + all->transfer));
    figure_t round = figure_measured (profile->round_ms);
    const char *slow = diagnosis_find_slow_link (profile);
    if (slow)
        say (text, "The link of worker %s is the limit: the ranks wait %s of each %s " FOR_DATA,
             slow, blocked.text, round.text);
    else if (profile->paths.count == 1)
        say (text,
             "The link between workers %s and %s is the limit: the ranks wait %s of each "
             "%s " FOR_DATA,
             profile->paths.items[0].worker, profile->paths.items[0].other, blocked.text,
             round.text);
    else
        say (text, "The network is the limit: the ranks wait %s of each %s " FOR_DATA, blocked.text,
             round.text);
}

/*  ---- slow ranks ----------------------------------------------------------------------------- */

static void explain_slow (const job_profile_t *profile, const group_t *slow, const group_t *fast,
                          char text[DIAGNOSIS_MAX])
{
    figure_t wait = figure_measured (mean (fast, fast->waiting));
    figure_t round = figure_measured (profile->round_ms);
    const char *others = fast->list.count == 1 ? "the other rank waits" : "the other ranks wait";
    if (slow->list.count > 1 && slow->worker &&
        (!fast->worker || strcmp (fast->worker, slow->worker) != 0))
        say (text, "Worker %s is the slowest: %s %s of each %s round.", slow->worker, others,
             wait.text, round.text);
    else
        say (text, "%s %s the slowest: %s %s of each %s round.", name (&slow->list).text,
             slow->list.count == 1 ? "is" : "are", others, wait.text, round.text);
}

/*  ---- elastic jobs --------------------------------------------------------------------------- */

static void explain_speeds (const job_membership_t *membership, char text[DIAGNOSIS_MAX])
{
    const rank_share_t *fastest = NULL, *slowest = NULL;
    double total = membership->batches_per_s;
    size_t training = 0;
    for (size_t i = 0; i < membership->shares.count; i++) {
        const rank_share_t *share = &membership->shares.items[i];
        if (share->batches_per_s <= 0)
            continue;
        training++;
        fastest = !fastest || share->batches_per_s > fastest->batches_per_s ? share : fastest;
        slowest = !slowest || share->batches_per_s <= slowest->batches_per_s ? share : slowest;
    }
    int decimals = total < 10 ? 2 : 0;
    if (!training)
        say (text, "No rank has reported a batch %s.", membership->batches ? "lately" : "yet");
    else if (training == 1)
        say (text, "Rank %llu trains %.*f batches a second.", (unsigned long long)fastest->rank,
             decimals, total);
    else
        say (text,
             "%zu ranks train %.*f batches a second, each at its own speed: rank %llu does %.0f %% "
             "of them, and rank %llu %.0f %%.",
             training, decimals, total, (unsigned long long)fastest->rank,
             100 * fastest->batches_per_s / total, (unsigned long long)slowest->rank,
             100 * slowest->batches_per_s / total);
}

/*  A rank that is slow or hangs only does less of the work. So only what holds up all of them
    counts. */
static void explain_elastic (const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    group_t all = {0};
    uint64_t stalled_ms = profile->ranks.count ? UINT64_MAX : 0;
    bool all_wait = profile->round_ms > 0 && profile->paths.count;
    for (size_t i = 0; i < profile->ranks.count; i++) {
        rank_profile_t rank = profile->ranks.items[i];
        /*  Data also travels while the rank computes. */
        double idle_ms = fmax (rank.round_ms - rank.computing_ms, 0);
        rank.transfer_ms = fmin (rank.transfer_ms, idle_ms);
        rank.waiting_ms = fmin (rank.waiting_ms, idle_ms - rank.transfer_ms);
        add_rank (&all, &rank);
        stalled_ms = rank.stalled_ms < stalled_ms ? rank.stalled_ms : stalled_ms;
        all_wait &= rank.transfer_ms >= SHARE_MIN * rank.round_ms;
    }
    if (stalled_ms && (double)stalled_ms >= 3 * profile->round_ms)
        say (text, "All ranks have waited for the aggregators for %s.",
             figure_duration ((int64_t)stalled_ms).text);
    else if (all_wait)
        explain_network (profile, &all, text);
    else
        explain_speeds (&profile->membership, text);
}

/*  ---- the sentence --------------------------------------------------------------------------- */

static void explain_rounds (const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    group_t slow = {0}, fast = {0}, all = {0};
    size_t count = profile->ranks.count;
    double longest = 0;
    for (size_t i = 0; i < count; i++)
        if (profile->ranks.items[i].waiting_ms > longest)
            longest = profile->ranks.items[i].waiting_ms;
    for (size_t i = 0; i < count; i++) {
        const rank_profile_t *rank = &profile->ranks.items[i];
        add_rank (rank->waiting_ms < longest / 2 ? &slow : &fast, rank);
        add_rank (&all, rank);
    }
    figure_t round = figure_measured (profile->round_ms);
    double least = SHARE_MIN * profile->round_ms;
    /*  The wait for a restarted rank stays in the averages longer than its round does. */
    double waiting = fmin (mean (&fast, fast.waiting), profile->round_ms);
    double transfer = mean (&all, all.transfer);
    /*  Others also wait for a rank whose data takes longer. Then it does not compute longer. */
    bool computes = mean (&slow, slow.computing) - mean (&fast, fast.computing) > waiting / 2;
    if (waiting >= least && slow.list.count && computes)
        explain_slow (profile, &slow, &fast, text);
    else if (transfer >= least && profile->paths.count)
        explain_network (profile, &all, text);
    else if (waiting >= least && waiting >= transfer)
        say (text,
             "The ranks wait %s of each %s round for each other: another one is the last each "
             "time.",
             figure_measured (waiting).text, round.text);
    else if (transfer >= least)
        say (text, "The exchange of tensors takes %s of each %s round, without a network.",
             figure_measured (transfer).text, round.text);
    else if (profile->throughput.ranks.count) /* computing includes the work for an exchange */
        say (text, "The ranks hardly wait in a round of %s.", round.text);
    else
        say (text, "The ranks compute for %s of each %s round: the exchange is not the limit.",
             figure_measured (mean (&all, all.computing)).text, round.text);
}

/*  For ranks without rounds. Returns false if none was measured. */
static bool explain_calls (const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    const rank_profile_t *least = NULL, *most = NULL;
    for (size_t i = 0; i < profile->ranks.count; i++) {
        const rank_profile_t *rank = &profile->ranks.items[i];
        if (rank->measured_ms <= 0)
            continue;
        least = !least || rank->blocked_percent < least->blocked_percent ? rank : least;
        most = !most || rank->blocked_percent > most->blocked_percent ? rank : most;
    }
    if (!most)
        return false;
    if (most->blocked_percent < 100 * SHARE_MIN)
        say (text,
             "The ranks compute for at least %.0f %% of the time: the exchange is not the limit.",
             100 - most->blocked_percent);
    else if (least->blocked_percent < most->blocked_percent / 2)
        say (text,
             "Rank %llu computes most: it waits for calls %.0f %% of the time, and others up to "
             "%.0f %%.",
             (unsigned long long)least->rank, least->blocked_percent, most->blocked_percent);
    else
        say (text, "The ranks wait for data or for each other at least %.0f %% of the time.",
             least->blocked_percent);
    return true;
}

void diagnosis_write (const job_t *job, const task_t *tasks, size_t count,
                      const job_profile_t *profile, char text[DIAGNOSIS_MAX])
{
    if (explain_phase (job, tasks, count, profile, text) ||
        (!job_is_elastic (job) && explain_stall (job, tasks, count, profile, text)))
        return;
    if (job_is_elastic (job))
        explain_elastic (profile, text);
    else if (profile->round_ms > 0)
        explain_rounds (profile, text);
    else if (profile->encoding && *profile->encoding) /* which has figures of its own */
        say (text, "The ranks exchange gradients; the times of a round follow after some rounds.");
    else if (!explain_calls (profile, text))
        say (text, "There is no measurement yet: it takes some rounds, and at least 2 seconds.");
}

void diagnosis_advise_open_worker (char text[DIAGNOSIS_MAX])
{
    static const char advice[] =
        " The data passes a master: add a worker that the others can reach.";
    size_t used = strlen (text);
    if (strstr (text, FOR_DATA) && used + sizeof advice <= DIAGNOSIS_MAX)
        memcpy (text + used, advice, sizeof advice);
}

void diagnosis_write_encoding (const exchange_profile_t *chosen, char text[DIAGNOSIS_MAX])
{
    say (text,
         "Gradients between workers are encoded as %s: without that, sending them at %.0f Mbit/s "
         "would take %llu %% of the time.",
         record_choice_name (&data_codec_choices, chosen->codec),
         (double)chosen->link_bytes_per_s * 8 / 1e6, (unsigned long long)chosen->plain_percent);
}

void diagnosis_write_tunnel_limit (const job_profile_t *profile, const char *master,
                                   uint64_t bandwidth, char text[DIAGNOSIS_MAX])
{
    bool matters = profile->round_ms <= 0;
    for (size_t i = 0; i < profile->ranks.count; i++)
        matters |= profile->ranks.items[i].transfer_ms >= SHARE_MIN * profile->round_ms;
    if (matters)
        say (
            text,
            "The tunnel.bandwidth of master %s (%s/s for all jobs) is the limit. Add a worker that "
            "the others can reach, or open the lane of one: then the data need not pass a master.",
            master, figure_bytes (bandwidth).text);
}
