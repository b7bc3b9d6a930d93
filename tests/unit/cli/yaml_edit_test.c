/*  yaml_edit_test - a command changes its own fields of a file, and no other byte */
#include "cli/setup/yaml_edit.h"

#include "actors/protocol/messages/config.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define MASTERS                                         \
    "masters: [{name: m1, endpoint: 'tcp://a:1', key: " \
    "7427d58fe625616879ea2a34eaa5806cab1f4f7232b18b3055ea569e2478b440}]"
#define START "name: w\ndir: /d\n" MASTERS "\n"

static void read_config (const char *text, arena_t *arena, worker_config_t *config)
{
    record_faults_t faults = {.count = 0};
    assert_int_equal (
        record_from_yaml (&worker_config_record, text, strlen (text), 0, arena, config, &faults),
        0);
}

/*  Gives text the values of wanted. Returns whether that works in place, and then the result must be
    wanted itself. */
static bool edits (const char *text, const char *wanted, const char *changes)
{
    arena_t arena;
    worker_config_t before, after;
    buffer_t out = {0}, list = {0};
    arena_init (&arena, 0, NULL, 0);
    read_config (text, &arena, &before);
    read_config (wanted, &arena, &after);
    bool done = yaml_edit (&worker_config_record, text, strlen (text), &before, &after, &out);
    yaml_edit_list_changes (&worker_config_record, &before, &after, &list);
    buffer_append (&out, "", 1);
    buffer_append (&list, "", 1);
    if (done)
        assert_string_equal ((char *)out.data, wanted);
    assert_string_equal ((char *)list.data, changes);
    buffer_free (&out);
    buffer_free (&list);
    arena_reset (&arena);
    return done;
}

static void comments_and_spelling_stay (void **state)
{
    (void)state;
    assert_true (edits ("# Jürgen's PC 🖥\n" START
                        "resources:\n    # half\n    cpu:   4  # of 8\n"
                        "    memory: 1024 MiB\n\n# end\n",
                        "# Jürgen's PC 🖥\n" START "resources:\n    # half\n    cpu: 2  # of 8\n"
                        "    memory: 1024 MiB\n\n# end\n",
                        "resources.cpu"));
}

static void new_fields_follow_their_map (void **state)
{
    (void)state;
    assert_true (edits (START "tasks:\n   hide:\n   - /a # mine\n# log\nlog: {json: true}",
                        START "tasks:\n   hide:\n   - /a # mine\n   memory_limit: enforce\n# log\n"
                              "log: {json: true}\nlabels:\n  disk: ssd",
                        "labels, tasks.memory_limit"));
    assert_true (edits (START "resources:\n  cpu: 2\n",
                        START "resources:\n  cpu: 2\n  gpus: 1\nlane:\n  bind: none\n",
                        "resources.gpus, lane.bind"));
}

static void values_return_to_their_default (void **state)
{
    (void)state;
    assert_true (edits (START "labels:\n  a: b\n  c: |\n    d\n# lane\nlane:\n  bind: none\n",
                        START "labels: {}\n# lane\nlane:\n  bind: auto\n", "lane.bind, labels"));
}

static void empty_and_flow_maps_become_blocks (void **state)
{
    (void)state;
    assert_true (edits (START "resources: {cpu: 2, gpus: 1}\nlane:\nsite: a\n",
                        START "resources:\n  cpu: 3\n  gpus: 1\nlane:\n  bind: none\nsite: a\n",
                        "resources.cpu, lane.bind"));
}

static void files_of_windows_keep_their_form (void **state)
{
    (void)state;
    assert_true (edits ("\xef\xbb\xbf---\r\nname: w\r\ndir: /d\r\n" MASTERS "\r\n",
                        "\xef\xbb\xbf---\r\nname: w\r\ndir: /e\r\n" MASTERS
                        "\r\nlabels:\r\n  a: b\r\n",
                        "dir, labels"));
}

static void other_forms_are_refused (void **state)
{
    (void)state;
    assert_false (edits ("{name: w, dir: /d, " MASTERS "}", START "site: b", "site"));
    assert_false (edits (START "site: &s a\naddress: *s\n", START "site: b\naddress: a", "site"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (comments_and_spelling_stay),
        cmocka_unit_test (new_fields_follow_their_map),
        cmocka_unit_test (values_return_to_their_default),
        cmocka_unit_test (empty_and_flow_maps_become_blocks),
        cmocka_unit_test (files_of_windows_keep_their_form),
        cmocka_unit_test (other_forms_are_refused),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
