/*  options - a command's options and arguments, described in one table */
#include "cli/common/options.h"

#include "runtime/array.h"
#include "runtime/record/units.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WORD_MAX = 40 };

typedef struct {
    const char *value;
    option_source_t source;
} setting_t;

/*  An option of the command line. */
typedef struct {
    const option_t *option;
    const char *value;
    const char *next; /* the argument right after it, unless that is the first one; or NULL */
} given_t;

typedef struct {
    char text[200];
} warning_t;

struct options {
    const option_t *table;
    setting_t *settings; /* as the table */
    ARRAY (given_t) given;  /* in order */
    ARRAY (char *) secrets; /* copies of values */
    ARRAY (warning_t) warnings;
    bool help;
    bool begins_after_dashes; /* no argument precedes "--" */
    size_t count;
    const char *arguments[]; /* has argc items */
};

/*  Returns the Levenshtein distance of the first WORD_MAX letters. */
size_t edit_distance (const char *a, const char *b)
{
    size_t row[WORD_MAX + 1];
    size_t width = strnlen (b, WORD_MAX), height = strnlen (a, WORD_MAX);
    for (size_t j = 0; j <= width; j++)
        row[j] = j;
    for (size_t i = 1; i <= height; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= width; j++) {
            size_t replaced = diagonal + (a[i - 1] != b[j - 1]);
            diagonal = row[j];
            size_t shorter = (row[j] < row[j - 1] ? row[j] : row[j - 1]) + 1;
            row[j] = replaced < shorter ? replaced : shorter;
        }
    }
    return row[width];
}

/*  ---- parsing -------------------------------------------------------------- */

static int unknown (const option_t *table, const char *word, size_t size, nexus_error_t *error)
{
    char name[WORD_MAX];
    const char *nearest = NULL;
    size_t best = 3;
    snprintf (name, sizeof (name), "%.*s", (int)size, word);
    for (const option_t *option = table; option->name; option++) {
        bool begins = strncmp (name, option->name, strlen (name)) == 0;
        size_t distance = begins ? 0 : edit_distance (name, option->name);
        if (distance < best) {
            best = distance;
            nearest = option->name;
        }
    }
    return nexus_error_set (error, NEXUS_NOT_FOUND, "unknown option --%s%s%s%s", name,
                            nearest ? "; did you mean --" : "", nearest ? nearest : "",
                            nearest ? "?" : "");
}

static bool is_named (const char *known, const char *name, size_t size)
{
    return strlen (known) == size && memcmp (known, name, size) == 0;
}

/*  Returns the option's position in the table, or -1. */
static int find_long (const option_t *table, const char *name, size_t size)
{
    for (int i = 0; table[i].name; i++)
        if (is_named (table[i].name, name, size))
            return i;
    return -1;
}

static setting_t *find (const options_t *self, const char *name)
{
    int i = find_long (self->table, name, strlen (name));
    assert (i >= 0);
    return &self->settings[i];
}

static int find_letter (const option_t *table, char letter)
{
    for (int i = 0; table[i].name; i++)
        if (table[i].letter == letter)
            return i;
    return -1;
}

int options_measure (const option_t *table, int argc, char **argv)
{
    const char *word = argv[0];
    if (word[0] != '-' || !word[1])
        return 0;
    size_t size = strcspn (word + 2, "=");
    int at = word[1] == '-' ? find_long (table, word + 2, size) : find_letter (table, word[1]);
    if (at < 0)
        return 0;
    bool has_value = word[1] == '-' ? word[2 + size] : word[2];
    return table[at].argument && !has_value && argc > 1 ? 2 : 1;
}

bool options_may_be_empty (const char *placeholder)
{
    static const char *const names[] = {"ARGUMENT", "KINDS", "LIST", "PREFIX", "TEXT", "VALUE"};
    placeholder += *placeholder == '[';
    for (size_t i = 0; i < sizeof (names) / sizeof (*names); i++)
        if (is_named (names[i], placeholder, strcspn (placeholder, " .]")))
            return true;
    return false;
}

static bool takes_empty (const option_t *option)
{
    return options_may_be_empty (option->argument) || !strcmp (option->argument, "PATH[:rw]") ||
           (!strcmp (option->name, "after") && option->def && !*option->def);
}

__attribute__ ((format (printf, 2, 3))) static void add_warning (options_t *self,
                                                                 const char *format, ...)
{
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (array_add (&self->warnings)->text, sizeof (warning_t), format, arguments);
    va_end (arguments);
}

