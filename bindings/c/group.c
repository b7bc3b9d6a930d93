/*  group - joining, leaving, metrics and checkpoints: the training part of nexus.h, without the
    calls

    A group is a small node: a runtime with the task's own key, a link to the worker's agent, a lane
    to other workers, the communicator and the contributor. The communicator runs on the lane's
    thread, which saves a wake-up for each parcel; the others have a thread of their own.
*/
#include "group_private.h"

#include "actors/node/capacity.h"
#include "actors/protocol/overtaking.h"
#include "actors/protocol/rules/metric_name.h"
#include "actors/protocol/messages/parcel.h"
#include "actors/protocol/rules/sizing.h"
#include "nexus_version.h"
#include "rank_lock.h"
#include "runtime/memory.h"
#include "storage/checkpoint.h"
#include "transport/pace/pacer.h"
#include "transport/paths/path.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <math.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    TASK_FILE_BYTES_MAX = 65536,
    MAILBOX_BYTES_MAX = 512 << 20,
    TIMEOUT_S_MAX = 43200,
    CALL_MS = 86400000, /* the contributor has shorter time limits */
    MEASURED_BYTES_MIN = 64 << 10, /* a smaller model waits for round trips, not for bandwidth */
    SHARE_MS = 2000,
    EXIT_MS = 30000, /* for the data of communicators, if the program does not call nexus_leave */
};

/*  Messages that a task accepts. */
static const catalog_entry_t kinds[] = {
    {&chunk_result_record, ROLE_BIT (ROLE_WORKER)},
    {&sum_order_record, ROLE_BIT (ROLE_WORKER)},
    {&group_view_record, ROLE_BIT (ROLE_WORKER)},
    {&task_stop_record, ROLE_BIT (ROLE_WORKER)},
    {&memory_offer_record, ROLE_BIT (ROLE_WORKER)},
    {&pace_rates_record, ROLE_BIT (ROLE_WORKER)},
    {&path_found_record, ROLE_BIT (ROLE_WORKER)},
    {&path_changed_record, ROLE_BIT (ROLE_WORKER)},
    {&parcel_record, ROLE_BIT (ROLE_WORKER)},
    {&parcel_receipt_record, ROLE_BIT (ROLE_WORKER)},
    {&parcel_neighbours_record, ROLE_BIT (ROLE_WORKER)},
    {&rank_directive_record, ROLE_BIT (ROLE_WORKER)},
};
static const catalog_t catalog = {kinds, sizeof (kinds) / sizeof (kinds[0])};

group_process_t group_process = {.lock = PTHREAD_RWLOCK_INITIALIZER};
static atomic_bool forked; /* this is a forked child of a process that has joined */

const char *nexus_version_text (void)
{
    return NEXUS_VERSION;
}

/*  ---- the task file --------------------------------------------------------------------- */

