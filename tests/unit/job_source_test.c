/*  job_source_test - the job that a command line describes */
#include "actors/protocol/rules/constraints.h"
#include "cli/job/job_source.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include <cmocka.h>

static const option_t table[] = {JOB_FIELD_OPTIONS, {0}};
static char dir[64], said[4000];
static arena_t arena;
static job_draft_t source;

static int set_up (void **state)
{
    (void)state;
    return chdir (temp_dir_new (dir));
}

static int tear_down (void **state)
{
    (void)state;
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

static void put (const char *name, const char *text, mode_t mode)
{
    FILE *file = fopen (name, "w");
    assert_non_null (file);
    fputs (text, file);
    fclose (file);
    assert_int_equal (chmod (name, mode), 0);
}

/*  Reads the job of this command line. What is printed on standard error goes into said. */
static int parse (char **words)
{
    int count = 0, old = dup (STDERR_FILENO);
    while (words[count])
        count++;
    nexus_error_t error;
    options_t *options = options_parse (table, count, words, &error);
    assert_non_null (options);
    assert_non_null (freopen ("said", "w+", stderr));
    int rc = job_source_read (options, &arena, &source);
    rewind (stderr);
    said[fread (said, 1, sizeof (said) - 1, stderr)] = 0;
    fflush (stderr);
    dup2 (old, STDERR_FILENO);
    close (old);
    options_destroy (&options);
    return rc;
}
#define PARSE(...) parse ((char *[]){__VA_ARGS__, NULL})

static void expect_list (const record_strings_t *list, const char *text)
{
    char joined[1000] = "";
    for (size_t i = 0; i < list->count; i++) {
        strcat (joined, i ? "|" : "");
        strcat (joined, list->items[i]);
    }
    assert_string_equal (joined, text);
}

static void test_a_program_runs_by_its_ending (void **state)
{
    (void)state;
    put ("My Train2.py", "print(1)", 0644);
    put ("run.sh", "echo", 0644);
    put ("tool", "#!/bin/sh\n", 0755);
    mkdir ("src", 0700);
    put ("src/7_eval.py", "#!/usr/bin/env python3\n", 0755);
    assert_int_equal (PARSE ("My Train2.py", "--", "--epochs", "3"), 0);
    expect_list (&source.spec.command, "python3|My Train2.py|--epochs|3");
    expect_list (&source.spec.files, "My Train2.py");
    assert_string_equal (source.spec.name, "my-train2");
    assert_int_equal (source.spec.gang.min, 1);
    assert_int_equal (source.spec.aggregation.shards, 0);
    assert_int_equal (PARSE ("./run.sh", "--files", "data"), 0);
    expect_list (&source.spec.command, "sh|run.sh");
    expect_list (&source.spec.files, "./run.sh|data");
    assert_int_equal (PARSE ("tool"), 0);
    expect_list (&source.spec.command, "./tool");
    assert_int_equal (PARSE ("src/7_eval.py"), 0);
    expect_list (&source.spec.command, "./src/7_eval.py");
    assert_string_equal (source.spec.name, "eval");
}

static void test_a_program_that_uses_nexus_gets_aggregators (void **state)
{
    (void)state;
    put ("train.py", "import nexus.torch", 0644);
    assert_int_equal (PARSE ("train.py", "--ranks", "3"), 0);
    assert_int_equal (source.spec.aggregation.shards, 3);
    assert_int_equal (PARSE ("train.py", "--ranks", "300"), 0);
    assert_int_equal (source.spec.aggregation.shards, 16);
    assert_int_equal (PARSE ("train.py", "--ranks", "2", "--cpu", "4.5"), 0);
    assert_int_equal (source.spec.aggregation.shards, 8);
    assert_int_equal (PARSE ("train.py", "--ranks", "3", "--gpus", "2"), 0);
    assert_int_equal (source.spec.aggregation.shards, 6);
    assert_int_equal (PARSE ("train.py", "--ranks", "3", "--shards", "0"), 0);
    assert_int_equal (source.spec.aggregation.shards, 0);
}

static void test_a_range_of_ranks_makes_a_job_elastic (void **state)
{
    (void)state;
    put ("train.py", "import nexus.torch", 0644);
    assert_int_equal (PARSE ("train.py", "--ranks", "2:16"), 0);
    assert_true (source.spec.gang.elastic);
    assert_int_equal (source.spec.gang.min, 2);
    assert_int_equal (source.spec.gang.max, 16);
    assert_int_equal (source.spec.aggregation.shards, 16);
    put ("a.yaml", "name: a\ncommand: [run]\ngang: {min: 2, max: 4, elastic: true}\n", 0644);
    assert_int_equal (PARSE ("a.yaml", "--ranks", "3"), 0);
    assert_false (source.spec.gang.elastic);
    char *wrong[] = {":",
                     "2:",
                     ":4",
                     "0:4",
                     "2:4097",
                     "2:4:8",
                     "2-4",
                     "2..4",
                     "2,4",
                     "a:b",
                     "2: 4",
                     "1.5:3",
                     "2:99999999999999999999"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        assert_int_equal (PARSE ("train.py", "--ranks", wrong[i]), EX_USAGE);
        assert_non_null (strstr (said, "--ranks: expected N or MIN:MAX"));
    }
    assert_int_equal (PARSE ("train.py", "--ranks", "4:2"), EX_USAGE);
    assert_non_null (strstr (said, "MAX is below MIN"));
}

static void test_what_cannot_be_elastic_is_refused (void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {"labels: {backend: nexus}", "3: labels: the collectives of the backend nexus need all"},
        {"aggregation: {quorum: 3}", "3: aggregation.quorum: 3 ranks complete a round"},
        {"aggregation: {chunk_size: 4MiB}", "3: aggregation.chunk_size: an elastic job"},
        {"aggregation: {verify: 5}", "3: aggregation.verify: "},
        {"restart: {replace_lost: false}", "3: restart.replace_lost: "}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char text[100];
        snprintf (text, sizeof text, "name: a\ncommand: [run]\n%s\n", cases[i][0]);
        put ("a.yaml", text, 0644);
        assert_int_equal (PARSE ("a.yaml", "--ranks", "2:4"), EX_DATAERR);
        assert_non_null (strstr (said, cases[i][1]));
    }
    put ("ddp.py", "dist.init_process_group ('gloo')", 0644);
    assert_int_equal (PARSE ("ddp.py", "--ranks", "2:4"), 0);
    assert_int_equal (PARSE ("ddp.py", "--ranks", "2:4", "--launch", "torchrun", "--gpus", "1:2"),
                      EX_USAGE);
    assert_non_null (strstr (said, "all ranks have the same number of GPUs"));
    assert_int_equal (PARSE ("ddp.py", "--ranks", "2:4", "--launch", "plain"), 0);
}

