/*  help - the text of --help; every line has at most 80 characters */
#include "cli/common/help.h"

#include <string.h>

enum { WIDTH = 80, COLUMN = 28, SUMMARY_COLUMN = 32 };

const option_t help_option = {"help", 'h', .doc = "Show this help."};

static bool is_in_group (const command_t *command, const char *group)
{
    size_t size = strlen (group);
    return strncmp (command->name, group, size) == 0 && command->name[size] == ' ';
}

bool help_is_group (const char *word)
{
    for (size_t i = 0; i < commands_count; i++)
        if (is_in_group (commands[i], word))
            return true;
    return false;
}

static void print_summary (const command_t *command, FILE *file)
{
    int at = fprintf (file, "  %s %s", command->name, command->arguments ? command->arguments : "");
    fprintf (file, "%*s%s\n", at < SUMMARY_COLUMN ? SUMMARY_COLUMN - at : 1, "", command->summary);
}

void help_print (FILE *file)
{
    fputs (HELP_DESCRIPTION "\n\nUsage: nexus COMMAND [OPTIONS] [ARGUMENTS]\n", file);
    for (size_t i = 0; i < commands_count; i++) {
        if (commands[i]->section)
            fprintf (file, "\n%s:\n", commands[i]->section);
        print_summary (commands[i], file);
    }
    fputs ("\nnexus COMMAND --help shows a command's options and an example.\n" HELP_UNITS "\n"
           "nexus reference lists the exit codes, and the fields of all files.\n",
           file);
}

void help_print_group (const char *group, FILE *file)
{
    fprintf (file, "Usage: nexus %s COMMAND [OPTIONS] [ARGUMENTS]\n\nCommands:\n", group);
    for (size_t i = 0; i < commands_count; i++)
        if (is_in_group (commands[i], group))
            print_summary (commands[i], file);
}

/*  Prints a paragraph from the current column on. Its next lines begin in the same column. */
static void print_paragraph (const char *text, size_t size, int column, FILE *file)
{
    const char *end = text + size;
    int at = column + fprintf (file, "%*s", (int)strspn (text, " "), "");
    const char *gap = "";
    for (text += strspn (text, " "); text < end; text += strspn (text, " \n")) {
        int word = (int)strcspn (text, " \n");
        while (text[word - 1] == ':' && text[word] == ' ') /* keeps "0: none" together */
            word += 1 + (int)strcspn (text + word + 1, " \n");
        if (*gap && at + 1 + word > WIDTH) {
            at = fprintf (file, "\n%*s", column, "") - 1;
            gap = "";
        }
        at += fprintf (file, "%s%.*s", gap, word, text);
        text += word;
        gap = " ";
    }
    fputc ('\n', file);
}

/*  Returns the length of a paragraph. It ends at an empty line, and before an indented one. */
static size_t paragraph_size (const char *text)
{
    size_t size = strcspn (text, "\n");
    while (size && text[size] && text[size + 1] && !strchr (" \n", text[size + 1]))
        size += 1 + strcspn (text + size + 1, "\n");
    return size;
}

static void print_text (const char *text, int column, FILE *file)
{
    while (*text) {
        size_t size = paragraph_size (text);
        print_paragraph (text, size, column, file);
        text += size + (text[size] == '\n');
    }
}

help_text_t help_describe_option (const option_t *option)
{
    help_text_t help;
    char *text = help.text;
    int used = snprintf (text, sizeof (help), "%s", option->doc);
    if (option->def && *option->def)
        used += snprintf (text + used, sizeof (help) - (size_t)used, " Default: %s.", option->def);
    for (size_t i = 0; i < 2 && option->environment[i]; i++)
        used += snprintf (text + used, sizeof (help) - (size_t)used, "%s%s", i ? ", " : " [",
                          option->environment[i]);
    if (option->environment[0])
        snprintf (text + used, sizeof (help) - (size_t)used, "]");
    return help;
}

static void print_option (const option_t *option, FILE *file)
{
    char letter[8] = "    ";
    if (option->letter)
        snprintf (letter, sizeof (letter), "-%c, ", option->letter);
    int column = fprintf (file, "  %s--%s%s%s", letter, option->name, option->argument ? " " : "",
                          option->argument ? option->argument : "");
    if (column + 2 > COLUMN) /* the text begins on the next line */
        column = fprintf (file, "\n") - 1;
    fprintf (file, "%*s", COLUMN - column, "");
    print_text (help_describe_option (option).text, COLUMN, file);
}

static void print_options (const option_t *table, FILE *file)
{
    const char *group = NULL;
    fputs ("\nOptions:\n", file);
    for (const option_t *option = table; option->name; option++) {
        if (option->group && option->group != group) {
            if (!group)
                print_option (&help_option, file);
            fprintf (file, "\n%s:\n", option->group);
        }
        group = option->group;
        print_option (option, file);
    }
    if (!group)
        print_option (&help_option, file);
}

void help_print_command (const command_t *command, FILE *file)
{
    fprintf (file, "%s.\n\nUsage: nexus %s [OPTIONS]%s%s\n", command->summary, command->name,
             command->arguments ? " " : "", command->arguments ? command->arguments : "");
    if (command->details) {
        fputc ('\n', file);
        print_text (command->details, 0, file);
    }
    print_options (command->options, file);
    fputs ("\nExample:\n", file);
    for (const char *line = command->example; *line; line++) {
        size_t size = strcspn (line, "\n");
        fprintf (file, "  %.*s\n", (int)size, line);
        line += size - !line[size];
    }
}