static int read_text (const char *path, buffer_t *text, nexus_error_t *error)
{
    int fd = open (path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return nexus_error_set (error, errno == ENOENT ? NEXUS_NOT_FOUND : NEXUS_IO,
                                "NEXUS_TASK_FILE: cannot open %s: %s", path, strerror (errno));
    uint8_t *room = buffer_reserve (text, TASK_FILE_BYTES_MAX + 1);
    ssize_t size = 0;
    while (room && text->size <= TASK_FILE_BYTES_MAX &&
           (size = read (fd, room + text->size, TASK_FILE_BYTES_MAX + 1 - text->size)) > 0)
        text->size += (size_t)size;
    int reason = errno;
    close (fd);
    if (!room)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory");
    if (size < 0)
        return nexus_error_set (error, NEXUS_IO, "NEXUS_TASK_FILE: cannot read %s: %s", path,
                                strerror (reason));
    if (text->size > TASK_FILE_BYTES_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "NEXUS_TASK_FILE: %s is not a task file: "
                                "it is larger than %d bytes",
                                path, TASK_FILE_BYTES_MAX);
    return 0;
}

static int check_task (const task_file_t *task, const char *path, nexus_error_t *error)
{
    const char *missing = !task->job_id || !*task->job_id                 ? "job_id"
                          : !task->endpoint || !*task->endpoint           ? "endpoint"
                          : record_key_is_zero (&task->agent)             ? "agent"
                          : record_key_is_zero (&task->public_key)        ? "public_key"
                          : record_key_is_zero (&task->secret_key)        ? "secret_key"
                          : task->world == 0 || task->rank >= task->world ? "world"
                                                                          : NULL;
    if (!missing)
        return 0;
    return nexus_error_set (error, NEXUS_INVALID, "NEXUS_TASK_FILE: %s: %s is missing or wrong",
                            path, missing);
}

static int read_task (nexus_group_t *self, nexus_error_t *error)
{
    const char *path = getenv ("NEXUS_TASK_FILE");
    if (!path || !*path)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "NEXUS_TASK_FILE is not set: no Nexus job started this program; "
                                "submit it with `nexus job submit`");
    buffer_t text = {0};
    record_faults_t faults = {0};
    int rc = read_text (path, &text, error);
    if (rc == 0 && record_from_yaml (&task_file_record, (const char *)text.data, text.size,
                                     RECORD_ALLOW_READONLY | RECORD_IGNORE_UNKNOWN, &self->arena,
                                     &self->task, &faults) < 0)
        rc = nexus_error_set (error, NEXUS_INVALID, "NEXUS_TASK_FILE: %s",
                              record_faults_text (&faults, path, &self->arena));
    if (rc == 0)
        rc = check_task (&self->task, path, error);
    if (text.data)
        explicit_bzero (text.data, text.size);
    buffer_free (&text);
    return rc;
}

/*  Reads a number of seconds from the environment; 0 if the variable is not set. */
static int read_timeout (const char *name, int64_t *ret_ms, nexus_error_t *error)
{
    const char *text = getenv (name);
    char *end = NULL;
    long seconds = text && *text ? strtol (text, &end, 10) : 0;
    if (end && (*end || seconds < 1 || seconds > TIMEOUT_S_MAX))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s: expected seconds from 1 to %d, found \"%s\"", name,
                                TIMEOUT_S_MAX, text);
    *ret_ms = (int64_t)seconds * 1000;
    return 0;
}

/*  ---- exit and fork --------------------------------------------------------------------- */

static void destroy_group (nexus_group_t **self_p)
{
    nexus_group_t *self = *self_p;
    *self_p = NULL;
    zactor_destroy (&self->contributor);
    zactor_destroy (&self->data);
    zactor_destroy (&self->link);
    runtime_destroy (&self->runtime);
    participant_shared_destroy (&self->participant);
    memory_client_destroy (&self->memory);
    close (self->ended_fd);
    keyring_release (&self->keyring);
    log_destroy (&self->log);
    log_destroy (&self->args.notices);
    keypair_wipe (&self->key);
    arena_reset (&self->arena);
    free (self);
    rank_lock_release ();
}

static nexus_group_t *take_current (void)
{
    pthread_rwlock_wrlock (&group_process.lock);
    nexus_group_t *group = atomic_exchange (&group_process.group, NULL);
    pthread_rwlock_unlock (&group_process.lock);
    return group;
}

static void leave_actor (const nexus_group_t *self, const char *actor, const record_t *kind,
                         const void *body)
{
    nexus_error_t error;
    if (group_ask (self, actor, kind, body, NULL, &error) < 0)
        log_warning (self->log, "left the group before all data was delivered",
                     LOG_TEXT ("error", error.text));
}

/*  If a program exits without nexus_leave, the threads must end before CZMQ's exit handler runs.
    This handler runs first, because it is registered later. Other ranks may still need the data of
    a communicator's last call. Other data that is not delivered yet is lost. */
static void leave_at_exit (void)
{
    nexus_group_t *group = atomic_load (&forked) ? NULL : take_current ();
    if (!group)
        return;
    leave_actor (group, P2P_ACTOR, &communicator_leave_record, &(communicator_leave_t){EXIT_MS});
    destroy_group (&group);
}

/*  A forked child has a copy of the group's memory, but not its threads: a call would wait for
    ever, and data that it writes would reach the parent's threads. So the child must not use the
    group. (CZMQ resets its own state in a forked child.) */
static void mark_child (void)
{
    atomic_store (&forked, true);
    rank_lock_release ();
}

