/*  twins_test - runs the cases of tests/twins against the command's client

    tests/python/test_twins.py does that for the Python client. An argument names another folder of
    tables.
*/
#include "actors/gateway/tls/tls_files.h"
#include "cli/client/authority_file.h"
#include "cli/client/files.h"
#include "cli/client/hash_cache.h"
#include "cli/client/ignore.h"
#include "cli/client/job_backend.h"
#include "cli/client/module.h"
#include "cli/client/old_checkpoints.h"
#include "cli/client/program.h"
#include "cli/client/proxy.h"
#include "cli/client/requirements.h"
#include "cli/client/transfer.h"
#include "runtime/record/units.h"
#include "tests/unit/temp_dir.h"

#include <glob.h>
#include <jansson.h>
#include <limits.h>
#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

#define COUNT(table) (sizeof (table) / sizeof (table)[0])

/*  The arguments of the case "row", from 1. */
#define VALUE(i)  json_array_get (row, i)
#define TEXT(i)   json_string_value (VALUE (i))
#define NUMBER(i) json_integer_value (VALUE (i))

static char tables[PATH_MAX], dir[64];
static arena_t arena;

/*  Writes the content after so many zeros. A name that ends with * is executable. Returns the path. */
static const char *save (const char *name, size_t zeros, const json_t *content)
{
    const char *path = arena_strndup (&arena, name, strcspn (name, "*"));
    const char *hex = json_string_value (json_object_get (content, "hex"));
    size_t size = hex ? strlen (hex) / 2 : json_string_length (content);
    uint8_t *data = memory_new (zeros + size + 1);
    if (hex)
        assert_int_equal (sodium_hex2bin (data + zeros, size, hex, 2 * size, NULL, NULL, NULL), 0);
    else
        memcpy (data + zeros, json_string_value (content), size);
    FILE *file = fopen (path, "we");
    assert_true (file && fwrite (data, 1, zeros + size, file) == zeros + size && !fclose (file));
    assert_int_equal (chmod (path, strchr (name, '*') ? 0755 : 0644), 0);
    free (data);
    return path;
}

/*  ---- the rules ------------------------------------------------------------------------------ */

static json_t *list_has (const json_t *row)
{
    return json_boolean (proxy_list_has (TEXT (1), TEXT (2), (uint16_t)NUMBER (3)));
}

static json_t *parse_proxy (const json_t *row)
{
    proxy_t proxy = proxy_parse (TEXT (1));
    return json_pack ("[ssis]", proxy.scheme, proxy.server.host, proxy.server.port,
                      *proxy.server.host ? proxy.credentials : "");
}

static json_t *find_proxy (const json_t *row)
{
    const char *name;
    json_t *value;
    proxy_route_t route;
    clearenv ();
    json_object_foreach (VALUE (1), name, value) setenv (name, json_string_value (value), 1);
    CURL *curl = curl_easy_init ();
    proxy_prepare (curl, TEXT (2), &route);
    curl_easy_cleanup (curl);
    return json_pack ("s?", route.proxy.variable);
}

static json_t *ignores (const json_t *row)
{
    const char *folder, *path = TEXT (2);
    json_t *text;
    ignore_t *rules[4] = {NULL};
    size_t depth = 0, size = strlen (path);
    assert_true (json_object_size (VALUE (1)) < COUNT (rules));
    json_object_foreach (VALUE (1), folder, text)
    {
        if (strncmp (path, folder, strlen (folder)) != 0)
            continue;
        rules[depth + 1] = ignore_new (json_string_value (text), strlen (folder), rules[depth]);
        depth++;
    }
    bool is_folder = path[size - 1] == '/';
    bool found =
        ignore_matches (rules[depth], arena_strndup (&arena, path, size - is_folder), is_folder);
    for (size_t i = 0; i < COUNT (rules); i++)
        ignore_destroy (&rules[i]);
    return json_boolean (found);
}

static json_t *read_rules (const json_t *row)
{
    const char *problem;
    char *text = ignore_read (save ("rules", 0, VALUE (1)), &problem);
    json_t *result = json_pack ("s?", text);
    free (text);
    return result;
}

static json_t *read_requirements (const json_t *row)
{
    static const char *const kinds[] = {[REQUIREMENT_LIST] = "list",
                                        [REQUIREMENT_BESIDE] = "beside",
                                        [REQUIREMENT_PACKAGE] = "package"};
    requirements_t found = requirements_parse (TEXT (1), strcmp (TEXT (0), "toml") == 0, &arena);
    json_t *paths = json_array ();
    for (size_t i = 0; i < found.paths.count; i++) {
        const requirement_path_t *named = &found.paths.items[i];
        json_array_append_new (paths, json_pack ("[ssib]", kinds[named->kind], named->path,
                                                 named->line, named->is_optional));
    }
    array_free (&found.paths);
    return json_pack ("{sosbsi}", "paths", paths, "has_dependencies", found.has_dependencies,
                      "nexus_line", found.nexus_line);
}

