/*  What users type or save: sizes, times, cores, command lines, scripts, tokens. */
#include "cli/client/printable.h"
#include "cli/client/program.h"
#include "runtime/record/units.h"
#include "runtime/record/words.h"
#include "runtime/utf8.h"

#include <assert.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void read_unit (const char *unit, const char *text)
{
    nexus_error_t error;
    uint64_t value, back;
    if (unit_parse (unit, text, &value, &error) == 0)
        assert (unit_parse (unit, figure_exact (unit, value).text, &back, &error) == 0 &&
                back == value);
}

/*  Words that are quoted and split again stay the same. */
static void read_command (const char *text, arena_t *arena)
{
    nexus_error_t error;
    record_strings_t words, back;
    if (words_split (text, arena, &words, &error) || words_find_script (&words))
        return;
    buffer_t line = {0};
    for (size_t i = 0; i < words.count; i++) {
        buffer_append (&line, " '", 2);
        for (const char *c = words.items[i]; *c; c++)
            buffer_append (&line, *c == '\'' ? "'\\''" : c, *c == '\'' ? 4 : 1);
        buffer_append (&line, "'", 1);
    }
    buffer_append (&line, "", 1);
    assert (words_split ((const char *)line.data, arena, &back, &error) == 0 &&
            back.count == words.count);
    for (size_t i = 0; i < words.count; i++)
        assert (strcmp (words.items[i], back.items[i]) == 0);
    buffer_free (&line);
}

static void read_script (const char *data, size_t size, arena_t *arena)
{
    nexus_error_t error;
    program_t program;
    if (program_recognize ("a.sh", size % 2, data, size, arena, &program, &error) == 0)
        assert (program.is_program &&
                (!program.interpreter || !strpbrk (program.interpreter, " \t\r\n")));
    assert (!program_imports_nexus (data, size) || memmem (data, size, "nexus", 5));
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const char *bytes = size ? (const char *)data : "";
    char *text = memcpy (arena_alloc (&arena, size + 1), bytes, size);
    double cores;
    read_unit ("bytes", text);
    read_unit ("ms", text);
    (void)unit_parse_cores (text, &cores);
    read_command (text, &arena);
    read_script (bytes, size, &arena);
    char *shown = printable_copy (text);
    assert (record_text_valid (shown, strlen (shown)) && !strpbrk (shown, "\t\n"));
    free (shown);
    const char *word = utf8_first_word (text, size, NULL);
    assert (!word || !strpbrk (word, " \t\r\n"));
    arena_reset (&arena);
    return 0;
}