static void test_a_program_for_torchrun_is_recognized (void **state)
{
    (void)state;
    put ("ddp.py", "dist.init_process_group ('gloo')", 0644);
    assert_int_equal (PARSE ("ddp.py", "--ranks", "2"), 0);
    assert_int_equal (source.spec.launch, LAUNCH_TORCHRUN);
    assert_int_equal (source.spec.aggregation.shards, 0);
    assert_int_equal (PARSE ("ddp.py", "--launch", "plain"), 0);
    assert_int_equal (source.spec.launch, LAUNCH_PLAIN);
    put ("ddp.py", "import nexus.torch\ndist.init_process_group ('nexus')", 0644);
    assert_int_equal (PARSE ("ddp.py"), 0);
    assert_int_equal (source.spec.launch, LAUNCH_TORCHRUN);
    put ("ddp.py", "import nexus.torch\ndist.init_process_group ('gloo')", 0644);
    assert_int_equal (PARSE ("ddp.py"), 0);
    assert_int_equal (source.spec.launch, LAUNCH_PLAIN);
}

static void test_options_override_a_job_file (void **state)
{
    (void)state;
    mkdir ("jobs", 0700);
    put ("jobs/a.yaml",
         "name: a\ncommand: [run]\nenv: {A: '1', B: '2'}\ngang: {min: 2, max: 4}\nfiles: [x]\n"
         "sites: [one]\nresources: {cpu: 2, memory: 1GiB}\nstop: {grace: 90s}\n",
         0644);
    setenv ("FROM_HERE", "yes", 1);
    assert_int_equal (PARSE ("jobs/a.yaml", "-r", "8", "--memory", "512MiB", "--env", "B=3=4",
                             "--env", "FROM_HERE", "-f", "y", "--site", "two", "--site", "three",
                             "--launch", "torchrun", "more"),
                      0);
    const job_spec_t *spec = &source.spec;
    expect_list (&spec->command, "run|more");
    expect_list (&spec->files, "x|y");
    expect_list (&spec->sites, "two|three");
    assert_string_equal (source.folder, "jobs");
    assert_int_equal (source.folder_files, 1);
    assert_int_equal (spec->gang.min, 8);
    assert_int_equal (spec->gang.max, 8);
    assert_int_equal (spec->resources.memory, 512 << 20);
    assert_int_equal (spec->stop.grace_ms, 90000);
    assert_true (spec->resources.cpu == 2);
    assert_int_equal (spec->launch, LAUNCH_TORCHRUN);
    assert_int_equal (spec->env.count, 3);
    assert_string_equal (spec->env.items[0].value, "1");
    assert_string_equal (spec->env.items[1].value, "3=4");
    assert_string_equal (spec->env.items[2].value, "yes");
}

