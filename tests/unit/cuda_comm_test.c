/*  cuda_comm_test - processes add arrays with NCCL, and none waits without an end for another one

    usage: cuda_comm_test [real]

    Runs the module's source with the test doubles of CUDA and NCCL. With "real", it runs the module
    that nvcc has built, with NVIDIA's NCCL, and tests what works without a GPU. That is in
    $NCCL_ROOT/lib, or where the system finds libraries. If one of them is missing, the test is
    skipped: the exit status is 77. */
#include "actors/aggregator/cuda/module.h"

#include <dlfcn.h>
#include <limits.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <cmocka.h>

enum { PROCESSES = 3, COUNT = 5000, SKIPPED = 77 };

static const cuda_module_t *module;
static nexus_error_t error;

/*  Shared by the processes. */
static struct {
    sem_t has_id, has_checked;
    uint8_t id[CUDA_COMM_ID_SIZE];
} * shared;

static void load (const char *path)
{
    const cuda_module_t *(*get_module) (void) = NULL;
    void *library = dlopen (path, RTLD_NOW);
    if (library)
        *(void **)&get_module = dlsym (library, "nexus_cuda_module");
    module = get_module ? get_module () : NULL;
    if (!module)
        printf ("%s\n", dlerror ());
}

static void must (bool works)
{
    if (!works) {
        fprintf (stderr, "process %d: %s\n", getpid (), error.text);
        _exit (1);
    }
}

static void post (void *semaphore)
{
    sem_post (semaphore);
}

/*  Returns false if that takes longer. */
static bool wait_ms (sem_t *semaphore, int ms)
{
    struct timespec until;
    clock_gettime (CLOCK_REALTIME, &until);
    until.tv_sec += ms / 1000;
    until.tv_nsec += ms % 1000 * 1000000;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    return sem_timedwait (semaphore, &until) == 0;
}

/*  ---- a process ------------------------------------------------------------------------------ */

typedef struct {
    int number;
    cuda_comm_t *comm;
    cuda_stream_t *stream;
    float *data; /* on the GPU */
    sem_t done;
    int timeout_ms; /* of sums */
} process_t;

static process_t *join (int number)
{
    static process_t self;
    load ("tests/doubles/libnexus-cuda.so");
    /*  Sanitizers replace dlopen; theirs does not look beside the module that needs NCCL. */
    must (module && dlopen ("tests/doubles/libnccl.so.2", RTLD_NOW));
    self.number = number;
    sem_init (&self.done, 0, 0);
    if (number == 0) {
        must (module->comm_make_id (shared->id, &error) == 0);
        for (int i = 1; i < PROCESSES; i++)
            sem_post (&shared->has_id);
    } else
        must (wait_ms (&shared->has_id, 10000));
    self.stream = module->stream_new (0, &error);
    self.data = module->alloc (0, PROCESSES * COUNT * sizeof (float));
    must (self.stream && self.data);
    self.comm = module->comm_new (0, shared->id, number, PROCESSES, &error);
    must (self.comm);
    return &self;
}

static void wait_until_connected (process_t *self)
{
    int state = 0;
    for (int ms = 0; !state && ms < 10000; ms++) {
        state = module->comm_check (self->comm, &error);
        usleep (1000);
    }
    must (state == 1);
}

static void start_sum (process_t *self)
{
    cuda_sum_t sum = {.type = TYPE_FLOAT32,
                      .data = self->data,
                      .count = COUNT,
                      .timeout_ms = self->timeout_ms,
                      .done = post,
                      .context = &self->done};
    module->comm_sum (self->comm, self->stream, &sum);
}

static float value (int process, int round, size_t i)
{
    return (float)(i % 1000) * 0.1f + (float)(process * 10 + round);
}

/*  Does some sums, and compares the own part. */
static void add (process_t *self)
{
    static float x[PROCESSES * COUNT];
    for (int round = 0; round < 3; round++) {
        for (size_t i = 0; i < PROCESSES * COUNT; i++)
            x[i] = value (self->number, round, i);
        must (module->copy (self->stream, self->data, x, sizeof (x), &error) == 0);
        start_sum (self);
        must (wait_ms (&self->done, 10000));
        must (module->copy (self->stream, x, self->data, sizeof (x), &error) == 0);
        must (module->then (self->stream, post, &self->done, &error) == 0);
        must (wait_ms (&self->done, 10000));
        for (size_t i = (size_t)self->number * COUNT; i < ((size_t)self->number + 1) * COUNT; i++) {
            float sum = 0;
            for (int process = 0; process < PROCESSES; process++)
                sum += value (process, round, i);
            must (x[i] == sum);
        }
    }
}

static void leave (process_t *self)
{
    module->comm_abort (&self->comm, 5000);
    module->stream_destroy (&self->stream);
    _exit (0);
}

/*  ---- tests ---------------------------------------------------------------------------------- */

