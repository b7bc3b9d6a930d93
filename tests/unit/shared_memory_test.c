/*  shared_memory_test - a worker and tasks, which are processes of their own and may be hostile */
#include "actors/executor/sandbox/landlock.h"
#include "runtime/host.h"
#include "transport/memory_constants.h"
#include "transport/memory_knock.h"
#include "transport/shared_memory_private.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <assert.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

#define EXPECT(condition)                                                        \
    do {                                                                         \
        if (!(condition)) {                                                      \
            fprintf (stderr, "%s:%d: %s (%s)\n", __FILE__, __LINE__, #condition, \
                     strerror (errno));                                          \
            _exit (1);                                                           \
        }                                                                        \
    } while (0)

typedef struct {
    log_t *log;
    runtime_t *runtime;
    shared_memory_t *memory;
    zactor_t *host;
} worker_t;

static worker_t worker;

static int start_worker (void **state)
{
    (void)state;
    nexus_error_t error;
    worker.log = log_new (STDERR_FILENO, false, LOG_LEVEL_WARNING, "w");
    worker.runtime = runtime_new (&(runtime_config_t){.name = "w", .log = worker.log}, &error);
    worker.memory = shared_memory_new ();
    worker.host = host_new (
        worker.runtime,
        &(child_t){.behaviour = &shared_memory_behaviour, .name = "memory", .args = worker.memory},
        &error);
    return worker.host ? 0 : -1;
}

static int stop_worker (void **state)
{
    (void)state;
    zactor_destroy (&worker.host);
    shared_memory_destroy (&worker.memory);
    runtime_destroy (&worker.runtime);
    log_destroy (&worker.log);
    return 0;
}

/*  ---- tasks ------------------------------------------------------------------------------- */

/*  A process of a task. It talks to the test over a pair of sockets, as it would over the link. */
typedef struct {
    record_key_t key;
    pid_t pid;
    int fd;
} task_t;

typedef void (task_fn) (int fd, const memory_offer_t *offer);

static task_t start_task (uint8_t key, const char *job_id, task_fn *run)
{
    task_t task;
    int fds[2];
    memory_offer_t offer;
    nexus_error_t error = {.text = ""};
    memset (task.key.bytes, key, sizeof (task.key.bytes));
    if (shared_memory_offer (worker.memory, &task.key, job_id, &offer, &error))
        fail_msg ("%s", error.text);
    assert_int_equal (socketpair (AF_UNIX, SOCK_SEQPACKET, 0, fds), 0);
    task.pid = fork ();
    if (!task.pid) {
        close (fds[0]);
        run (fds[1], &offer);
        _exit (0);
    }
    close (fds[1]);
    task.fd = fds[0];
    return task;
}

static uint64_t hear (int fd)
{
    uint64_t number = 0;
    EXPECT (read (fd, &number, sizeof (number)) == sizeof (number));
    return number;
}

static void tell (int fd, uint64_t number)
{
    EXPECT (write (fd, &number, sizeof (number)) == sizeof (number));
}

static void end_task (task_t *task)
{
    int status = -1;
    close (task->fd);
    assert_int_equal (waitpid (task->pid, &status, 0), task->pid);
    assert_int_equal (status, 0);
    shared_memory_forget (worker.memory, &task->key);
}

static memory_client_t *open_client (const memory_offer_t *offer)
{
    nexus_error_t error = {.text = ""};
    memory_client_t *client = memory_client_new (offer, &error);
    if (!client)
        fprintf (stderr, "%s\n", error.text);
    EXPECT (client);
    return client;
}

/*  ---- both directions --------------------------------------------------------------------- */

enum { COUNT = 100000 };