/*  Copies a value, and overwrites it in argv. */
static const char *take_secret (options_t *self, const char *value)
{
    char *copy = memory_copy_text (value);
    *array_add (&self->secrets) = copy;
    memset ((char *)(uintptr_t)value, '*', strlen (value));
    return copy;
}

/*  Parses the option at argv[0] and its value. Returns the number of words that it used, or -1. */
static int parse_option (options_t *self, int argc, char **argv, nexus_error_t *error)
{
    const char *word = argv[0], *value = NULL;
    int at;
    if (strcmp (word, "--help") == 0 || strcmp (word, "-h") == 0) {
        self->help = true;
        return 1;
    }
    if (word[1] == '-') {
        size_t size = strcspn (word + 2, "=");
        at = find_long (self->table, word + 2, size);
        if (at < 0)
            return unknown (self->table, word + 2, size, error);
        value = word[2 + size] ? word + 2 + size + 1 : NULL;
    } else {
        at = find_letter (self->table, word[1]);
        if (at < 0)
            return nexus_error_set (error, NEXUS_NOT_FOUND, "unknown option -%c", word[1]);
        value = word[2] ? word + 2 : NULL;
    }
    const option_t *option = &self->table[at];
    int words = 1;
    if (!option->argument && value)
        return nexus_error_set (error, NEXUS_INVALID, "--%s takes no value", option->name);
    if (option->argument && !value) {
        if (argc < 2)
            return nexus_error_set (error, NEXUS_INVALID, "--%s needs a value: --%s %s",
                                    option->name, option->name, option->argument);
        value = argv[1];
        words = 2;
        const int other = strncmp (value, "--", 2)
                              ? -1
                              : find_long (self->table, value + 2, strcspn (value + 2, "="));
        if (other >= 0)
            add_warning (self,
                         "--%s takes the option --%s as its value; is a variable not set? If that "
                         "is meant, write --%s=VALUE",
                         option->name, self->table[other].name, option->name);
    }
    if (value && !*value && option->refuses_empty)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--%s: expected %s, found an empty value; is a variable not set?",
                                option->name, option->argument);
    if (value && !*value && !takes_empty (option))
        add_warning (self, "--%s: expected %s, found an empty value; is a variable not set?",
                     option->name, option->argument);
    if (option->is_secret)
        value = take_secret (self, value);
    self->settings[at].value = option->argument ? value : "true";
    self->settings[at].source = OPTION_COMMAND_LINE;
    *array_add (&self->given) = (given_t){option, self->settings[at].value};
    return words;
}

/*  Reads a number, or a time. A time without a unit is in seconds; the result is in
    milliseconds. */
static int read_number (const option_t *option, const char *text, uint64_t *ret_value,
                        nexus_error_t *error)
{
    size_t digits = strspn (text, "0123456789");
    bool plain = digits && digits <= 15 && !text[digits];
    uint64_t value = strtoull (text, NULL, 10), scale = option->is_time ? 1000 : 1;
    if (plain)
        value *= scale;
    else if (option->is_time && unit_parse ("ms", text, &value, error))
        return nexus_error_prefix (error, "--%s: ", option->name);
    if ((plain || option->is_time) && value >= option->min * scale && value <= option->max * scale)
        *ret_value = value;
    else if (option->is_time)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--%s: expected a time from %s to %s, found %s", option->name,
                                figure_exact ("ms", option->min * scale).text,
                                figure_exact ("ms", option->max * scale).text, text);
    else
        return nexus_error_set (error, NEXUS_INVALID,
                                "--%s: expected a number from %" PRIu64 " to %" PRIu64
                                ", found \"%s\"",
                                option->name, option->min, option->max, text);
    return 0;
}

static int check_values (const options_t *self, nexus_error_t *error)
{
    for (size_t i = 0; self->table[i].name; i++) {
        const option_t *option = &self->table[i];
        const char *text = self->settings[i].value;
        uint64_t value;
        if (option->required && !text)
            return nexus_error_set (error, NEXUS_INVALID, "--%s %s is required. %s", option->name,
                                    option->argument, option->doc);
        if (option->max && text && read_number (option, text, &value, error))
            return -1;
    }
    return 0;
}