static void watch_process (void)
{
    atexit (leave_at_exit);
    pthread_atfork (NULL, NULL, mark_child);
}

static int refuse_child (nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_INVALID,
                            "this process was forked after nexus_join, and only the process that "
                            "called nexus_join can use the group: pass the data to that process");
}

int group_check (const nexus_group_t *group, nexus_error_t *error)
{
    if (!group)
        return nexus_error_set (error, NEXUS_INVALID, "group is NULL: call nexus_join first");
    return atomic_load (&forked) ? refuse_child (error) : 0;
}

int group_enter (uint64_t session, nexus_error_t *error)
{
    if (atomic_load (&forked))
        return refuse_child (error);
    pthread_rwlock_rdlock (&group_process.lock);
    const nexus_group_t *group = atomic_load (&group_process.group);
    if (group && group->session == session)
        return 0;
    group_exit ();
    return nexus_error_set (error, NEXUS_INVALID, "this process has left the group");
}

void group_exit (void)
{
    pthread_rwlock_unlock (&group_process.lock);
}

/*  ---- joining --------------------------------------------------------------------------- */

static zactor_t *start_actor (nexus_group_t *self, const behaviour_t *behaviour, const char *name,
                              const void *args, nexus_error_t *error)
{
    child_t child = {.behaviour = behaviour,
                     .name = name,
                     .args = args,
                     .thread = true,
                     .mailbox_bytes_max = MAILBOX_BYTES_MAX};
    return host_new (self->runtime, &child, error);
}

static zactor_t *start_data_actors (nexus_group_t *self, nexus_error_t *error)
{
    child_t child = {.restart = RESTART_TEMPORARY, .mailbox_bytes_max = MAILBOX_BYTES_MAX};
    child.behaviour = &link_behaviour;
    child.name = "lane";
    child.args = &self->lane_config;
    self->data_actors[0] = child;
    child.behaviour = &communicator_behaviour;
    child.name = P2P_ACTOR;
    child.args = &self->communicator_args;
    self->data_actors[1] = child;
    child.behaviour = &participant_behaviour;
    child.name = COORDINATION_PARTICIPANT;
    child.args = self->participant = participant_shared_new (&self->args);
    self->data_actors[2] = child;
    self->data_spec = (supervisor_spec_t){.children = self->data_actors, .count = 3};
    return start_actor (self, &supervisor_behaviour, "data", &self->data_spec, error);
}

void group_tell (const nexus_group_t *self, const char *actor, const record_t *kind,
                 const void *body)
{
    address_t to = address_local (actor, 0), from = address_local ("program", 0);
    message_t *message = message_new (kind, body, NULL, &to, &from);
    runtime_send (self->runtime, &message);
}

int group_ask (const nexus_group_t *self, const char *actor, const record_t *kind, const void *body,
               message_t **ret_reply, nexus_error_t *error)
{
    address_t to = address_local (actor, 0);
    message_t *reply = runtime_call (self->runtime, &to, kind, body, CALL_MS, error);
    if (!reply)
        return -1;
    if (ret_reply)
        *ret_reply = reply;
    else
        message_release (&reply);
    return 0;
}

static int start_actors (nexus_group_t *self, nexus_error_t *error)
{
    const char *endpoints[1] = {self->task.endpoint};
    link_dial_t dial = {.node = self->task.agent,
                        .endpoints = {endpoints, 1},
                        .role = ROLE_WORKER,
                        .name = "agent"};
    link_config_t config = {.name = self->name,
                            .key = &self->key,
                            .domain = self->args.domain,
                            .keyring = self->keyring,
                            .catalog = &catalog};
    self->link_config = config;
    self->lane_config = config;
    self->lane_config.data = true;
    self->lane_config.overtakes = message_may_overtake;
    self->lane_config.directory = address_remote (&self->task.agent, "paths", 0);
    runtime_route (self->runtime, false, "link");
    runtime_route (self->runtime, true, "lane");
    self->link = start_actor (self, &link_behaviour, "link", &self->link_config, error);
    if (!self->link || group_ask (self, "link", &link_dial_record, &dial, NULL, error) < 0)
        return -1;
    self->data = start_data_actors (self, error);
    if (!self->data)
        return -1;
    self->contributor =
        start_actor (self, &contributor_behaviour, "contributor", &self->args, error);
    return self->contributor ? 0 : -1;
}