static void add_one (int fd, const memory_offer_t *offer)
{
    memory_client_t *client = open_client (offer);
    uint32_t *numbers = memory_client_alloc (client, COUNT * sizeof (*numbers));
    EXPECT (numbers && (uintptr_t)numbers % 64 == 0);
    for (uint32_t i = 0; i < COUNT; i++)
        numbers[i] = i;
    tell (fd, memory_client_place (client, numbers, COUNT * sizeof (*numbers)));
    const uint32_t *results = memory_client_result (client, hear (fd), COUNT * sizeof (*numbers));
    EXPECT (results);
    for (uint32_t i = 0; i < COUNT; i++)
        EXPECT (results[i] == 2 * i);
    memory_client_free (client, numbers);
    memory_client_destroy (&client);
}

static void test_a_task_and_its_worker_see_each_others_data (void **state)
{
    (void)state;
    task_t tasks[3] = {start_task (1, "job", add_one), start_task (2, "job", add_one),
                       start_task (3, "other", add_one)};
    payload_t *inputs[3];
    for (int i = 0; i < 3; i++) {
        uint64_t place = hear (tasks[i].fd);
        inputs[i] = shared_memory_read (worker.memory, &tasks[i].key, place, COUNT * 4);
        assert_non_null (inputs[i]);
    }
    uint8_t *data = NULL;
    payload_t *sum = shared_memory_alloc (worker.memory, "job", COUNT * 4, &data);
    payload_t *other = shared_memory_alloc (worker.memory, "other", COUNT * 4, &data);
    assert_null (shared_memory_alloc (worker.memory, "third", COUNT * 4, &data));
    for (uint32_t i = 0; i < COUNT; i++) {
        ((uint32_t *)(uintptr_t)sum->data)[i] =
            ((const uint32_t *)inputs[0]->data)[i] + ((const uint32_t *)inputs[1]->data)[i];
        ((uint32_t *)(uintptr_t)other->data)[i] = 2 * ((const uint32_t *)inputs[2]->data)[i];
    }
    uint64_t place = shared_memory_place (worker.memory, &tasks[0].key, sum);
    assert_true (place);
    assert_int_equal (shared_memory_place (worker.memory, &tasks[1].key, sum), place);
    assert_int_equal (shared_memory_place (worker.memory, &tasks[2].key, sum), 0);
    assert_int_equal (shared_memory_place (worker.memory, &tasks[0].key, other), 0);
    assert_int_equal (shared_memory_place (worker.memory, &tasks[0].key, inputs[0]), 0);
    tell (tasks[0].fd, place);
    tell (tasks[1].fd, place);
    tell (tasks[2].fd, shared_memory_place (worker.memory, &tasks[2].key, other));
    for (int i = 0; i < 3; i++)
        end_task (&tasks[i]);
    /*  Payloads outlive their task. */
    assert_int_equal (((const uint32_t *)inputs[0]->data)[COUNT - 1], COUNT - 1);
    assert_null (shared_memory_read (worker.memory, &tasks[0].key, 64, 8));
    for (int i = 0; i < 3; i++)
        payload_release (&inputs[i]);
    payload_release (&sum);
    payload_release (&other);
}

/*  ---- hostile tasks ------------------------------------------------------------------------ */

/*  Does by hand what memory_client_new does, so that a task can do it wrong. */
typedef struct {
    memory_knock_t knock;
    int port_fd, fd;
} hand_t;

static void open_hand (hand_t *self, const memory_offer_t *offer)
{
    struct sockaddr_in worker_address = {.sin_family = AF_INET,
                                         .sin_port = htons ((uint16_t)offer->port),
                                         .sin_addr = {htonl (INADDR_LOOPBACK)}};
    struct sockaddr_un address;
    *self =
        (hand_t){.port_fd = socket (AF_INET, SOCK_DGRAM, 0), .fd = socket (AF_UNIX, SOCK_DGRAM, 0)};
    memcpy (self->knock.ticket, offer->ticket.bytes, sizeof (self->knock.ticket));
    snprintf ((char *)self->knock.name, sizeof (self->knock.name), "%d-%d", getpid (), self->fd);
    socklen_t size = memory_knock_address (&self->knock, &address);
    EXPECT (!bind (self->fd, (struct sockaddr *)&address, size));
    EXPECT (!connect (self->port_fd, (struct sockaddr *)&worker_address, sizeof (worker_address)));
}