static json_t *find_interpreter (const json_t *row)
{
    program_t program;
    if (program_read (save (TEXT (1), 0, VALUE (2)), &arena, &program, NULL))
        return json_string ("refused");
    return program.is_program ? json_pack ("[s*s*]", program.interpreter, program.argument)
                              : json_null ();
}

static json_t *uses_nexus (const json_t *row)
{
    return json_boolean (program_uses_nexus (save (TEXT (1), 0, VALUE (2))));
}

static json_t *needs_aggregators (const json_t *row)
{
    return json_boolean (program_needs_aggregators (save (TEXT (1), 0, VALUE (2))));
}

static json_t *find_module (const json_t *row)
{
    char folder[] = "moduleXXXXXX";
    module_t module;
    nexus_error_t error;
    assert_non_null (mkdtemp (folder));
    for (char *rest = arena_strdup (&arena, TEXT (1)), *file;
         (file = strsep (&rest, " ")) && *file;) {
        const char *path = arena_printf (&arena, "%s/%s", folder, file);
        assert_int_equal (
            file_make_dirs (arena_strndup (&arena, path, (size_t)(strrchr (path, '/') - path)),
                            NULL),
            0);
        save (path, 0, VALUE (1));
    }
    if (module_find (folder, TEXT (2), &arena, &module, &error))
        return json_string (error.code == NEXUS_INVALID ? "invalid" : "missing");
    return json_pack ("[s*s*]", module.top, module.main);
}

static chosen_output_t read_output (char *word, size_t run)
{
    char *target = word + (*word == '~'), *path = strsep (&target, ">"),
         *last = path + strlen (path) - 1;
    const int kind = target ? BUNDLE_LINK : *last == '/' ? BUNDLE_FOLDER : BUNDLE_REGULAR;
    last[kind != BUNDLE_FOLDER] = 0;
    return (chosen_output_t){
        {.path = path, .kind = kind, .text = target}, run, *word == '~' ? 0 : (int64_t)run, false};
}

static json_t *find_old_checkpoints (const json_t *row)
{
    ARRAY (chosen_output_t) outputs = {0};
    const char *example;
    for (size_t run = 0; run < json_array_size (VALUE (1)); run++) {
        char *rest = arena_strdup (&arena, json_string_value (json_array_get (VALUE (1), run)));
        for (char *word; (word = strsep (&rest, " ")) && *word;)
            *array_add (&outputs) = read_output (word, run);
    }
    (void)old_checkpoints_mark (outputs.items, outputs.count, &arena, &example);
    json_t *old = json_array ();
    for (size_t i = 0; i < outputs.count; i++)
        if (outputs.items[i].is_old)
            json_array_append_new (old, json_string (outputs.items[i].file.path));
    array_free (&outputs);
    return old;
}

static json_t *is_nexus (const json_t *row)
{
    return json_boolean (job_backend_is_nexus (save ("a.py", 0, VALUE (1))));
}

static const char *read_text (const char *path)
{
    buffer_t file = {0};
    assert_int_equal (tls_files_read (path, &file, NULL), 0);
    const char *text = arena_printf (&arena, "%s", (const char *)file.data);
    buffer_free (&file);
    return text;
}

static const char *read_certificate (const char *name)
{
    return read_text (arena_printf (&arena, "%s/certificates/%s.pem", tables, name));
}

static const char *join_certificates (const json_t *names)
{
    const char *text = "";
    for (size_t i = 0; i < json_array_size (names); i++)
        text = arena_printf (&arena, "%s%s", text,
                             read_certificate (json_string_value (json_array_get (names, i))));
    return text;
}

static json_t *is_behind (const json_t *row)
{
    return json_boolean (authority_text_compare (join_certificates (VALUE (1)), TEXT (2)) !=
                         AUTHORITIES_CURRENT);
}

static json_t *update_authorities (const json_t *row)
{
    static const char *const names[] = {"a", "b", "other"};
    const char *old = join_certificates (VALUE (1));
    assert_int_equal (file_write ("authority.pem", old, strlen (old), NULL), 0);
    (void)authority_file_update ("authority.pem", join_certificates (VALUE (2)), NULL);
    json_t *found = json_array ();
    for (const char *at = read_text ("authority.pem"); (at = strstr (at, "-----BEGIN")); at++)
        for (size_t i = 0; i < COUNT (names); i++)
            if (strstr (at, read_certificate (names[i])) == at)
                json_array_append_new (found, json_string (names[i]));
    return found;
}