static int start_group (nexus_group_t *self, nexus_error_t *error)
{
    int64_t timeout_ms = 0;
    arena_init (&self->arena, 0, NULL, 0);
    if (read_task (self, error) < 0 || rank_lock_begin (error) < 0 ||
        read_timeout ("NEXUS_JOIN_TIMEOUT", &self->join_ms, error) < 0 ||
        read_timeout ("NEXUS_TIMEOUT", &timeout_ms, error) < 0)
        return -1;
    snprintf (self->name, sizeof (self->name), "%.50s/%llu", self->task.job_id,
              (unsigned long long)self->task.rank);
    self->key.public_key = self->task.public_key;
    self->key.secret_key = self->task.secret_key;
    self->args = (contributor_args_t){.job_id = self->task.job_id,
                                      .rank = self->task.rank,
                                      .world = self->task.world,
                                      .attempt = self->task.attempt,
                                      .agent = self->task.agent,
                                      .timeout_ms = timeout_ms,
                                      .shared = &self->shared,
                                      .communicator = P2P_ACTOR};
    const char *former_job = getenv ("NEXUS_RESUMED");
    self->args.is_resumed = former_job && *former_job;
    self->communicator_args = (communicator_args_t){.p2p = {.job_id = self->task.job_id,
                                                            .rank = self->task.rank,
                                                            .attempt = self->task.attempt,
                                                            .agent = self->task.agent},
                                                    .world = self->task.world,
                                                    .timeout_ms = timeout_ms,
                                                    .shared = &self->shared};
    self->keyring = self->args.keyring = keyring_new ();
    self->args.domain = "group";
    /*  Stderr belongs to the program, so only errors are logged, not what Nexus repairs by
        itself. */
    self->log = log_new (STDERR_FILENO, false, LOG_LEVEL_ERROR, self->name);
    self->args.notices = log_new_plain (STDERR_FILENO, LOG_LEVEL_WARNING);
    runtime_config_t config = {.name = self->name,
                               .key = self->key.public_key,
                               .log = self->log,
                               .io_threads =
                                   capacity_io_threads (capacity_find (""), CAPACITY_RANK_THREADS)};
    self->runtime = self->keyring && self->log ? runtime_new (&config, error) : NULL;
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once (&once, watch_process); /* after CZMQ has registered its exit handler */
    if (!self->runtime)
        return self->keyring && self->log
                   ? -1
                   : nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory");
    return start_actors (self, error);
}

/*  Asks the worker to share memory. Without it, all data takes sockets. */
static void share_memory (nexus_group_t *self)
{
    nexus_error_t error;
    const char *wanted = getenv ("NEXUS_SHARED_MEMORY");
    address_t agent = address_remote (&self->task.agent, "agent", 0);
    if (wanted && !strcmp (wanted, "0"))
        return;
    message_t *reply = runtime_call (self->runtime, &agent, &memory_ask_record,
                                     &(memory_ask_t){.version = 1}, SHARE_MS, &error);
    const memory_offer_t *offer = reply ? message_body (reply, memory_offer) : NULL;
    self->memory = offer ? memory_client_new (offer, &error) : NULL;
    self->args.memory = self->memory;
    group_tell (self, P2P_ACTOR, &communicator_memory_record,
                &(communicator_memory_t){(uintptr_t)self->memory});
    message_release (&reply);
    if (!self->memory)
        log_info (self->log, "no memory is shared with the worker; using sockets",
                  LOG_TEXT ("reason", error.text));
}