static void test_an_option_gives_what_a_job_file_lacks (void **state)
{
    (void)state;
    put ("a.yaml", "command: [run]\n", 0644);
    put ("a.json", "{\"command\": \"run\"}", 0644);
    put ("b.yaml", "gang: {min: 2}\n", 0644);
    assert_int_equal (PARSE ("a.yaml", "--name", "one"), 0);
    assert_string_equal (source.spec.name, "one");
    assert_int_equal (PARSE ("a.json", "--name", "two"), 0);
    assert_string_equal (source.spec.name, "two");
    assert_int_equal (PARSE ("a.yaml", "--name", "No Name"), EX_USAGE);
    assert_non_null (strstr (said, "--name: "));
    assert_int_equal (PARSE ("a.yaml"), EX_DATAERR);
    assert_non_null (strstr (said, "name: missing"));
    assert_int_equal (PARSE ("b.yaml", "--name", "one"), EX_DATAERR);
    assert_non_null (strstr (said, "command: missing"));
}

static void test_a_module_is_told_from_a_file (void **state)
{
    (void)state;
    mkdir ("p", 0700);
    put ("p/train.py", "", 0644);
    assert_int_equal (PARSE ("-m", "p.train", "--files", "."), 0);
    expect_list (&source.spec.files, ".");
    assert_int_equal (PARSE ("-m", "other.train", "--shards", "0"), 0);
    assert_non_null (strstr (said, "other.train is not in the current folder"));
    assert_int_equal (source.spec.aggregation.shards, 0);
    assert_int_equal (PARSE ("python", "-m", "p.train"), EX_USAGE);
    assert_non_null (strstr (said, "-m stands after FILE"));
    assert_int_equal (PARSE ("p.train"), EX_NOINPUT);
    assert_non_null (strstr (said, "nexus job submit -m p.train"));
}

/*  Returns the names of the fields about placement that a request for the job has. */
static const char *list_sent (void)
{
    static const char *const names[] = {"placement", "across_sites", "prefer", "near"};
    json_t *json = record_to_json (&job_spec_record, &source.spec, RECORD_REQUEST);
    const char *text = "";
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++)
        if (json_object_get (json, names[i]))
            text = arena_printf (&arena, "%s%s%s", text, *text ? " " : "", names[i]);
    json_decref (json);
    return text;
}

/*  Masters of older releases know only placement. */
static void test_only_a_written_spread_crosses_sites (void **state)
{
    (void)state;
    put ("plain.yaml", "name: a\ncommand: run\n", 0644);
    put ("spread.yaml", "name: a\ncommand: run\nplacement: Spread\n", 0644);
    put ("stored.yaml", "name: a\ncommand: run\nplacement: spread\nacross_sites: false\n", 0644);
    put ("both.yaml", "name: a\ncommand: run\nplacement: pack\nacross_sites: true\n", 0644);
    assert_int_equal (PARSE ("plain.yaml"), 0);
    assert_false (source.spec.across_sites);
    assert_string_equal (list_sent (), "");
    assert_int_equal (PARSE ("spread.yaml"), 0);
    assert_true (source.spec.across_sites);
    assert_string_equal (list_sent (), "placement");
    assert_int_equal (PARSE ("spread.yaml", "--placement", "pack"), 0);
    assert_false (source.spec.across_sites);
    assert_int_equal (PARSE ("stored.yaml"), 0);
    assert_false (source.spec.across_sites);
    assert_int_equal (
        PARSE ("plain.yaml", "--placement", "spread", "--prefer", "cheap", "--near", "b"), 0);
    assert_true (source.spec.across_sites && source.spec.prefer == PREFER_CHEAP);
    assert_string_equal (list_sent (), "placement prefer near");
    assert_int_not_equal (PARSE ("both.yaml"), 0);
    assert_non_null (strstr (said, "both.yaml:4: across_sites: placement: pack keeps"));
}

