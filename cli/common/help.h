/*  help - the text of --help; every line has at most 80 characters */
#pragma once

#include "cli/common/command.h"

#include <stdio.h>

#define HELP_DESCRIPTION "Nexus turns machines in different places into one cluster for training."
#define HELP_UNITS "Options in SECONDS accept units: 90, 90s, 5m, 1.5h."

/*  --help, which every command has. */
extern const option_t help_option;

typedef struct {
    char text[1000];
} help_text_t;

/*  Returns the description of an option, with its default and its variables. */
help_text_t help_describe_option (const option_t *option);

/*  Prints a description of nexus, and all commands. */
void help_print (FILE *file);
/*  Prints the commands of a group: those whose first word is this one. */
void help_print_group (const char *group, FILE *file);
void help_print_command (const command_t *command, FILE *file);

/*  Returns whether this word is the name of a group of commands. */
bool help_is_group (const char *word);