nexus_group_t *nexus_join (nexus_error_t *error)
{
    if (atomic_load (&forked)) {
        refuse_child (error);
        return NULL;
    }
    if (atomic_exchange (&group_process.has_joined, true)) {
        nexus_error_set (error, NEXUS_EXISTS,
                         "this process has joined already: it can have one group");
        return NULL;
    }
    nexus_group_t *self = memory_new (sizeof (*self));
    self->ended_fd = eventfd (0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (start_group (self, error) < 0 ||
        group_ask (self, "contributor", &contributor_join_record,
                   &(contributor_join_t){.timeout_ms = self->join_ms}, NULL, error) < 0) {
        destroy_group (&self);
        atomic_store (&group_process.has_joined, false);
        return NULL;
    }
    rank_lock_take ();
    share_memory (self);
    self->session = group_process.sessions++;
    atomic_store (&group_process.group, self);
    return self;
}

void nexus_leave (nexus_group_t **group_p)
{
    if (!group_p || !*group_p)
        return;
    if (atomic_load (&forked)) {
        *group_p = NULL; /* it belongs to the parent */
        return;
    }
    take_current ();
    leave_actor (*group_p, P2P_ACTOR, &communicator_leave_record, &(communicator_leave_t){0});
    leave_actor (*group_p, "contributor", &contributor_leave_record, &(contributor_leave_t){0});
    destroy_group (group_p);
    atomic_store (&group_process.has_joined, false);
}

/*  ---- properties ------------------------------------------------------------------------ */

int nexus_rank (const nexus_group_t *group)
{
    return (int)group->task.rank;
}

int nexus_world_size (const nexus_group_t *group)
{
    return (int)group->task.world;
}

int nexus_attempt (const nexus_group_t *group)
{
    return (int)group->task.attempt;
}

uint64_t nexus_epoch (const nexus_group_t *group)
{
    return atomic_load (&group->shared.epoch);
}

const char *nexus_job (const nexus_group_t *group)
{
    return group->task.job_id;
}

int nexus_quorum (const nexus_group_t *group)
{
    int quorum = atomic_load (&group->shared.quorum), world = nexus_world_size (group);
    return quorum && quorum < world ? quorum : world;
}

nexus_codec_t nexus_job_codec (const nexus_group_t *group)
{
    return (nexus_codec_t)atomic_load (&group->shared.codec);
}

int nexus_min_ranks (const nexus_group_t *group)
{
    return atomic_load (&group->shared.min_ranks);
}

uint64_t nexus_link_rate (const nexus_group_t *group)
{
    const uint64_t usual = atomic_load (&group->shared.usual_link_rate);
    return usual ? usual : atomic_load (&group->shared.link_rate);
}

double nexus_served_share (const nexus_group_t *group)
{
    return atomic_load (&group->shared.served_share);
}

int nexus_oldest_release (const nexus_group_t *group)
{
    return atomic_load (&group->shared.oldest_release);
}

uint64_t nexus_measure_link (nexus_group_t *group, uint64_t bytes)
{
    message_t *reply = NULL;
    const uint64_t rate = nexus_link_rate (group), tested = atomic_load (&group->shared.site_rate);
    if (rate || tested)
        return rate ? rate : tested;
    if (bytes < MEASURED_BYTES_MIN || atomic_load (&forked) ||
        !atomic_load (&group->shared.has_aggregators) ||
        group_ask (group, "lane", &link_measure_record, &(link_measure_t){bytes}, &reply, NULL) < 0)
        return 0;
    const link_load_t *load = message_body (reply, link_load);
    if (load && load->bytes_per_s)
        atomic_store (&group->shared.link_rate, load->bytes_per_s);
    message_release (&reply);
    return nexus_link_rate (group);
}

int nexus_announce_model (nexus_group_t *group, uint64_t parameters, int merges,
                          nexus_error_t *error)
{
    if (atomic_load (&forked))
        return refuse_child (error);
    if (parameters > MODEL_PARAMETERS_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "a model has at most 999,000 million parameters");
    if (!atomic_load (&group->shared.has_aggregators))
        return 0;
    atomic_store (&group->shared.steps.merges, merges != 0);
    const contributor_join_t join = {group->join_ms, {parameters, merges != 0}};
    if (parameters >= SIZING_PARAMETERS_MIN &&
        group_ask (group, "contributor", &contributor_join_record, &join, NULL, error) < 0)
        return -1;
    return 0;
}

int nexus_pin_aggregators (nexus_group_t *group, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    const contributor_join_t join = {group->join_ms, {.is_pinned = true}};
    return group_ask (group, "contributor", &contributor_join_record, &join, NULL, error);
}

int nexus_stopping (const nexus_group_t *group)
{
    return atomic_load (&group->shared.stopping);
}

void nexus_traffic (const nexus_group_t *group, uint64_t *ret_pushed, uint64_t *ret_pulled)
{
    if (ret_pushed)
        *ret_pushed = atomic_load (&group->shared.pushed);
    if (ret_pulled)
        *ret_pulled = atomic_load (&group->shared.pulled);
}

/*  ---- metrics --------------------------------------------------------------------------- */

int nexus_report (nexus_group_t *group, const char *name, uint64_t step, double value,
                  nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    if (!metric_name_valid (name))
        return nexus_error_set (error, NEXUS_INVALID,
                                "metric name \"%.64s\": expected one line of 1 to 63 bytes",
                                name ? name : "");
    if (!isfinite (value)) { /* one bad batch must not end a training */
        if (!atomic_exchange (&group->has_left_out_value, true))
            log_warning (group->args.notices,
                         "a reported value is not finite; the curves leave out all such values",
                         LOG_TEXT ("metric", name), LOG_UINT ("step", step));
        return 0;
    }
    contributor_report_t report = {.name = name, .step = step, .value = value};
    group_tell (group, "contributor", &contributor_report_record, &report);
    return 0;
}

/*  ---- checkpoints ----------------------------------------------------------------------- */

static int check_directory (const nexus_group_t *group, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    if (!group->task.checkpoints || !*group->task.checkpoints)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "this job has no checkpoint directory: set checkpoint.dir in its "
                                "job file");
    return 0;
}