/*  Returns the number of descriptors in the answer, or -1 if there is none. */
static int knock_and_wait (hand_t *self, uint8_t mapped, int fds[2], int wait_ms)
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE (2 * sizeof (int))];
    } control;
    char data[64];
    struct iovec part = {data, sizeof (data)};
    struct msghdr message = {.msg_iov = &part,
                             .msg_iovlen = 1,
                             .msg_control = &control,
                             .msg_controllen = sizeof (control)};
    self->knock.mapped = mapped;
    EXPECT (send (self->port_fd, &self->knock, sizeof (self->knock), 0) > 0);
    if (poll (&(struct pollfd){.fd = self->fd, .events = POLLIN}, 1, wait_ms) != 1 ||
        recvmsg (self->fd, &message, 0) < 0)
        return -1;
    const struct cmsghdr *header = CMSG_FIRSTHDR (&message);
    if (!header)
        return 0;
    memcpy (fds, CMSG_DATA (header), 2 * sizeof (int));
    return (int)((header->cmsg_len - CMSG_LEN (0)) / sizeof (int));
}

static int knock (hand_t *self, uint8_t mapped, int fds[2])
{
    return knock_and_wait (self, mapped, fds, 30000);
}

static bool is_ignored (hand_t *self, uint8_t mapped)
{
    int fds[2];
    return knock_and_wait (self, mapped, fds, 300) == -1;
}

/*  Tries everything that could change the files after the worker reads them. */
static void attack_files (int fd, const memory_offer_t *offer)
{
    hand_t hand;
    int fds[2], none[2];
    char path[40];
    size_t size = 1 << 20;
    open_hand (&hand, offer);
    EXPECT (knock (&hand, 0, fds) == 2);
    uint8_t *data = mmap (NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fds[0], 0);
    EXPECT (data != MAP_FAILED);
    memset (data, 7, size);
    EXPECT (ftruncate (fds[0], 0) && errno == EPERM);
    EXPECT (knock (&hand, 1, none) == 0);
    int punch = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
    EXPECT (fallocate (fds[0], punch, 0, 4096) && errno == EPERM);
    EXPECT (madvise (data, size, MADV_REMOVE) && errno == EPERM);
    EXPECT (pwrite (fds[0], "x", 1, 0) < 0 && errno == EPERM);
    EXPECT (mmap (NULL, size, PROT_WRITE, MAP_SHARED, fds[0], 0) == MAP_FAILED && errno == EPERM);
    EXPECT (ftruncate (fds[0], 0) && errno == EPERM);

    EXPECT (mmap (NULL, size, PROT_WRITE, MAP_SHARED, fds[1], 0) == MAP_FAILED && errno == EACCES);
    void *results = mmap (NULL, size, PROT_READ, MAP_SHARED, fds[1], 0);
    EXPECT (results != MAP_FAILED && mprotect (results, size, PROT_WRITE) && errno == EACCES);
    EXPECT (fallocate (fds[1], punch, 0, 4096) && errno == EBADF);
    if (!getuid () && !setgid (65534) && !setuid (65534)) { /* as tasks of a worker with a user */
        snprintf (path, sizeof (path), "/proc/self/fd/%d", fds[1]);
        EXPECT (open (path, O_RDWR) < 0 && errno == EACCES);
        EXPECT (fchmod (fds[1], 0600) && errno == EPERM);
    }
    tell (fd, 4096);
    hear (fd);
}

static void test_a_task_cannot_change_the_files (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", attack_files);
    payload_t *payload = shared_memory_read (worker.memory, &task.key, hear (task.fd), 4096);
    assert_non_null (payload);
    assert_int_equal (payload->data[4095], 7);
    tell (task.fd, 0);
    payload_release (&payload);
    end_task (&task);
}