static const char *write_options (unsigned flags)
{
    json_t *json = record_to_json (&diloco_options_record, &source.spec.diloco_options, flags);
    const char *text =
        arena_printf (&arena, "%s%s", json_string_value (json_object_get (json, "codec")),
                      json_is_true (json_object_get (json, "int2")) ? ", int2: true" : "");
    json_decref (json);
    return text;
}

static void test_int2_is_stored_as_int4_with_a_flag (void **state)
{
    (void)state;
    const diloco_options_t *options = &source.spec.diloco_options;
    const worker_t old = {.features = WORKER_FEATURES, .release = 4};
    const worker_t upgraded = {.features = WORKER_FEATURES, .release = 5};
    put ("two.yaml", "name: a\ncommand: run\ndiloco: true\ndiloco_options: {codec: int2}\n", 0644);
    assert_int_equal (PARSE ("two.yaml"), 0);
    assert_string_equal (write_options (0), "int2");
    assert_string_equal (write_options (RECORD_REQUEST), "int2");
    assert_false (worker_has_features (&old, &source.spec));
    assert_true (worker_has_features (&upgraded, &source.spec));
    assert_int_equal (PARSE ("two.yaml", "--diloco-option", "codec=int4"), 0);
    assert_string_equal (write_options (0), "int4");
    assert_true (worker_has_features (&old, &source.spec));
    put ("answer.yaml",
         "name: a\ncommand: run\ndiloco: true\ndiloco_options: {codec: int8, int2: true}\n"
         "aggregation: {codec: int4, int2: true}\n",
         0644);
    assert_int_equal (PARSE ("answer.yaml"), 0);
    assert_true (source.spec.aggregation.int2 && options->codec == CODEC_INT8 && !options->int2);
    assert_int_equal (PARSE ("answer.yaml", "--diloco-option", "codec=int2"), 0);
    assert_true (options->codec == CODEC_INT4 && options->int2);
    assert_int_not_equal (PARSE ("answer.yaml", "--diloco-option", "codec=int3"), 0);
    assert_non_null (strstr (said, "int8, int4, top_k; or int2"));
}

static void test_errors_name_the_option_or_the_line (void **state)
{
    (void)state;
    put ("a.py", "", 0644);
    assert_int_equal (PARSE ("a.py", "--cpu", "many", "--ranks", "0", "--memory", "4 gigs"),
                      EX_USAGE);
    assert_non_null (strstr (said, "--cpu: expected"));
    assert_non_null (strstr (said, "--memory: "));
    assert_non_null (strstr (said, "--ranks: expected"));
    assert_null (strstr (strstr (said, "--ranks") + 1, "--ranks"));
    unsetenv ("NOT_HERE");
    assert_int_equal (PARSE ("a.py", "--env", "NOT_HERE"), EX_USAGE);
    assert_non_null (strstr (said, "--env: NOT_HERE has no value here"));
    put ("a.yaml", "name: a\ncommand: [run]\nresources: {cpu: -1}\n", 0644);
    assert_int_equal (PARSE ("a.yaml", "--cpu", "many"), EX_DATAERR);
    assert_non_null (strstr (said, "a.yaml:3: resources.cpu: "));
    put ("a.json", "{\"name\": \"a\"", 0644);
    assert_int_equal (PARSE ("a.json"), EX_DATAERR);
    assert_non_null (strstr (said, "a.json:1: "));
    put ("a.c", "int main (void) {}", 0644);
    assert_int_equal (PARSE ("a.c"), EX_DATAERR);
    assert_non_null (strstr (said, "a.c was read as a job file, because it is not executable"));
    assert_int_equal (PARSE ("missing.py"), EX_NOINPUT);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_program_runs_by_its_ending),
        TEST (test_a_program_that_uses_nexus_gets_aggregators),
        TEST (test_a_range_of_ranks_makes_a_job_elastic),
        TEST (test_what_cannot_be_elastic_is_refused),
        TEST (test_a_program_for_torchrun_is_recognized),
        TEST (test_options_override_a_job_file),
        TEST (test_an_option_gives_what_a_job_file_lacks),
        TEST (test_a_module_is_told_from_a_file),
        TEST (test_only_a_written_spread_crosses_sites),
        TEST (test_int2_is_stored_as_int4_with_a_flag),
        TEST (test_errors_name_the_option_or_the_line),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