int nexus_checkpoint_save (nexus_group_t *group, uint64_t step, const void *data, size_t size,
                           nexus_error_t *error)
{
    if (check_directory (group, error) < 0)
        return -1;
    const task_file_t *task = &group->task;
    if (checkpoint_save (task->checkpoints, task->job_id, task->rank, step, data, size, error) < 0)
        return -1;
    size_t keep = task->checkpoints_keep ? task->checkpoints_keep : 1;
    nexus_error_t why;
    if (checkpoint_prune (task->checkpoints, task->rank, keep, &why) < 0)
        log_warning (group->log, "cannot delete old checkpoints", LOG_TEXT ("error", why.text));
    return 0;
}

/*  The first release wrote into checkpoint.dir itself, and not into a folder for the job. The header
    of a file says whose it is. */
static checkpoint_reader_t *open_former_checkpoint (const task_file_t *task)
{
    char dir[PATH_MAX];
    nexus_error_t ignored;
    const char *slash = strrchr (task->checkpoints, '/');
    if (!slash || strcmp (slash + 1, task->job_id) != 0)
        return NULL;
    snprintf (dir, sizeof (dir), "%.*s", (int)(slash - task->checkpoints), task->checkpoints);
    return checkpoint_open_newest (dir, task->job_id, task->rank, &ignored);
}

int nexus_checkpoint_load (nexus_group_t *group, uint64_t *ret_step, void *data, size_t size,
                           size_t *ret_size, nexus_error_t *error)
{
    if (check_directory (group, error) < 0)
        return -1;
    const task_file_t *task = &group->task;
    checkpoint_reader_t *reader =
        checkpoint_open_newest (task->checkpoints, task->job_id, task->rank, error);
    if (!reader)
        reader = open_former_checkpoint (task);
    if (!reader)
        return -1;
    const checkpoint_t *info = checkpoint_info (reader);
    size_t wanted = info->size < size ? (size_t)info->size : size;
    size_t have = 0;
    int64_t got = 1;
    while (have < wanted && got > 0) {
        got = checkpoint_read (reader, (char *)data + have, wanted - have, error);
        if (got > 0)
            have += (size_t)got;
    }
    int rc = got < 0 ? -1
             : have < wanted
                 ? nexus_error_set (error, NEXUS_CORRUPT,
                                    "the checkpoint file became shorter while it was read")
                 : 0;
    if (rc == 0 && ret_step)
        *ret_step = info->step;
    if (rc == 0 && ret_size)
        *ret_size = (size_t)info->size;
    checkpoint_close (&reader);
    return rc;
}