static void map_nothing (int fd, const memory_offer_t *offer)
{
    hand_t hand;
    int fds[2];
    open_hand (&hand, offer);
    EXPECT (is_ignored (&hand, 1)); /* too early */
    EXPECT (knock (&hand, 0, fds) == 2);
    EXPECT (is_ignored (&hand, 0)); /* valid once */
    tell (fd, 0);
    hear (fd);
    EXPECT (knock (&hand, 1, fds) == 0);
    EXPECT (is_ignored (&hand, 1));
    tell (fd, 0);
    hear (fd);
}

static void test_a_ticket_is_valid_once (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", map_nothing);
    uint8_t *data;
    payload_t *result = shared_memory_alloc (worker.memory, "job", 100, &data);
    hear (task.fd);
    assert_null (shared_memory_read (worker.memory, &task.key, 64, 64)); /* could lose its pages */
    assert_int_equal (shared_memory_place (worker.memory, &task.key, result), 0);
    tell (task.fd, 0);
    hear (task.fd);
    payload_t *payload = shared_memory_read (worker.memory, &task.key, 64, 64);
    assert_non_null (payload);
    assert_int_not_equal (shared_memory_place (worker.memory, &task.key, result), 0);
    tell (task.fd, 0);
    payload_release (&payload);
    payload_release (&result);
    end_task (&task);
}

/*  Seals the file itself, so that the worker can't. */
static void seal_first (int fd, const memory_offer_t *offer)
{
    hand_t hand;
    int fds[2];
    open_hand (&hand, offer);
    EXPECT (knock (&hand, 0, fds) == 2);
    EXPECT (!fcntl (fds[0], F_ADD_SEALS, F_SEAL_SEAL));
    EXPECT (is_ignored (&hand, 1));
    tell (fd, 0);
}

static void test_a_file_that_cannot_be_sealed_is_not_used (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", seal_first);
    hear (task.fd);
    assert_null (shared_memory_read (worker.memory, &task.key, 64, 64));
    end_task (&task);
}

static void send_garbage (int fd, const memory_offer_t *offer)
{
    static uint8_t data[60000];
    hand_t hand;
    open_hand (&hand, offer);
    memcpy (data, &hand.knock, sizeof (hand.knock) - 1); /* the right ticket, the wrong size */
    tell (fd, 0);
    for (int i = 0; i < 100000; i++) {
        size_t size = i % 3 ? (size_t)i % 100 : (size_t)i % sizeof (data);
        if (size == sizeof (hand.knock))
            data[0] ^= 1;
        (void)send (hand.port_fd, data, size, MSG_DONTWAIT);
    }
}

static void open_and_close (int fd, const memory_offer_t *offer)
{
    memory_client_t *client = open_client (offer);
    memory_client_destroy (&client);
    tell (fd, 0);
}

static void test_other_tasks_get_memory_while_one_sends_garbage (void **state)
{
    (void)state;
    task_t hostile = start_task (1, "job", send_garbage);
    hear (hostile.fd);
    for (uint8_t i = 2; i < 10; i++) {
        task_t task = start_task (i, "other", open_and_close);
        hear (task.fd);
        end_task (&task);
    }
    end_task (&hostile);
}

static void fill_a_mebibyte (int fd, const memory_offer_t *offer)
{
    memory_client_t *client = open_client (offer);
    uint8_t *data = memory_client_alloc (client, 1 << 20);
    uint64_t place = memory_client_place (client, data, 1 << 20);
    EXPECT (place && !memory_client_place (client, data + 1, 8));
    EXPECT (!memory_client_place (client, &fd, sizeof (fd)));
    EXPECT (!memory_client_result (client, 0, 8) && !memory_client_result (client, UINT64_MAX, 8));
    EXPECT (!memory_client_result (client, 4096, SIZE_MAX - 4000));
    EXPECT (!memory_client_alloc (client, SIZE_MAX) && !memory_client_alloc (client, SIZE_MAX / 2));
    tell (fd, place);
    uint8_t value = 0;
    while (recv (fd, &value, 1, MSG_DONTWAIT) < 0) /* changes the data while the worker reads it */
        memset (data, ++value, 1 << 20);
}

