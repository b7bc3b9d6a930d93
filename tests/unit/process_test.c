/*  process_test - real processes: their environment, their output, how they end, and that none
    is left */
#include "actors/executor/process/process.h"
#include "runtime/host.h"
#include "temp_dir.h"

#include <dirent.h>
#include <netinet/in.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

#define DOMAIN "tasks"

enum { WAIT_MS = 20000, RECORDED_MAX = 256 };

/*  ---- the executor and the logs of these tests: they write down what they get ----------- */

typedef struct {
    pthread_mutex_t lock;
    pthread_cond_t news;
    message_t *messages[RECORDED_MAX];
    size_t count;
} recorder_t;

static int recorder_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    *(const recorder_t **)state = args;
    return 0;
}

static void recorder_receive (void *state, context_t *ctx, const message_t *message)
{
    recorder_t *self = *(recorder_t **)state;
    const address_t executor = address_local ("executor", 0);
    if (message_body (message, process_ended) && !strcmp (message->to.actor, "logs")) {
        context_send (ctx, &executor, message->kind, message->body);
        return;
    }
    pthread_mutex_lock (&self->lock);
    if (self->count < RECORDED_MAX)
        self->messages[self->count++] = message_retain ((message_t *)message);
    pthread_cond_signal (&self->news);
    pthread_mutex_unlock (&self->lock);
}

static const behaviour_t recorder_behaviour = {.name = "recorder",
                                               .state_size = sizeof (recorder_t *),
                                               .start = recorder_start,
                                               .receive = recorder_receive};

/*  Returns the next message. Fails if there is none in time. */
static message_t *recorder_take (recorder_t *self)
{
    struct timespec end;
    clock_gettime (CLOCK_REALTIME, &end);
    end.tv_sec += WAIT_MS / 1000;
    pthread_mutex_lock (&self->lock);
    while (!self->count && !pthread_cond_timedwait (&self->news, &self->lock, &end))
        ;
    message_t *message = self->count ? self->messages[0] : NULL;
    if (message)
        memmove (self->messages, self->messages + 1, --self->count * sizeof (message));
    pthread_mutex_unlock (&self->lock);
    assert_non_null (message);
    return message;
}

static void recorder_clear (recorder_t *self)
{
    pthread_mutex_lock (&self->lock);
    for (size_t i = 0; i < self->count; i++) {
        const log_capture_t *capture = message_body (self->messages[i], log_capture);
        if (capture)
            close ((int)capture->fd);
        message_release (&self->messages[i]);
    }
    self->count = 0;
    pthread_mutex_unlock (&self->lock);
}

/*  ---- a worker's side of things --------------------------------------------------------- */

static struct {
    char dir[64];
    keyring_t *keyring;
    process_args_t args;
    runtime_t *runtime;
    recorder_t executor, logs;
    zactor_t *executor_host, *logs_host, *process_host;
} fixture;

static zactor_t *host (const behaviour_t *behaviour, const char *name, const void *args)
{
    nexus_error_t error;
    zactor_t *actor = host_new (
        fixture.runtime, &(child_t){.behaviour = behaviour, .name = name, .args = args}, &error);
    if (!actor)
        fail_msg ("%s", error.text);
    return actor;
}

static int start_fixture (bool alone)
{
    fixture.keyring = keyring_new ();
    fixture.args = (process_args_t){.launch = {.dir = temp_dir_new (fixture.dir),
                                               .endpoint = "tcp://127.0.0.1:7",
                                               .key = {{5}},
                                               .keyring = fixture.keyring,
                                               .domain = DOMAIN},
                                    .alone = alone};
    recorder_t *recorders[] = {&fixture.executor, &fixture.logs};
    for (size_t i = 0; i < 2; i++) {
        pthread_mutex_init (&recorders[i]->lock, NULL);
        pthread_cond_init (&recorders[i]->news, NULL);
    }
    fixture.runtime = runtime_new (&(runtime_config_t){.name = "test"}, NULL);
    fixture.executor_host = host (&recorder_behaviour, "executor", &fixture.executor);
    fixture.logs_host = host (&recorder_behaviour, "logs", &fixture.logs);
    fixture.process_host = host (&process_behaviour, "process", &fixture.args);
    return 0;
}

static int setup (void **state)
{
    (void)state;
    return start_fixture (false);
}

/*  As in the program "nexus worker". */
static int setup_alone (void **state)
{
    (void)state;
    return start_fixture (true);
}

