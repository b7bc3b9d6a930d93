/*  words - reads a command that is written as one text */
#include "runtime/record/words.h"

#include <string.h>

static const char *const shell[] = {"bash", "-e", "-o", "pipefail", "-c"};
enum { SHELL_WORDS = sizeof (shell) / sizeof (*shell) };

typedef enum { WORD_READ, WORD_NEEDS_SHELL, WORD_OPEN_QUOTE } word_result_t;

/*  Copies the word at *line to *out without its quotes, and advances both. */
static word_result_t read_word (const char **line, char **out)
{
    const char *at = *line;
    char quote = 0;
    if (strchr ("#!", *at))
        return WORD_NEEDS_SHELL;
    for (; *at && (quote || !strchr (" \t", *at)); at++) {
        bool escape =
            *at == '\\' && at[1] && quote != '\'' && (!quote || strchr ("\"\\$`\n", at[1]));
        if ((escape && at[1] == '\n') ||
            (quote != '\'' && strchr (quote ? "$`" : "$`&|;<>(){}[*?~\n", *at)))
            return WORD_NEEDS_SHELL;
        if (escape)
            *(*out)++ = *++at;
        else if (*at == quote)
            quote = 0;
        else if (!quote && strchr ("'\"", *at))
            quote = *at;
        else
            *(*out)++ = *at;
    }
    *(*out)++ = 0;
    *line = at;
    return quote ? WORD_OPEN_QUOTE : WORD_READ;
}

/*  Returns whether the first word is no program: it sets a variable, or only a shell knows it. */
static bool is_of_shell (const char *word)
{
    static const char *const builtins[] = {".",    ":",      "cd",     "command", "eval",
                                           "exec", "exit",   "export", "set",     "source",
                                           "time", "ulimit", "umask"};
    for (size_t i = 0; i < sizeof (builtins) / sizeof (*builtins); i++)
        if (strcmp (word, builtins[i]) == 0)
            return true;
    return word[strcspn (word, "=/")] == '=';
}

int words_split (const char *line, arena_t *arena, record_strings_t *ret_words,
                 nexus_error_t *error)
{
    line += strspn (line, " \t\n");
    size_t size = strlen (line), count = 0;
    while (size && strchr (" \t\n", line[size - 1]) && (size < 2 || line[size - 2] != '\\'))
        size--;
    const char *script = arena_strndup (arena, line, size);
    char *out = arena_alloc (arena, size + 1);
    const char **words = arena_alloc (arena, (size / 2 + 1 + SHELL_WORDS) * sizeof (*words));
    if (!script || !out || !words)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "the command is too long");
    word_result_t result = WORD_READ;
    for (const char *at = script; *at && result == WORD_READ; at += strspn (at, " \t")) {
        words[count++] = out;
        result = read_word (&at, &out);
        if (result == WORD_READ && count == 1 && is_of_shell (words[0]))
            result = WORD_NEEDS_SHELL;
    }
    if (result == WORD_OPEN_QUOTE)
        return nexus_error_set (error, NEXUS_INVALID,
                                "a quote is not closed: close it, or write \\ before it");
    if (result == WORD_NEEDS_SHELL) {
        for (count = 0; count < SHELL_WORDS; count++)
            words[count] = shell[count];
        words[count++] = script;
    }
    *ret_words = (record_strings_t){words, count};
    return 0;
}

const char *words_find_script (const record_strings_t *words)
{
    if (words->count != SHELL_WORDS + 1)
        return NULL;
    for (size_t i = 0; i < SHELL_WORDS; i++)
        if (strcmp (words->items[i], shell[i]) != 0)
            return NULL;
    return words->items[SHELL_WORDS];
}
