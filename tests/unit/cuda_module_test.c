/*  cuda_module_test - loading the CUDA module; GPUs, their memory and streams

    Uses the test double of CUDA, which also has streams for the program. */
#include "actors/aggregator/cuda/cuda.h"
#include "tests/doubles/cuda/cuda_runtime.h"

#include <dlfcn.h>
#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <cmocka.h>

enum { SIZE = 100000 };

static void *library;
static const cuda_module_t *module;
static nexus_error_t error;
static unsigned char *pinned;

/*  Sets a pointer to a function of the library. */
static void find (const char *name, void *function)
{
    *(void **)function = dlsym (library, name);
    assert_non_null (*(void **)function);
}

/*  Says what the GPUs of the double are, for example "ok lost". */
static void set_gpus (const char *states)
{
    FILE *file = fopen (getenv ("NEXUS_TEST_GPUS"), "w");
    assert_non_null (file);
    fputs (states, file);
    assert_int_equal (fclose (file), 0);
}

static void post (void *done)
{
    sem_post (done);
}

static bool wait_for (sem_t *done, int ms)
{
    struct timespec until;
    clock_gettime (CLOCK_REALTIME, &until);
    until.tv_sec += ms / 1000;
    until.tv_nsec += ms % 1000 * 1000000L;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    return sem_timedwait (done, &until) == 0;
}

/*  ---- loading -------------------------------------------------------------------------------- */

/*  Runs a test in a process of its own, because a process loads the module once. */
static void in_process (void (*test) (void))
{
    const pid_t child = fork ();
    if (child == 0) {
        test ();
        _exit (0);
    }
    int status;
    assert_int_equal (waitpid (child, &status, 0), child);
    assert_int_equal (status, 0);
}

static void fail_to_load (const char *reason)
{
    nexus_error_t why = {0};
    const bool is_right =
        !cuda_load (&why) && why.code == NEXUS_UNAVAILABLE && strstr (why.text, reason);
    if (!is_right)
        fprintf (stderr, "cuda_load says: %d, \"%s\"\n", why.code, why.text);
    if (!is_right || cuda_load (NULL))
        _exit (1);
}

static void load_missing (void)
{
    if (!dlopen ("libnexus-cuda.so", RTLD_NOW)) /* may be installed */
        fail_to_load ("nvcc");
}

static void load_without_gpu (void)
{
    dlopen ("tests/doubles/libnexus-cuda.so", RTLD_NOW);
    set_gpus ("");
    fail_to_load ("no CUDA-capable device");
}

static void load_double (void)
{
    dlopen ("tests/doubles/libnexus-cuda.so", RTLD_NOW);
    set_gpus ("ok");
    if (!cuda_load (&error) || cuda_load (NULL) != cuda_load (NULL))
        _exit (1);
}

/*  The module that nvcc has built, if it has. */
static void load_real (void)
{
    if (access ("libnexus-cuda.so", R_OK) != 0 || access ("/dev/nvidiactl", F_OK) == 0)
        return;
    dlopen ("./libnexus-cuda.so", RTLD_NOW);
    fail_to_load ("no NVIDIA driver");
}

/*  Each of these calls can come from a thread that has never used a GPU. */
enum { FIND, ALLOCATE, MARK, COPY, PIN, UNPIN, DROP_MARK, FREE, DESTROY, CALLS };
static struct {
    void *data, *mark;
    cuda_stream_t *stream;
    int (*get_gpu) (int *gpu);
} second;

static void *call_on_second_gpu (void *call)
{
    static char host[8];
    int gpu = 0;
    /* clang-format off */
    switch (*(int *)call) {
    case FIND: assert_int_equal (module->find_gpu (second.data, NULL), 1); break;
    case ALLOCATE: assert_non_null (module->alloc (1, SIZE)); break;
    case MARK: second.mark = module->mark (1, NULL, NULL); break;
    case COPY: assert_int_equal (module->copy_now (1, NULL, host, second.data, sizeof (host), NULL), 0); break;
    case PIN: assert_int_equal (module->pin (host, sizeof (host)), 0); break;
    case UNPIN: module->unpin (host); break;
    case DROP_MARK: module->wait_for_mark (NULL, second.mark, NULL); break;
    case FREE: module->free (second.data); break;
    default: module->stream_destroy (&second.stream); return NULL;
    }
    /* clang-format on */
    second.get_gpu (&gpu);
    assert_int_equal (gpu, 0); /* the program's choice stays */
    return NULL;
}

static void use_second_gpu (void)
{
    unsigned (*contexts) (void);
    setenv ("CMOCKA_TEST_ABORT", "1", 1);
    library = dlopen ("tests/doubles/libnexus-cuda.so", RTLD_NOW);
    set_gpus ("ok ok");
    module = cuda_load (NULL);
    find ("double_contexts", &contexts);
    find ("cudaGetDevice", &second.get_gpu);
    second.stream = module->stream_new (1, NULL);
    second.data = module->alloc (1, SIZE);
    for (int call = 0; call < CALLS; call++) {
        pthread_t thread;
        assert_int_equal (pthread_create (&thread, NULL, call_on_second_gpu, &call), 0);
        pthread_join (thread, NULL);
        if (contexts () != 2)
            fail_msg ("call %d has made a context on GPU 0", call);
    }
}