static json_t *is_cached (const json_t *row)
{
    const json_int_t second = 1000000000;
    json_int_t dev, ino, size, mtime, ctime;
    assert_int_equal (json_unpack (VALUE (1), "{sIsIsIsIsI}", "dev", &dev, "ino", &ino, "size",
                                   &size, "mtime_ns", &mtime, "ctime_ns", &ctime),
                      0);
    struct stat status = {.st_dev = (dev_t)dev,
                          .st_ino = (ino_t)ino,
                          .st_size = size,
                          .st_mtim = {mtime / second, mtime % second},
                          .st_ctim = {ctime / second, ctime % second}};
    setenv ("XDG_CACHE_HOME", dir, 1);
    assert_int_equal (file_make_dirs ("nexus/hashes", NULL), 0);
    save (arena_printf (&arena, "nexus/hashes/%s", TEXT (2)), (size_t)NUMBER (3), VALUE (4));
    record_key_t name;
    hash_cache_t *cache = hash_cache_new ();
    hash_cache_select (cache, -1, &status);
    bool found = hash_cache_get (cache, (size_t)NUMBER (5), &name, 1);
    hash_cache_destroy (&cache);
    return json_boolean (found);
}

static json_t *format_bytes (const json_t *row)
{
    return json_string (figure_bytes ((uint64_t)NUMBER (1)).text);
}

static json_t *format_duration (const json_t *row)
{
    return json_string (figure_duration (NUMBER (1)).text);
}

static json_t *adapt (const json_t *row)
{
    return json_integer ((json_int_t)transfer_adapt ((size_t)NUMBER (1), (size_t)NUMBER (2),
                                                     NUMBER (3), NUMBER (4)));
}

static struct {
    const char *table, *name;
    json_t *(*run) (const json_t *row);
    size_t cases;
} rules[] = {
    {"authority_file.txt", "is_behind", is_behind, 0},
    {"authority_file.txt", "update", update_authorities, 0},
    {"hash_cache.txt", "get", is_cached, 0},
    {"ignore.txt", "ignores", ignores, 0},
    {"ignore.txt", "read", read_rules, 0},
    {"job_backend.txt", "is_nexus", is_nexus, 0},
    {"module.txt", "find", find_module, 0},
    {"old_checkpoints.txt", "find", find_old_checkpoints, 0},
    {"program.txt", "interpreter", find_interpreter, 0},
    {"program.txt", "needs_aggregators", needs_aggregators, 0},
    {"program.txt", "uses_nexus", uses_nexus, 0},
    {"progress.txt", "bytes", format_bytes, 0},
    {"progress.txt", "duration", format_duration, 0},
    {"proxy.txt", "find", find_proxy, 0},
    {"proxy.txt", "list_has", list_has, 0},
    {"proxy.txt", "parse", parse_proxy, 0},
    {"requirements.txt", "list", read_requirements, 0},
    {"requirements.txt", "toml", read_requirements, 0},
    {"transfer.txt", "adapt", adapt, 0},
};

/*  ---- the tables ----------------------------------------------------------------------------- */

/*  Returns whether the case has its result, and prints it if not. */
static bool run_case (const char *table, int number, const char *line)
{
    json_t *row = json_loads (line, 0, NULL), *found = NULL;
    for (size_t i = 0; i < COUNT (rules) && TEXT (0); i++)
        if (strcmp (rules[i].table, table) == 0 && strcmp (rules[i].name, TEXT (0)) == 0) {
            found = rules[i].run (row);
            rules[i].cases++;
        }
    bool is_right = json_equal (found, VALUE (json_array_size (row) - 1));
    if (!is_right) {
        char *text = json_dumps (found, JSON_ENCODE_ANY);
        print_error ("%s:%d: %s for %s", table, number, text ? text : "no result", line);
        free (text);
    }
    json_decref (found);
    json_decref (row);
    arena_reset (&arena);
    return is_right;
}

static void test_all_tables (void **state)
{
    (void)state;
    glob_t found;
    char line[4096];
    size_t wrong = 0;
    assert_int_equal (glob (arena_printf (&arena, "%s/*.txt", tables), 0, NULL, &found), 0);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        FILE *file = fopen (found.gl_pathv[i], "re");
        assert_non_null (file);
        for (int number = 1; fgets (line, sizeof (line), file); number++)
            if (*line != '#' && *line != '\n')
                wrong += !run_case (strrchr (found.gl_pathv[i], '/') + 1, number, line);
        (void)fclose (file);
    }
    globfree (&found);
    assert_int_equal (wrong, 0);
    for (size_t i = 0; i < COUNT (rules); i++)
        assert_true (rules[i].cases > 0);
}

/*  Here the twins differ, as they did in their releases. */
static void test_a_proxy_without_a_port_has_that_of_curl (void **state)
{
    (void)state;
    assert_int_equal (proxy_parse ("http://proxy").server.port, 1080);
}

int main (int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_all_tables),
        cmocka_unit_test (test_a_proxy_without_a_port_has_that_of_curl)};
    arena_init (&arena, 0, NULL, 0);
    const char *usual = TESTS_DIR "/twins";
    if (sodium_init () < 0 || !realpath (argc > 1 ? argv[1] : usual, tables) ||
        chdir (temp_dir_new (dir))) {
        perror ("twins_test");
        return 1;
    }
    int failed = cmocka_run_group_tests (tests, NULL, NULL);
    temp_dir_remove (dir);
    return failed;
}