static int teardown (void **state)
{
    (void)state;
    zactor_destroy (&fixture.process_host);
    zactor_destroy (&fixture.logs_host);
    zactor_destroy (&fixture.executor_host);
    runtime_destroy (&fixture.runtime);
    recorder_clear (&fixture.executor);
    recorder_clear (&fixture.logs);
    keyring_release (&fixture.keyring);
    temp_dir_remove (fixture.dir);
    prctl (PR_SET_CHILD_SUBREAPER, 0);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

typedef struct {
    const char *command[4];
    task_order_t order;
    process_started_t started;
    nexus_error_t error;
} job_task_t;

static void task_init (job_task_t *self, const char *script)
{
    *self = (job_task_t){.command = {"sh", "-c", script}};
    record_init (&task_order_record, &self->order);
    self->order.job_id = "mnist-1";
    self->order.rank = 2;
    self->order.attempt = 1;
    self->order.world = 4;
    self->order.spec.name = "mnist";
    self->order.spec.command = (record_strings_t){self->command, 3};
}

/*  Returns true if the task runs. Otherwise self->error has the reason. */
static bool task_start (job_task_t *self)
{
    address_t process = address_local ("process", 0);
    message_t *reply =
        runtime_call (fixture.runtime, &process, &process_start_record,
                      &(process_start_t){.order = self->order}, WAIT_MS, &self->error);
    if (!reply)
        return false;
    assert_non_null (message_body (reply, process_started));
    self->started = *message_body (reply, process_started);
    message_release (&reply);
    return true;
}

/*  Reads the output until the last process has closed it. */
static void expect_output (char *text, size_t size)
{
    message_t *message = recorder_take (&fixture.logs);
    const log_capture_t *capture = message_body (message, log_capture);
    assert_non_null (capture);
    assert_string_equal (capture->job_id, "mnist-1");
    assert_int_equal (capture->rank, 2);
    assert_int_equal (capture->attempt, 1);
    size_t used = 0;
    for (ssize_t got; (got = read ((int)capture->fd, text + used, size - 1 - used)) > 0;)
        used += (size_t)got;
    text[used] = 0;
    close ((int)capture->fd);
    message_release (&message);
}

/*  The end of the first process may be reported before the end of the others. */
static void expect_end (const job_task_t *task, int64_t exit_code)
{
    message_t *message = recorder_take (&fixture.executor);
    if (message_body (message, main_process_ended)) {
        message_release (&message);
        message = recorder_take (&fixture.executor);
    }
    const process_ended_t *ended = message_body (message, process_ended);
    assert_non_null (ended);
    assert_int_equal (ended->id, task->started.id);
    assert_int_equal (ended->exit_code, exit_code);
    message_release (&message);
}

static void run (const char *script, char *output, size_t size, int64_t exit_code)
{
    job_task_t task;
    task_init (&task, script);
    if (!task_start (&task))
        fail_msg ("%s", task.error.text);
    expect_output (output, size);
    expect_end (&task, exit_code);
}

static void send_signal (const job_task_t *task, const char *name)
{
    address_t to = address_local ("process", 0), from = address_local ("executor", 0);
    process_signal_t order = {.id = task->started.id, .signal = name};
    message_t *message = message_new (&process_signal_record, &order, NULL, &to, &from);
    runtime_send (fixture.runtime, &message);
}

static bool key_is_in (const record_key_t *key)
{
    keyring_entry_t entry;
    return keyring_find (fixture.keyring, DOMAIN, key, 0, &entry);
}

/*  Returns whether a process runs. One that init has not reaped yet has ended. */
static bool is_alive (pid_t pid)
{
    char path[40], state = 0;
    snprintf (path, sizeof (path), "/proc/%d/stat", (int)pid);
    FILE *file = fopen (path, "r");
    bool read = file && fscanf (file, "%*d (%*[^)]) %c", &state) == 1;
    if (file)
        fclose (file);
    return read && state != 'Z' && state != 'X';
}

static void expect_gone (pid_t pid)
{
    assert_true (pid > 1);
    for (int i = 0; i < WAIT_MS / 10 && is_alive (pid); i++)
        usleep (10000);
    assert_false (is_alive (pid));
}

/*  Checks that only the two directories are left. */
static void expect_no_files (void)
{
    char path[100];
    snprintf (path, sizeof (path), "%s/tasks", fixture.dir);
    DIR *dir = opendir (path);
    assert_non_null (dir);
    for (struct dirent *entry; (entry = readdir (dir));)
        assert_int_equal (entry->d_name[0], '.');
    closedir (dir);
}

/*  ---- what a task is given -------------------------------------------------------------- */

static void test_output_and_exit_code_are_reported (void **state)
{
    (void)state;
    char text[1000];
    run ("echo out; echo err >&2; exit 7", text, sizeof (text), 7);
    assert_string_equal (text, "out\nerr\n");
    run ("cat; echo end of input", text, sizeof (text), 0);
    assert_string_equal (text, "end of input\n");
    run ("exit 200", text, sizeof (text), 200);
    expect_no_files ();
}

static void test_a_task_gets_a_clean_environment (void **state)
{
    (void)state;
    char text[4000], wanted[200];
    job_task_t task;
    setenv ("NEXUS_TEST_SECRET", "of the worker", 1);
    task_init (&task, "echo $RANK .$WORLD_SIZE. $NEXUS_RANK $NEXUS_WORLD_SIZE $NEXUS_JOB_ID "
                      "$NEXUS_ATTEMPT $A .$TORCHELASTIC_RUN_ID$TORCHELASTIC_RESTART_COUNT. "
                      "$OMP_NUM_THREADS $NCCL_SOCKET_IFNAME .$NEXUS_TEST_SECRET.; pwd; echo $PATH; "
                      "ls /proc/$$/fd; "
                      "grep -E 'Sig(Ign|Blk)' /proc/self/status");
    record_pair_t env[] = {{"A", "b c"}, {"RANK", "99"}, {"PATH", "/usr/bin:/bin"}};
    task.order.spec.env = (record_map_t){env, 3};
    task.order.spec.resources.cpu = 3.5;
    signal (SIGHUP, SIG_IGN); /* as under nohup */
    assert_true (task_start (&task));
    signal (SIGHUP, SIG_DFL);
    expect_output (text, sizeof (text));
    expect_end (&task, 0);
    snprintf (wanted, sizeof (wanted),
              "99 .. 2 4 mnist-1 1 b c .. 3 lo ..\n%s/tasks/mnist-1.2\n/usr/bin:/bin\n0\n1\n2\n",
              fixture.dir);
    if (strncmp (text, wanted, strlen (wanted)))
        fail_msg ("%s\n%s", text, wanted);
    assert_non_null (strstr (text, "SigBlk:\t0000000000000000\n"));
    assert_non_null (strstr (text, "SigIgn:\t0000000000000000\n"));
}

static void test_tasks_end_before_the_worker_if_memory_runs_out (void **state)
{
    (void)state;
    char text[100];
    run ("cat /proc/self/oom_score_adj", text, sizeof (text), 0);
    assert_string_equal (text, "1000\n");
}

static void test_torchrun_tasks_get_its_variables (void **state)
{
    (void)state;
    char text[4000];
    job_task_t task;
    task_init (&task, "echo $RANK $WORLD_SIZE $LOCAL_RANK $LOCAL_WORLD_SIZE $GROUP_RANK "
                      "$GROUP_WORLD_SIZE $ROLE_RANK $ROLE_WORLD_SIZE $ROLE_NAME; "
                      "echo $MASTER_ADDR $MASTER_PORT; "
                      "echo $TORCHELASTIC_RUN_ID $TORCHELASTIC_RESTART_COUNT "
                      "$TORCHELASTIC_MAX_RESTARTS $TORCHELASTIC_USE_AGENT_STORE; "
                      "echo $GLOO_SOCKET_IFNAME $NCCL_SOCKET_IFNAME; "
                      "echo $PET_NNODES $PET_NODE_RANK $PET_NPROC_PER_NODE $PET_MASTER_ADDR "
                      "$PET_MASTER_PORT");
    record_pair_t env[] = {{"NCCL_SOCKET_IFNAME", "ib0"}};
    task.order.spec.env = (record_map_t){env, 1};
    task.order.spec.launch = LAUNCH_TORCHRUN;
    task.order.spec.restart.attempts = 7;
    task.order.place = (rank_place_t){.local_rank = 1,
                                      .local_world = 2,
                                      .group_rank = 1,
                                      .group_world = 3,
                                      .address = "10.0.0.5",
                                      .port = 22001};
    fixture.args.launch.interface = "eth7";
    assert_true (task_start (&task));
    expect_output (text, sizeof (text));
    assert_string_equal (text, "2 4 1 2 1 3 2 4 default\n10.0.0.5 22001\nmnist-1 1 7 False\n"
                               "eth7 ib0\n4 2 1 10.0.0.5 22001\n");
    expect_end (&task, 0);
    fixture.args.launch.interface = NULL;
}

/*  Returns the exception that was reported when a task with this script had ended. */
static void end_with_error (const char *script, char error[200])
{
    char text[100];
    job_task_t task;
    task_init (&task, script);
    task.order.spec.launch = LAUNCH_TORCHRUN;
    assert_true (task_start (&task));
    expect_output (text, sizeof (text));
    message_t *message = recorder_take (&fixture.executor);
    const process_ended_t *ended = message_body (message, process_ended);
    assert_non_null (ended);
    snprintf (error, 200, "%s", ended->error);
    message_release (&message);
}

static void test_the_exception_of_a_program_is_reported (void **state)
{
    (void)state;
    char error[200];
    end_with_error (
        "printf '{\"message\": {\"message\": \"ValueError: \\\\n\\303\\244\", \"x\": 1}}' "
        ">$TORCHELASTIC_ERROR_FILE; exit 1",
        error);
    assert_string_equal (error, "ValueError:  \303\244");
    /*  A long text is cut between two characters. */
    end_with_error ("a=$(printf '\\303\\244%.0s' $(seq 500)); "
                    "echo \"{\\\"message\\\": \\\"$a\\\"}\" >$TORCHELASTIC_ERROR_FILE; exit 1",
                    error);
    assert_int_equal (strlen (error), 149);
    assert_string_equal (error + 144, "\303\244...");
    /*  One with spaces is cut after a word. */
    end_with_error ("a=$(printf 'seventeen %.0s' $(seq 50)); "
                    "echo \"{\\\"message\\\": \\\"$a\\\"}\" >$TORCHELASTIC_ERROR_FILE; exit 1",
                    error);
    assert_string_equal (error + 129, " seventeen...");
    /*  Hostile files do no harm. */
    end_with_error ("mkfifo $TORCHELASTIC_ERROR_FILE; exit 1", error);
    assert_string_equal (error, "");
    end_with_error ("echo '{\"message\": [' >$TORCHELASTIC_ERROR_FILE; exit 1", error);
    assert_string_equal (error, "");
    end_with_error ("head -c 900000 /dev/zero >$TORCHELASTIC_ERROR_FILE; exit 1", error);
    assert_string_equal (error, "");
    expect_no_files ();
}

static void test_rank_0_needs_its_port (void **state)
{
    (void)state;
    job_task_t task;
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t size = sizeof (address);
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (bind (fd, (struct sockaddr *)&address, size), 0);
    assert_int_equal (listen (fd, 1), 0);
    assert_int_equal (getsockname (fd, (struct sockaddr *)&address, &size), 0);
    task_init (&task, "true");
    task.order.rank = 0;
    task.order.place.port = ntohs (address.sin_port);
    assert_false (task_start (&task));
    assert_non_null (strstr (task.error.text, "in use"));
    close (fd);
}

static void test_workdir_and_path_of_the_job_are_used (void **state)
{
    (void)state;
    char text[1000], path[200];
    job_task_t task;
    /*  A program in the directory of the worker's program is found first. */
    snprintf (path, sizeof (path), "%s/bin", fixture.dir);
    assert_int_equal (mkdir (path, 0700), 0);
    snprintf (path, sizeof (path), "%s/bin/tool", fixture.dir);
    FILE *file = fopen (path, "w");
    fputs ("#!/bin/sh\npwd\n", file);
    fclose (file);
    assert_int_equal (chmod (path, 0700), 0);
    snprintf (path, sizeof (path), "%s/bin", fixture.dir);
    fixture.args.launch.path = path;
    task_init (&task, "");
    task.command[0] = "tool";
    task.order.spec.command.count = 1;
    task.order.spec.workdir = "/usr";
    assert_true (task_start (&task));
    expect_output (text, sizeof (text));
    assert_string_equal (text, "/usr\n");
    expect_end (&task, 0);
    fixture.args.launch.path = NULL;
}

static void test_the_package_of_the_worker_is_importable (void **state)
{
    (void)state;
    char text[1000];
    job_task_t task;
    record_pair_t env[] = {{"PYTHONPATH", "/opt/own"}};
    fixture.args.launch.python = "/usr/lib/nexus/python";
    run ("echo $PYTHONPATH", text, sizeof (text), 0);
    assert_string_equal (text, "/usr/lib/nexus/python/nexus/_startup:/usr/lib/nexus/python\n");
    task_init (&task, "echo $PYTHONPATH");
    task.order.spec.env = (record_map_t){env, 1};
    assert_true (task_start (&task));
    expect_output (text, sizeof (text));
    assert_string_equal (text,
                         "/usr/lib/nexus/python/nexus/_startup:/opt/own:/usr/lib/nexus/python\n");
    expect_end (&task, 0);
    fixture.args.launch.python = NULL;
}

static void test_the_task_file_identifies_the_rank (void **state)
{
    (void)state;
    char text[4000] = "";
    job_task_t task;
    task_init (&task, "stat -c '#%a %h' $NEXUS_TASK_FILE; cat $NEXUS_TASK_FILE; sleep 1000");
    task.order.spec.checkpoint.keep = 5;
    assert_true (task_start (&task));
    assert_true (key_is_in (&task.started.key));
    message_t *message = recorder_take (&fixture.logs);
    int fd = (int)message_body (message, log_capture)->fd;
    size_t used = 0;
    while (!strstr (text, "checkpoints_keep") || text[used - 1] != '\n') {
        ssize_t got = read (fd, text + used, sizeof (text) - 1 - used);
        assert_true (got > 0);
        used += (size_t)got;
        text[used] = 0;
    }
    close (fd);
    message_release (&message);
    assert_memory_equal (text, "#600 1\n", 7);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    record_faults_t faults = {.count = 0};
    task_file_t file;
    if (record_from_yaml (&task_file_record, text, used, 0, &arena, &file, &faults))
        fail_msg ("%s", record_faults_text (&faults, "task file", &arena));
    assert_string_equal (file.job_id, "mnist-1");
    assert_int_equal (file.rank, 2);
    assert_int_equal (file.world, 4);
    assert_int_equal (file.attempt, 1);
    assert_string_equal (file.endpoint, "tcp://127.0.0.1:7");
    assert_memory_equal (&file.agent, &fixture.args.launch.key, 32);
    assert_memory_equal (&file.public_key, &task.started.key, 32);
    assert_false (record_key_is_zero (&file.secret_key));
    assert_int_equal (file.checkpoints_keep, 5);
    assert_non_null (strstr (file.checkpoints, "/tasks/mnist-1.2/checkpoints"));
    arena_reset (&arena);
    send_signal (&task, "KILL");
    expect_end (&task, 137);
    assert_false (key_is_in (&task.started.key));
    expect_no_files ();
}

static void test_files_of_a_task_stay_in_its_directory (void **state)
{
    (void)state;
    char text[100], path[200];
    run ("echo hello > result", text, sizeof (text), 0);
    snprintf (path, sizeof (path), "%s/tasks/mnist-1.2/result", fixture.dir);
    assert_int_equal (access (path, R_OK), 0);
    assert_int_equal (unlink (path), 0);
    *strrchr (path, '/') = 0;
    assert_int_equal (rmdir (path), 0); /* the directory is empty */
}

/*  The worker never waits for a file in the task's directory, and never follows a link there. */
static void test_a_task_starts_whatever_an_earlier_one_made_of_its_directory (void **state)
{
    (void)state;
    static const char *const scripts[] = {
        "mkfifo task.1.yaml task.2.yaml",
        "mkdir -p task.1.yaml/full task.2.yaml/full",
        "ln -s ../../target/file task.1.yaml",
        "mkfifo ${NEXUS_TASK_FILE}x; rm $NEXUS_TASK_FILE; mkdir $NEXUS_TASK_FILE",
        "chmod 0 .",
        "rm -r $PWD",
        "rm -r $PWD; mkfifo $PWD",
        "rm -r $PWD; ln -s ../target $PWD",
        "rm -r $PWD; ln -s nowhere $PWD",
    };
    char text[200], target[100];
    snprintf (target, sizeof (target), "%s/target", fixture.dir);
    assert_int_equal (mkdir (target, 0700), 0);
    for (size_t i = 0; i < sizeof (scripts) / sizeof (scripts[0]); i++) {
        run (scripts[i], text, sizeof (text), 0);
        assert_string_equal (text, "");
        run ("[ -s $NEXUS_TASK_FILE ] && [ ! -L $PWD ] && touch new && rm -r $PWD && echo fine",
             text, sizeof (text), 0);
        assert_string_equal (text, "fine\n");
        assert_int_equal (rmdir (target), 0); /* it is empty */
        assert_int_equal (mkdir (target, 0700), 0);
    }
}

/*  ---- how it ends ----------------------------------------------------------------------- */

static void test_signals_reach_the_task (void **state)
{
    (void)state;
    static const struct {
        const char *name;
        int64_t exit_code;
    } signals[] = {{"TERM", 143}, {"INT", 130},  {"HUP", 129},
                   {"USR1", 138}, {"USR2", 140}, {"KILL", 137}};
    for (size_t i = 0; i < sizeof (signals) / sizeof (signals[0]); i++) {
        job_task_t task;
        task_init (&task, "exec sleep 1000");
        assert_true (task_start (&task));
        send_signal (&task, "SEGV"); /* this signal is not allowed */
        send_signal (&task, "");
        send_signal (&task, NULL);
        send_signal (&(job_task_t){.started.id = getpid ()}, "KILL");
        send_signal (&(job_task_t){.started.id = 0}, "KILL");
        send_signal (&(job_task_t){.started.id = -1}, "KILL");
        send_signal (&task, signals[i].name);
        expect_end (&task, signals[i].exit_code);
        recorder_clear (&fixture.logs);
    }
}

/*  Reads the process ids that the task writes next. */
static void read_pids (int fd, pid_t *pids, int count)
{
    char text[200], *at = text;
    size_t used = 0;
    for (int lines = 0; lines < count; used++) {
        assert_true (used < sizeof (text) - 1 && read (fd, text + used, 1) == 1);
        lines += text[used] == '\n';
    }
    text[used] = 0;
    for (int i = 0; i < count; i++) {
        pids[i] = (pid_t)strtol (at, &at, 10);
        assert_true (pids[i] > 1);
    }
}

static void expect_left (const job_task_t *task)
{
    message_t *message = recorder_take (&fixture.executor);
    const main_process_ended_t *left = message_body (message, main_process_ended);
    assert_non_null (left);
    assert_int_equal (left->id, task->started.id);
    message_release (&message);
}

/*  Starts a child, a daemon, and a process without any connection to its task. */
#define FAMILY                                        \
    "sleep 1000 & echo $!; "                          \
    "setsid sh -c 'sleep 1000 & echo $!' & wait $!; " \
    "env -i setsid sh -c '/usr/bin/setsid /bin/sleep 1000 & echo $!' & wait $!; "

static int start_family (job_task_t *task, const char *script, pid_t pids[3])
{
    task_init (task, script);
    assert_true (task_start (task));
    message_t *message = recorder_take (&fixture.logs);
    int fd = (int)message_body (message, log_capture)->fd;
    message_release (&message);
    read_pids (fd, pids, 3);
    return fd;
}

/*  The task has ended when the last of these processes has ended. */
static void test_a_signal_reaches_all_processes_of_a_task (void **state)
{
    (void)state;
    static const char *const signals[] = {"TERM", "KILL"};
    for (int i = 0; i < 2; i++) {
        job_task_t task;
        pid_t pids[3];
        int fd = start_family (&task, FAMILY "exec sleep 1000", pids);
        for (int p = 0; p < 3; p++)
            assert_true (is_alive (pids[p]));
        send_signal (&task, signals[i]);
        expect_end (&task, i ? 137 : 143);
        for (int p = 0; p < 3; p++)
            assert_false (is_alive (pids[p]));
        close (fd);
    }
}

static void test_the_executor_learns_that_a_program_left_processes (void **state)
{
    (void)state;
    job_task_t task;
    pid_t pids[3];
    int fd = start_family (&task, FAMILY "exit 3", pids);
    expect_left (&task);
    for (int p = 0; p < 3; p++)
        assert_true (is_alive (pids[p]));
    assert_true (key_is_in (&task.started.key));
    send_signal (&task, "TERM");
    expect_end (&task, 3);
    for (int p = 0; p < 3; p++)
        assert_false (is_alive (pids[p]));
    close (fd);
}

static void test_sigkill_ends_processes_that_ignore_signals_or_keep_forking (void **state)
{
    (void)state;
    char text[100];
    job_task_t task;
    task_init (&task, "trap '' TERM; (while :; do setsid sleep 1 & done) & echo ready; wait");
    assert_true (task_start (&task));
    message_t *message = recorder_take (&fixture.logs);
    int fd = (int)message_body (message, log_capture)->fd;
    message_release (&message);
    assert_true (read (fd, text, sizeof (text)) > 0);
    send_signal (&task, "TERM");
    usleep (100000);
    assert_true (is_alive ((pid_t)task.started.pid));
    send_signal (&task, "KILL");
    do {
        message = recorder_take (&fixture.executor);
        const process_ended_t *ended = message_body (message, process_ended);
        if (ended)
            assert_int_equal (ended->exit_code, 137);
        else
            message_release (&message);
    } while (!message);
    message_release (&message);
    while (read (fd, text, sizeof (text)) > 0)
        ; /* ends because no process has it open any more */
    close (fd);
}

static pid_t parent_of (pid_t pid)
{
    char path[40];
    int parent = 0;
    snprintf (path, sizeof (path), "/proc/%d/stat", (int)pid);
    FILE *file = fopen (path, "r");
    assert_non_null (file);
    assert_int_equal (fscanf (file, "%*d (%*[^)]) %*c %d", &parent), 1);
    fclose (file);
    return parent;
}

static void test_a_task_that_kills_its_shim_is_killed (void **state)
{
    (void)state;
    job_task_t task;
    pid_t pids[3];
    int fd = start_family (&task, FAMILY "exec sleep 1000", pids);
    assert_int_equal (parent_of ((pid_t)task.started.pid), task.started.id);
    assert_int_equal (kill ((pid_t)task.started.id, SIGKILL), 0);
    expect_end (&task, 137);
    expect_gone ((pid_t)task.started.pid);
    expect_gone (pids[0]);
    expect_gone (pids[1]);
    kill (pids[2], SIGKILL); /* its environment is empty, so nothing identifies it */
    close (fd);
}

/*  This works if the worker's process has no other purpose. Other tasks and other children are
    not affected. */
static void test_a_worker_finds_processes_that_hide_from_it (void **state)
{
    (void)state;
    job_task_t task, other;
    pid_t pids[3], child = fork ();
    if (child == 0)
        for (;;)
            pause ();
    task_init (&other, "exec sleep 1000");
    other.order.rank = 3;
    assert_true (task_start (&other));
    message_t *capture = recorder_take (&fixture.logs);
    close ((int)message_body (capture, log_capture)->fd);
    message_release (&capture);
    int fd = start_family (&task, FAMILY "kill -KILL $PPID; sleep 1000", pids);
    expect_end (&task, 137);
    for (int i = 0; i < 3; i++)
        assert_int_equal (kill (pids[i], 0), -1); /* killed and reaped */
    assert_true (is_alive ((pid_t)other.started.pid));
    assert_true (is_alive (child));
    send_signal (&other, "KILL");
    expect_end (&other, 137);
    assert_int_equal (kill (child, SIGKILL), 0);
    assert_int_equal (waitpid (child, NULL, 0), child);
    close (fd);
}

static void test_a_task_that_stops_its_shim_gets_signals_and_can_be_killed (void **state)
{
    (void)state;
    static const struct {
        const char *script, *signal;
        int64_t exit_code;
    } cases[] = {
        {"kill -STOP $PPID; echo; exec sleep 1000", "TERM", 143},
        {"kill -STOP $PPID; echo; exec sleep 1000", "KILL", 137},
        {"trap '' TERM; (while :; do kill -STOP $PPID; done) & echo; wait", "KILL", 137},
    };
    char text[10];
    for (size_t i = 0; i < 5 * sizeof (cases) / sizeof (cases[0]); i++) {
        job_task_t task;
        task_init (&task, cases[i / 5].script);
        if (!task_start (&task))
            fail_msg ("%s", task.error.text);
        message_t *message = recorder_take (&fixture.logs);
        int fd = (int)message_body (message, log_capture)->fd;
        message_release (&message);
        assert_int_equal (read (fd, text, sizeof (text)), 1);
        send_signal (&task, cases[i / 5].signal);
        expect_end (&task, cases[i / 5].exit_code);
        assert_int_equal (read (fd, text, sizeof (text)), 0); /* no process has it open any more */
        close (fd);
    }
}

static void test_a_shim_does_not_keep_the_memory_of_the_worker (void **state)
{
    (void)state;
#if !defined __SANITIZE_ADDRESS__ && !defined __SANITIZE_THREAD__
    enum { SIZE = 64 << 20, KEPT_MAX_KIB = 16 << 10 };
    char path[40], line[200];
    long kept = -1;
    char *large = malloc (SIZE);
    assert_non_null (large);
    memset (large, 1, SIZE);
    job_task_t task;
    task_init (&task, "exec sleep 1000");
    assert_true (task_start (&task));
    memset (large, 2, SIZE);
    for (int i = 0; i < WAIT_MS / 10 && (kept < 0 || kept > KEPT_MAX_KIB); i++) {
        usleep (10000);
        snprintf (path, sizeof (path), "/proc/%d/status", (int)task.started.id);
        FILE *file = fopen (path, "r");
        assert_non_null (file);
        while (fgets (line, sizeof (line), file))
            if (!strncmp (line, "RssAnon:", 8))
                kept = strtol (line + 8, NULL, 10);
        fclose (file);
    }
    assert_in_range (kept, 0, KEPT_MAX_KIB);
    send_signal (&task, "KILL");
    expect_end (&task, 137);
    free (large);
#endif
}

static void test_many_tasks_run_at_once (void **state)
{
    (void)state;
    enum { TASKS = 40 };
    job_task_t tasks[TASKS];
    for (int i = 0; i < TASKS; i++) {
        task_init (&tasks[i], "exit $NEXUS_RANK");
        tasks[i].order.rank = (uint64_t)i;
        assert_true (task_start (&tasks[i]));
    }
    for (int i = 0; i < TASKS; i++) {
        message_t *message = recorder_take (&fixture.executor);
        const process_ended_t *ended = message_body (message, process_ended);
        int found = 0;
        while (found < TASKS && tasks[found].started.id != ended->id)
            found++;
        assert_int_equal (ended->exit_code, found);
        message_release (&message);
    }
    for (int i = 0; i < TASKS; i++)
        assert_false (key_is_in (&tasks[i].started.key));
    expect_no_files ();
}

/*  ---- what can't run -------------------------------------------------------------------- */

static void expect_refusal (job_task_t *task, nexus_code_t code, const char *word)
{
    assert_false (task_start (task));
    if (task->error.code != code || !strstr (task->error.text, word))
        fail_msg ("%s (%s)", task->error.text, nexus_code_name (task->error.code));
}

static void test_a_task_that_cannot_start_says_why (void **state)
{
    (void)state;
    job_task_t task;
    task_init (&task, "");
    task.command[0] = "no-such-command";
    expect_refusal (&task, NEXUS_NOT_FOUND, "\"no-such-command\" is not on this worker's PATH");
    char searched[100]; /* the error cuts a long PATH */
    snprintf (searched, sizeof (searched), "%.99s", getenv ("PATH"));
    expect_refusal (&task, NEXUS_NOT_FOUND, searched);
    task.command[0] = "/no/such/command";
    expect_refusal (&task, NEXUS_IO, "No such file");
    task.command[0] = "/etc/passwd";
    expect_refusal (&task, NEXUS_IO, "Permission denied");
    task.command[0] = "/tmp";
    expect_refusal (&task, NEXUS_IO, "Permission denied");
    task.command[0] = "";
    expect_refusal (&task, NEXUS_INVALID, "no command");
    task.order.spec.command.count = 0;
    expect_refusal (&task, NEXUS_INVALID, "no command");
    task_init (&task, "true");
    task.order.spec.workdir = "/no/such/directory";
    expect_refusal (&task, NEXUS_IO, "/no/such/directory");
    expect_refusal (&task, NEXUS_IO, "the job's workdir does not exist on this worker");
    record_pair_t env = {"PATH", ":::"};
    task_init (&task, "true");
    task.order.spec.env = (record_map_t){&env, 1};
    expect_refusal (&task, NEXUS_NOT_FOUND, "\"sh\" is not on the PATH that the job's env sets");
    expect_refusal (&task, NEXUS_NOT_FOUND, "searched: :::");
    expect_no_files ();

    /*  The directory was replaced by a file. */
    char path[100];
    snprintf (path, sizeof (path), "%s/tasks", fixture.dir);
    assert_int_equal (rmdir (path), 0);
    fclose (fopen (path, "w"));
    task_init (&task, "true");
    expect_refusal (&task, NEXUS_IO, path);
    assert_int_equal (unlink (path), 0);
    assert_int_equal (mkdir (path, 0700), 0);

    /*  After these errors tasks can still start. */
    char text[100];
    run ("echo fine", text, sizeof (text), 0);
    assert_string_equal (text, "fine\n");
}

static void test_a_task_without_a_directory_does_not_start (void **state)
{
    (void)state;
    process_args_t args = fixture.args;
    args.launch.dir = "/no/such/directory";
    nexus_error_t error;
    zactor_t *actor = host_new (
        fixture.runtime,
        &(child_t){.behaviour = &process_behaviour, .name = "second", .args = &args}, &error);
    assert_null (actor);
    assert_non_null (strstr (error.text, "/no/such/directory"));
}

/*  The executor already ignores the reply, so nothing would control the process. */
static void test_a_late_order_is_rejected (void **state)
{
    (void)state;
    job_task_t task;
    task_init (&task, "sleep 1000");
    address_t to = address_local ("process", 0), from = address_local ("executor", 0);
    process_start_t start = {.order = task.order};
    message_t *message = message_new (&process_start_record, &start, NULL, &to, &from);
    message->flags = MESSAGE_REQUEST;
    message->correlation = 77;
    message->deadline_ns = 1;
    runtime_send (fixture.runtime, &message);
    char text[100];
    run ("echo fine", text, sizeof (text), 0); /* its output is the only one */
    assert_string_equal (text, "fine\n");
    assert_int_equal (fixture.logs.count, 0);
}

/*  ---- the worker ends ------------------------------------------------------------------- */

static void test_tasks_end_with_the_worker (void **state)
{
    (void)state;
    job_task_t task;
    task_init (&task, "trap '' TERM; sleep 1000 & wait");
    assert_true (task_start (&task));
    zactor_destroy (&fixture.process_host);
    expect_gone ((pid_t)task.started.pid);
    assert_false (key_is_in (&task.started.key));
    expect_no_files ();
}

static void test_tasks_with_a_stopped_shim_end_with_the_worker (void **state)
{
    (void)state;
    job_task_t task;
    pid_t pids[3];
    int fd = start_family (&task, "kill -STOP $PPID; " FAMILY "exec sleep 1000", pids);
    zactor_destroy (&fixture.process_host);
    expect_gone ((pid_t)task.started.pid);
    for (int i = 0; i < 3; i++)
        expect_gone (pids[i]);
    close (fd);
}

static void test_tasks_end_if_the_worker_is_killed (void **state)
{
    (void)state;
    int pipes[2];
    assert_int_equal (pipe (pipes), 0);
    pid_t worker = fork ();
    if (worker == 0) {
        job_task_t task;
        setup (NULL);
        pid_t pids[4];
        start_family (&task, "kill -STOP $PPID; " FAMILY "exec sleep 1000", pids);
        pids[3] = (pid_t)task.started.pid;
        if (write (pipes[1], pids, sizeof (pids)) < 0)
            _exit (1);
        temp_dir_remove (fixture.dir);
        for (;;)
            pause ();
    }
    pid_t pids[4];
    assert_int_equal (read (pipes[0], pids, sizeof (pids)), sizeof (pids));
    for (int i = 0; i < 4; i++)
        assert_true (is_alive (pids[i]));
    kill (worker, SIGKILL);
    waitpid (worker, NULL, 0);
    for (int i = 0; i < 4; i++)
        expect_gone (pids[i]);
    close (pipes[0]);
    close (pipes[1]);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_tasks_end_if_the_worker_is_killed), /* first: it forks */
        cmocka_unit_test_setup_teardown (test_output_and_exit_code_are_reported, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_gets_a_clean_environment, setup, teardown),
        cmocka_unit_test_setup_teardown (test_tasks_end_before_the_worker_if_memory_runs_out, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_torchrun_tasks_get_its_variables, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_exception_of_a_program_is_reported, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_rank_0_needs_its_port, setup, teardown),
        cmocka_unit_test_setup_teardown (test_workdir_and_path_of_the_job_are_used, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_package_of_the_worker_is_importable, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_task_file_identifies_the_rank, setup, teardown),
        cmocka_unit_test_setup_teardown (test_files_of_a_task_stay_in_its_directory, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_a_task_starts_whatever_an_earlier_one_made_of_its_directory, setup, teardown),
        cmocka_unit_test_setup_teardown (test_signals_reach_the_task, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_signal_reaches_all_processes_of_a_task, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_executor_learns_that_a_program_left_processes,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_sigkill_ends_processes_that_ignore_signals_or_keep_forking, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_kills_its_shim_is_killed, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_finds_processes_that_hide_from_it,
                                         setup_alone, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_task_that_stops_its_shim_gets_signals_and_can_be_killed, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_shim_does_not_keep_the_memory_of_the_worker, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_many_tasks_run_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_cannot_start_says_why, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_without_a_directory_does_not_start, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_late_order_is_rejected, setup, teardown),
        cmocka_unit_test_setup_teardown (test_tasks_end_with_the_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_tasks_with_a_stopped_shim_end_with_the_worker, setup,
                                         teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