static void test_no_thread_makes_a_second_context (void **unused)
{
    (void)unused;
    in_process (use_second_gpu);
}

static void test_load (void **unused)
{
    (void)unused;
    in_process (load_missing);
    in_process (load_without_gpu);
    in_process (load_double);
    in_process (load_real);
}

/*  ---- GPUs and their memory ------------------------------------------------------------------ */

static void test_memory (void **unused)
{
    (void)unused;
    set_gpus ("ok ok");
    assert_int_equal (module->count_gpus (&error), 2);
    unsigned char *data = module->alloc (1, SIZE);
    assert_non_null (data);
    assert_int_equal (module->find_gpu (data + SIZE - 1, &error), 1);
    assert_int_equal (module->find_gpu (pinned, &error), 0);
    assert_int_equal (module->find_gpu (&error, &error), -1);
    assert_int_equal (module->pin (pinned, SIZE), -1); /* is pinned */

    cuda_stream_t *stream = module->stream_new (1, &error);
    assert_non_null (stream);
    memset (pinned, 1, SIZE);
    assert_int_equal (module->copy (stream, pinned, data, SIZE, &error), 0);
    module->stream_destroy (&stream);
    assert_null (stream);
    for (size_t i = 0; i < SIZE; i++)
        assert_int_equal (pinned[i], 0);

    /*  A program that reads it is ended. */
    fflush (NULL);
    const pid_t child = fork ();
    if (child == 0) {
        signal (SIGSEGV, SIG_DFL);
        _exit (*(volatile unsigned char *)data);
    }
    int status;
    assert_int_equal (waitpid (child, &status, 0), child);
    assert_true (WIFSIGNALED (status) && WTERMSIG (status) == SIGSEGV);
    module->free (data);
    module->free (NULL);
    assert_null (module->alloc (2, SIZE));
    assert_null (module->stream_new (2, &error));
    assert_non_null (strstr (error.text, "invalid device"));
}

/*  ---- streams -------------------------------------------------------------------------------- */

static void wait_to_begin (void *begins)
{
    sem_wait (begins);
}

/*  What is started after a mark waits for what the program has started before it. */
static void test_marks (void **unused)
{
    (void)unused;
    cudaError_t (*select) (int), (*destroy) (cudaStream_t);
    cudaError_t (*create) (cudaStream_t *, unsigned, int);
    cudaError_t (*call) (cudaStream_t, cudaHostFn_t, void *);
    cudaError_t (*set) (void *, int, size_t, cudaStream_t);
    find ("cudaSetDevice", &select);
    find ("cudaStreamCreateWithPriority", &create);
    find ("cudaStreamDestroy", &destroy);
    find ("cudaLaunchHostFunc", &call);
    find ("cudaMemsetAsync", &set);
    set_gpus ("ok");
    sem_t begins, done;
    sem_init (&begins, 0, 0);
    sem_init (&done, 0, 0);
    cudaStream_t program;
    assert_int_equal (select (0), cudaSuccess); /* the last test has used another one */
    assert_int_equal (create (&program, cudaStreamNonBlocking, 0), cudaSuccess);
    cuda_stream_t *stream = module->stream_new (0, &error);
    void *data = module->alloc (0, SIZE);
    assert_true (stream && data);

    assert_int_equal (call (program, wait_to_begin, &begins), cudaSuccess);
    assert_int_equal (set (data, 7, SIZE, program), cudaSuccess);
    void *mark = module->mark (0, program, &error);
    assert_non_null (mark);
    assert_int_equal (module->wait_for_mark (stream, mark, &error), 0);
    assert_int_equal (module->copy (stream, pinned, data, SIZE, &error), 0);
    assert_int_equal (module->then (stream, post, &done, &error), 0);
    assert_false (wait_for (&done, 50));
    assert_int_equal (module->check (stream, &error), 0);
    sem_post (&begins);
    assert_true (wait_for (&done, 10000));
    for (size_t i = 0; i < SIZE; i++)
        assert_int_equal (pinned[i], 7);

    /*  The default stream of the program, and no mark. */
    mark = module->mark (0, NULL, &error);
    assert_int_equal (module->wait_for_mark (stream, mark, &error), 0);
    assert_int_equal (module->wait_for_mark (stream, NULL, &error), 0);
    assert_int_equal (module->then (stream, post, &done, &error), 0);
    assert_true (wait_for (&done, 10000));
    module->stream_destroy (&stream);
    module->free (data);
    assert_int_equal (destroy (program), cudaSuccess);
}