static void test_any_place_can_be_named (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", fill_a_mebibyte);
    uint64_t place = hear (task.fd), size = 64 << 10;
    while (shared_memory_offer (worker.memory, &task.key, "job", &(memory_offer_t){0}, NULL) == 0)
        size++;
    assert_true (size < (64 << 10) + 100); /* asking is limited, and does no harm */
    const struct {
        uint64_t place, size;
    } wrong[] = {{0, 8},
                 {place, 0},
                 {place + 1, 8},
                 {place, UINT64_MAX},
                 {place, UINT64_MAX - place + 1},
                 {UINT64_MAX - 7, 8},
                 {UINT64_MAX - 7, 16},
                 {(uint64_t)64 << 30, 8},
                 {((uint64_t)64 << 30) - 8, 16}};
    for (size_t i = 0; i < sizeof (wrong) / sizeof (wrong[0]); i++)
        assert_null (shared_memory_read (worker.memory, &task.key, wrong[i].place, wrong[i].size));
    uint64_t sum = 0;
    for (int i = 0; i < 1000 || !sum; i++) { /* until the task has written, too */
        payload_t *payload = shared_memory_read (worker.memory, &task.key, place, 1 << 20);
        for (size_t j = 0; j < payload->size; j += 1024)
            sum += payload->data[j];
        payload_release (&payload);
    }
    /*  Pages that the task never wrote contain zeros. */
    payload_t *payload = shared_memory_read (worker.memory, &task.key, (uint64_t)1 << 25, 8);
    assert_non_null (payload);
    assert_int_equal (payload->data[0], 0);
    payload_release (&payload);
    tell (task.fd, 0);
    end_task (&task);
}

/*  ---- sandboxes --------------------------------------------------------------------------- */

static void write_text (const char *path, const char *text)
{
    int fd = open (path, O_WRONLY);
    EXPECT (fd >= 0 && write (fd, text, strlen (text)) == (ssize_t)strlen (text));
    close (fd);
}

static void open_in_sandbox (int fd, const memory_offer_t *offer)
{
    view_t view = {0};
    view_put (&view, VIEW_WRITE, "/proc", "/proc");
    char map[40];
    snprintf (map, sizeof (map), "0 %d 1", (int)getuid ());
    if (!unshare (CLONE_NEWUSER | CLONE_NEWNS))
        write_text ("/proc/self/uid_map", map);
    else if (!getuid ())
        EXPECT (!setgid (65534) && !setuid (65534));
    landlock_restrict (landlock_make_scope (true));
    landlock_restrict (landlock_make_rules (&view));
    array_free (&view.entries);
    add_one (fd, offer);
}

static void test_a_task_in_a_sandbox_gets_memory (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", open_in_sandbox);
    payload_t *input = shared_memory_read (worker.memory, &task.key, hear (task.fd), COUNT * 4);
    uint8_t *data = NULL;
    payload_t *result = shared_memory_alloc (worker.memory, "job", COUNT * 4, &data);
    assert_non_null (input);
    for (uint32_t i = 0; i < COUNT; i++)
        ((uint32_t *)data)[i] = 2 * ((const uint32_t *)input->data)[i];
    tell (task.fd, shared_memory_place (worker.memory, &task.key, result));
    payload_release (&input);
    payload_release (&result);
    end_task (&task);
}

/*  ---- results ----------------------------------------------------------------------------- */

enum { SHARDS = 4, ROUNDS = 20000, OPEN_RESULTS = 8 };

