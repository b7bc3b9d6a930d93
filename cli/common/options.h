/*  options - a command's options and arguments, described in one table

        static const option_t table[] = {
            {"rank", 'r', "N", .def = "0", .max = 4095, .doc = "Print the output of this rank."},
            {"follow", 'f', .doc = "Wait for more output until the job ends."},
            {0}};

    The value of an option comes from the command line. If it is not there, it comes from the
    environment, and then from the default in the table.

    Accepted forms: --name VALUE, --name=VALUE, -n VALUE, -nVALUE. Options and arguments may be
    mixed; "--" ends the options. Every table has --help.

    An empty value gets a warning, because it usually comes from a shell variable that is not set. So
    does the name of another option in place of a value. There is no warning where empty has a meaning:
    for the placeholders that options_may_be_empty knows, for --share, and for an --after whose default
    is empty, which is the start of a list.
*/
#pragma once

#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    const char *name;           /* without the dashes; NULL ends the table */
    char letter;                /* 0: none */
    const char *argument;       /* "FILE"; NULL: a flag */
    const char *environment[2]; /* variables; the first one that is set is used */
    const char *def;
    const char *doc;    /* sentences; the first begins with a verb */
    const char *group;  /* the heading in --help; NULL: "Options" */
    uint64_t min, max;  /* of a number, or of a time in seconds; max 0: any text */
    bool is_time;       /* accepts units: 90, 90s, 5m, 1.5h */
    bool required;      /* on the command line or in the environment */
    bool is_secret;     /* replaced by stars in argv, which all users of the machine can read */
    bool refuses_empty; /* for an option with which an empty value would do harm */
} option_t;

typedef enum {
    OPTION_UNSET,
    OPTION_DEFAULT,
    OPTION_ENVIRONMENT,
    OPTION_COMMAND_LINE
} option_source_t;

typedef struct options options_t;

/*  Parses the words after the command's name, and checks all values against the table. argv must
    outlive the result. Returns NULL with an error that names the wrong option and the most
    similar one that exists; its code is NEXUS_NOT_FOUND for an unknown option, and NEXUS_INVALID
    for a wrong value. */
options_t *options_parse (const option_t *table, int argc, char **argv, nexus_error_t *error);
/*  Does the same, but the options also end after so many arguments; 0: they do not. */
options_t *options_parse_until (const option_t *table, size_t last, int argc, char **argv,
                                nexus_error_t *error);
void options_destroy (options_t **self_p);
/*  Returns how many words the option at argv[0] uses, with its value; 0 if the table does not have
    it. */
int options_measure (const option_t *table, int argc, char **argv);

/*  Returns whether a placeholder of --help, such as TEXT or [ARGUMENT...], stands for free text or a
    list. It ends at the first space. */
bool options_may_be_empty (const char *placeholder);

/*  Returns whether the command's table has this option. The functions below assert it. */
bool options_known (const options_t *self, const char *name);
/*  Returns the value as text, or NULL if the option has none. */
const char *options_text (const options_t *self, const char *name);
/*  Returns value i of an option that the command line may repeat, or NULL after the last one. */
const char *options_repeated (const options_t *self, const char *name, size_t i);
bool options_flag (const options_t *self, const char *name);
option_source_t options_source (const options_t *self, const char *name);
/*  These return the value of an option that has a maximum, or 0 if it has no value. */
uint64_t options_number (const options_t *self, const char *name);
int64_t options_time_ms (const options_t *self, const char *name);
/*  Returns warning i about the values, or NULL after the last one. */
const char *options_warning (const options_t *self, size_t i);
/*  Returns whether --help was given. */
bool options_help (const options_t *self);

/*  Returns the number of arguments; options are not counted. */
size_t options_count (const options_t *self);
/*  Returns argument i, or NULL after the last one. */
const char *options_argument (const options_t *self, size_t i);
/*  Returns whether all arguments follow "--". */
bool options_arguments_follow_dashes (const options_t *self);
/*  Returns an argument, other than the first, that follows this option without "--" between; or
    NULL. The user may have meant it as a second value. */
const char *options_argument_after (const options_t *self, const char *name);

/*  Returns how many letters must change to turn one word into the other. Errors use this to
    suggest a similar word. */
size_t edit_distance (const char *a, const char *b);