/*  What comes from the machine does not wait for the program, and may change at once. */
static void test_uploads (void **unused)
{
    (void)unused;
    cudaError_t (*call) (cudaStream_t, cudaHostFn_t, void *);
    find ("cudaLaunchHostFunc", &call);
    sem_t begins, done;
    sem_init (&begins, 0, 0);
    sem_init (&done, 0, 0);
    cuda_stream_t *stream = module->stream_new (0, &error);
    float *out = module->alloc (0, SIZE);
    assert_true (stream && out);
    assert_int_equal (call (NULL, wait_to_begin, &begins), cudaSuccess);
    assert_int_equal (module->wait_for_mark (stream, module->mark (0, NULL, &error), &error), 0);
    uint16_t one = 0x3f80;
    cuda_decode_t decode = {
        .codec = CODEC_BFLOAT16, .in = &one, .size = 2, .count = 1, .adds = true, .out = out};
    assert_int_equal (module->decode (stream, &decode, &error), 0);
    one = 0x4000;
    assert_int_equal (module->decode (stream, &decode, &error), 0);
    one = 0;
    float ten = 10;
    assert_int_equal (module->copy (stream, out + 1, &ten, sizeof ten, &error), 0);
    ten = 0;
    assert_int_equal (module->copy (stream, pinned, out, 2 * sizeof (float), &error), 0);
    assert_int_equal (module->then (stream, post, &done, &error), 0);
    sem_post (&begins);
    assert_true (wait_for (&done, 10000));
    assert_memory_equal (pinned, ((float[]){3, 10}), 2 * sizeof (float));

    decode.size = 3;
    assert_int_equal (module->decode (stream, &decode, &error), -1);
    module->stream_destroy (&stream);
    module->free (out);
}

static void test_old_gpu (void **unused)
{
    (void)unused;
    set_gpus ("ok old");
    assert_int_equal (module->check_gpu (0, &error), 0);
    assert_int_equal (module->check_gpu (1, &error), -1);
    assert_int_equal (error.code, NEXUS_UNAVAILABLE);
    assert_non_null (strstr (error.text, "capability 7.0, and the module for GPUs needs 7.5"));
    set_gpus ("ok");
}

/*  Such a GPU has no cudaMallocAsync. Decoding needs memory of the stream. */
static void test_virtual_gpu (void **unused)
{
    (void)unused;
    set_gpus ("virtual");
    cuda_stream_t *stream = module->stream_new (0, &error);
    float *out = module->alloc (0, SIZE), found = 0;
    assert_true (stream && out);
    uint16_t one = 0x3f80;
    cuda_decode_t decode = {.codec = CODEC_BFLOAT16, .in = &one, .size = 2, .count = 1, .out = out};
    assert_int_equal (module->decode (stream, &decode, &error), 0);
    module->stream_destroy (&stream);
    assert_int_equal (module->copy_now (0, NULL, &found, out, sizeof (found), &error), 0);
    assert_true (found == 1);
    module->free (out);
    assert_int_equal (module->find_gpu (out, &error), -1);
    set_gpus ("ok");
}

static void test_lost_gpu (void **unused)
{
    (void)unused;
    cuda_stream_t *stream = module->stream_new (0, &error);
    void *data = module->alloc (0, SIZE);
    assert_true (stream && data);
    assert_int_equal (module->check (stream, &error), 0);
    set_gpus ("lost");
    assert_int_equal (module->check (stream, &error), -1);
    assert_non_null (strstr (error.text, "the GPU has failed"));
    assert_int_equal (module->copy (stream, pinned, data, SIZE, &error), -1);
    assert_null (module->mark (0, NULL, &error));
    assert_null (module->alloc (0, SIZE));
    module->free (data);
    module->stream_destroy (&stream);
    assert_null (stream);
    set_gpus ("ok");
}

static int set_up (void **unused)
{
    (void)unused;
    pinned = mmap (NULL, SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    const cuda_module_t *(*get_module) (void);
    library = dlopen ("tests/doubles/libnexus-cuda.so", RTLD_NOW);
    if (!library || pinned == MAP_FAILED)
        return -1;
    find ("nexus_cuda_module", &get_module);
    module = get_module ();
    return module->pin (pinned, SIZE);
}

static int tear_down (void **unused)
{
    (void)unused;
    module->unpin (pinned);
    return munmap (pinned, SIZE);
}

int main (void)
{
    char path[] = "/tmp/cuda_module_test.XXXXXX";
    const int file = mkstemp (path);
    if (file < 0 || close (file) != 0 || setenv ("NEXUS_TEST_GPUS", path, 1) != 0)
        return 1;
    const struct CMUnitTest load[] = {cmocka_unit_test (test_load),
                                      cmocka_unit_test (test_no_thread_makes_a_second_context)};
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_memory),      cmocka_unit_test (test_marks),
        cmocka_unit_test (test_uploads),     cmocka_unit_test (test_old_gpu),
        cmocka_unit_test (test_virtual_gpu), cmocka_unit_test (test_lost_gpu),
    };
    int failed = cmocka_run_group_tests (load, NULL, NULL);
    failed += cmocka_run_group_tests (tests, set_up, tear_down);
    unlink (path);
    return failed;
}