/*  Allocates as a shard does, and finds out if somebody else gets the same memory. */
static void *allocate_results (void *context)
{
    uint64_t shard = (uintptr_t)context;
    payload_t *open[OPEN_RESULTS] = {NULL};
    for (uint64_t i = 0; i < ROUNDS; i++) {
        payload_t **slot = &open[i % OPEN_RESULTS];
        size_t size = i % 10 ? 65536 : 4096 + i % 5000;
        uint64_t *data = NULL;
        if (*slot)
            assert (((const uint64_t *)(*slot)->data)[(*slot)->size / 8 - 1] ==
                    (shard << 32 | (i - OPEN_RESULTS)));
        payload_release (slot);
        *slot = shared_memory_alloc (worker.memory, "job", size, (uint8_t **)&data);
        assert (*slot && (uintptr_t)data % 64 == 0);
        data[0] = data[size / 8 - 1] = shard << 32 | i;
    }
    for (int i = 0; i < OPEN_RESULTS; i++)
        payload_release (&open[i]);
    return NULL;
}

static void wait_for_the_end (int fd, const memory_offer_t *offer)
{
    memory_client_t *client = open_client (offer);
    tell (fd, 0);
    hear (fd);
    memory_client_destroy (&client);
}

static void test_shards_share_the_results_memory (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", wait_for_the_end);
    pthread_t threads[SHARDS];
    hear (task.fd);
    for (uintptr_t i = 0; i < SHARDS; i++)
        pthread_create (&threads[i], NULL, allocate_results, (void *)i);
    for (int i = 0; i < SHARDS; i++)
        pthread_join (threads[i], NULL);
    tell (task.fd, 0);
    end_task (&task);
}

static uint64_t mebibytes_of_results (void)
{
    struct stat status;
    assert_int_equal (fstat (worker.memory->results.items[0]->memory.fd, &status), 0);
    return (uint64_t)status.st_blocks / 2048;
}

static void test_unused_results_go_back_to_the_system (void **state)
{
    (void)state;
    task_t task = start_task (1, "job", wait_for_the_end);
    uint8_t *data;
    payload_t *large = NULL, *small = NULL;
    hear (task.fd);
    zactor_destroy (&worker.host); /* it would also clean up */
    small = shared_memory_alloc (worker.memory, "job", 1 << 20, &data);
    large = shared_memory_alloc (worker.memory, "job", 100 << 20, &data);
    memset (data, 1, 100 << 20);
    payload_release (&large);
    for (int i = 0; i < 25; i++)
        shared_memory_tidy (worker.memory);
    assert_in_range (mebibytes_of_results (), 101, 103);
    for (int i = 0; i < 60; i++)
        shared_memory_tidy (worker.memory);
    int seals = fcntl (worker.memory->results.items[0]->memory.fd, F_GET_SEALS);
    if (!(seals & F_SEAL_FUTURE_WRITE)) /* else this system allows it to nobody */
        assert_in_range (mebibytes_of_results (), 1, 2);
    large = shared_memory_alloc (worker.memory, "job", 100 << 20, &data);
    payload_release (&large);
    payload_release (&small);
    tell (task.fd, 0);
    end_task (&task);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, start_worker, stop_worker)
    const struct CMUnitTest tests[] = {
        TEST (test_a_task_and_its_worker_see_each_others_data),
        TEST (test_a_task_cannot_change_the_files),
        TEST (test_a_ticket_is_valid_once),
        TEST (test_a_file_that_cannot_be_sealed_is_not_used),
        TEST (test_other_tasks_get_memory_while_one_sends_garbage),
        TEST (test_any_place_can_be_named),
        TEST (test_a_task_in_a_sandbox_gets_memory),
        TEST (test_shards_share_the_results_memory),
        TEST (test_unused_results_go_back_to_the_system),
    };
    return cmocka_run_group_tests_name ("shared_memory", tests, NULL, NULL);
}