static void set_defaults (options_t *self)
{
    size_t count = 0;
    while (self->table[count].name)
        count++;
    self->settings = memory_new ((count + 1) * sizeof (*self->settings));
    for (size_t i = 0; i < count; i++) {
        setting_t *setting = &self->settings[i];
        if (self->table[i].def)
            *setting = (setting_t){self->table[i].def, OPTION_DEFAULT};
        for (size_t j = 2; j-- > 0;) {
            const char *name = self->table[i].environment[j];
            const char *value = name ? getenv (name) : NULL;
            if (value && *value)
                *setting = (setting_t){value, OPTION_ENVIRONMENT};
        }
    }
}

options_t *options_parse (const option_t *table, int argc, char **argv, nexus_error_t *error)
{
    return options_parse_until (table, 0, argc, argv, error);
}

options_t *options_parse_until (const option_t *table, size_t last, int argc, char **argv,
                                nexus_error_t *error)
{
    options_t *self = memory_new (sizeof (*self) + ((size_t)argc + 1) * sizeof (char *));
    self->table = table;
    set_defaults (self);
    bool more = true, after_option = false;
    for (int i = 0; i < argc;) {
        int words = 1;
        if (more && strcmp (argv[i], "--") == 0) {
            more = false;
            self->begins_after_dashes = !self->count;
        } else if (more && argv[i][0] == '-' && argv[i][1])
            words = parse_option (self, argc - i, argv + i, error);
        else {
            if (more && after_option && self->count && self->given.count)
                self->given.items[self->given.count - 1].next = argv[i];
            self->arguments[self->count++] = argv[i];
            more &= self->count != last;
        }
        after_option = more && argv[i][0] == '-' && argv[i][1];
        if (words < 0) {
            options_destroy (&self);
            return NULL;
        }
        i += words;
    }
    if (!self->help && check_values (self, error))
        options_destroy (&self);
    return self;
}

void options_destroy (options_t **self_p)
{
    options_t *self = *self_p;
    if (!self)
        return;
    for (size_t i = 0; i < self->secrets.count; i++) {
        explicit_bzero (self->secrets.items[i], strlen (self->secrets.items[i]));
        free (self->secrets.items[i]);
    }
    array_free (&self->secrets);
    array_free (&self->warnings);
    array_free (&self->given);
    free (self->settings);
    free (self);
    *self_p = NULL;
}

/*  ---- values ----------------------------------------------------------------- */

bool options_known (const options_t *self, const char *name)
{
    return find_long (self->table, name, strlen (name)) >= 0;
}

const char *options_text (const options_t *self, const char *name)
{
    return find (self, name)->value;
}

const char *options_repeated (const options_t *self, const char *name, size_t i)
{
    const option_t *option = &self->table[find (self, name) - self->settings];
    for (size_t j = 0; j < self->given.count; j++)
        if (self->given.items[j].option == option && i-- == 0)
            return self->given.items[j].value;
    return NULL;
}

bool options_flag (const options_t *self, const char *name)
{
    const char *value = find (self, name)->value;
    return value && *value && strcmp (value, "0") != 0 && strcasecmp (value, "false") != 0 &&
           strcasecmp (value, "no") != 0 && strcasecmp (value, "off") != 0;
}

option_source_t options_source (const options_t *self, const char *name)
{
    return find (self, name)->source;
}

uint64_t options_number (const options_t *self, const char *name)
{
    const setting_t *setting = find (self, name);
    uint64_t value = 0;
    if (setting->value)
        (void)read_number (&self->table[setting - self->settings], setting->value, &value, NULL);
    return value;
}

int64_t options_time_ms (const options_t *self, const char *name)
{
    return (int64_t)options_number (self, name);
}

const char *options_warning (const options_t *self, size_t i)
{
    return i < self->warnings.count ? self->warnings.items[i].text : NULL;
}

bool options_help (const options_t *self)
{
    return self->help;
}

size_t options_count (const options_t *self)
{
    return self->count;
}

const char *options_argument (const options_t *self, size_t i)
{
    return i < self->count ? self->arguments[i] : NULL;
}

bool options_arguments_follow_dashes (const options_t *self)
{
    return self->begins_after_dashes;
}

const char *options_argument_after (const options_t *self, const char *name)
{
    for (size_t i = 0; i < self->given.count; i++)
        if (self->given.items[i].next && !strcmp (self->given.items[i].option->name, name))
            return self->given.items[i].next;
    return NULL;
}