/*  Runs this function in each process. All must succeed. */
static void run (void (*function) (int number))
{
    pid_t children[PROCESSES];
    assert_int_equal (sem_init (&shared->has_id, 1, 0), 0);
    assert_int_equal (sem_init (&shared->has_checked, 1, 0), 0);
    fflush (NULL);
    for (int i = 0; i < PROCESSES; i++)
        if ((children[i] = fork ()) == 0) {
            alarm (60);
            function (i);
            _exit (0);
        }
    for (int i = 0; i < PROCESSES; i++) {
        int status = 1;
        assert_int_equal (waitpid (children[i], &status, 0), children[i]);
        assert_int_equal (status, 0);
    }
}

static void add_and_leave (int number)
{
    process_t *self = join (number);
    wait_until_connected (self);
    add (self);
    leave (self);
}

static void test_sums (void **state)
{
    (void)state;
    run (add_and_leave);
}

/*  The last process ends between two sums. */
static void lose_one (int number)
{
    process_t *self = join (number);
    wait_until_connected (self);
    add (self);
    if (number == PROCESSES - 1)
        _exit (0);
    start_sum (self); /* waits for the other process */
    start_sum (self);
    must (number || !wait_ms (&self->done, 300)); /* its abort also ends the sums of the next one */
    module->comm_abort (&self->comm, 0);
    must (!self->comm);
    must (wait_ms (&self->done, 5000)); /* its memory can be used again */
    must (wait_ms (&self->done, 5000));
    leave (self);
}

static void test_missing_process (void **state)
{
    (void)state;
    run (lose_one);
}

/*  The last process begins no sum, and the thread that has started the sum does nothing about it. The second
    process is not told that the first one has aborted. */
static void wait_too_long (int number)
{
    process_t *self = join (number);
    wait_until_connected (self);
    if (number == PROCESSES - 1)
        _exit (0);
    self->timeout_ms = number == 0 ? 200 : 0;
    start_sum (self);
    must (wait_ms (&self->done, 30000));
    must (module->comm_check (self->comm, &error) == (number == 0 ? -1 : 1));
    must (number || strcmp (error.text, "NCCL has not added anything for 0.2 s") == 0);
    leave (self);
}

static void test_timeout (void **state)
{
    (void)state;
    run (wait_too_long);
}

/*  The last process never connects. */
static void wait_for_one (int number)
{
    if (number == PROCESSES - 1)
        _exit (0);
    process_t *self = join (number);
    usleep (200000);
    must (module->comm_check (self->comm, &error) == 0);
    start_sum (self);
    must (!wait_ms (&self->done, 100));
    if (number == 0) /* its abort makes the id invalid */
        must (wait_ms (&shared->has_checked, 30000));
    else
        sem_post (&shared->has_checked);
    module->comm_abort (&self->comm, 5000);
    must (wait_ms (&self->done, 0));
    leave (self);
}

static void test_never_connected (void **state)
{
    (void)state;
    run (wait_for_one);
}

/*  ---- NVIDIA's library ------------------------------------------------------------------------- */

/*  Without a GPU, NCCL makes ids, and no communicator. */
static void test_library (void **state)
{
    (void)state;
    uint8_t id[CUDA_COMM_ID_SIZE], other[CUDA_COMM_ID_SIZE];
    assert_int_equal (module->comm_make_id (id, &error), 0);
    assert_int_equal (module->comm_make_id (other, &error), 0);
    assert_memory_not_equal (id, other, sizeof (id));
    if (module->count_gpus (&error) > 0)
        return;
    cuda_comm_t *comm = module->comm_new (0, id, 0, 2, &error);
    assert_non_null (comm);
    int result = 0;
    for (int ms = 0; !result && ms < 10000; ms++) {
        result = module->comm_check (comm, &error);
        usleep (1000);
    }
    printf ("without a GPU: %s\n", error.text);
    assert_int_equal (result, -1);
    module->comm_abort (&comm, 5000);
}

static int run_real (void)
{
    uint8_t id[CUDA_COMM_ID_SIZE];
    char path[PATH_MAX];
    const char *root = getenv ("NCCL_ROOT");
    if (root && access ("libnexus-cuda.so", F_OK) == 0) { /* not under sanitizers */
        snprintf (path, sizeof (path), "%s/lib/libnccl.so.2", root);
        if (!dlopen (path, RTLD_NOW)) { /* the module then finds it by its name */
            printf ("NCCL_ROOT: %s\n", dlerror ());
            return 1;
        }
    }
    load ("./libnexus-cuda.so");
    if (!module || module->comm_make_id (id, &error) < 0) {
        printf ("skipped: %s\n", module ? error.text : "there is no module for GPUs");
        return SKIPPED;
    }
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_library)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (int argc, char **argv)
{
    if (argc > 1 && strcmp (argv[1], "real") == 0)
        return run_real ();
    shared =
        mmap (NULL, sizeof (*shared), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_sums),
        cmocka_unit_test (test_missing_process),
        cmocka_unit_test (test_timeout),
        cmocka_unit_test (test_never_connected),
    };
    return shared == MAP_FAILED ? 1 : cmocka_run_group_tests (tests, NULL, NULL);
}
