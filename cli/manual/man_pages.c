/*  man_pages - writes the manual pages from the table of commands, in the format of groff_man(7) */
#include "cli/manual/man_pages.h"

#include "cli/common/command.h"
#include "cli/manual/exit_codes.h"
#include "cli/common/help.h"
#include "nexus_version.h"

#include <ctype.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

/*  ---- text ---------------------------------------------------------------------------------- */

/*  Prints text so that roff shows it as it is, and a shell accepts what is copied from the page. */
static void print_text (const char *text, FILE *file)
{
    static const char *const escapes[UCHAR_MAX + 1] = {
        ['\\'] = "\\e",  ['-'] = "\\-",   ['\''] = "\\(aq", ['"'] = "\\(dq",
        ['`'] = "\\(ga", ['~'] = "\\(ti", ['^'] = "\\(ha"};
    for (const char *at = text; *at; at++) {
        if (*at == '.' && (at == text || at[-1] == '\n'))
            fputs ("\\&", file);
        if (escapes[(unsigned char)*at])
            fputs (escapes[(unsigned char)*at], file);
        else
            fputc (*at, file);
    }
}

static void print_between (const char *before, const char *text, const char *after, FILE *file)
{
    fputs (before, file);
    print_text (text, file);
    fputs (after, file);
}

typedef struct {
    char text[100];
} page_name_t;

/*  command is NULL for the page of the whole program. */
static page_name_t page_name (const command_t *command)
{
    page_name_t name;
    snprintf (name.text, sizeof (name.text), "nexus%s%s", command ? "-" : "",
              command ? command->name : "");
    for (char *space; (space = strchr (name.text, ' '));)
        *space = '-';
    return name;
}

static void print_head (const command_t *command, const char *summary, FILE *file)
{
    page_name_t title = page_name (command);
    for (char *at = title.text; *at; at++)
        *at = (char)toupper ((unsigned char)*at);
    print_between (".TH ", title.text,
                   " 1 \"\" \"Nexus " NEXUS_VERSION "\" \"Nexus manual\"\n.nh\n.ad l\n", file);
    print_between (".SH NAME\n", page_name (command).text, " \\- ", file);
    print_between ("", summary, "\n", file);
}

/*  ---- a command ------------------------------------------------------------------------------ */

static void print_option (const option_t *option, FILE *file)
{
    fputs (".TP\n", file);
    if (option->letter)
        fprintf (file, "\\fB\\-%c\\fR, ", option->letter);
    print_between ("\\fB\\-\\-", option->name, "\\fR", file);
    if (option->argument)
        print_between (" \\fI", option->argument, "\\fR", file);
    print_between ("\n", help_describe_option (option).text, "\n", file);
}

static void print_options (const option_t *table, FILE *file)
{
    const char *group = NULL;
    fputs (".SH OPTIONS\n", file);
    print_option (&help_option, file);
    for (const option_t *option = table; option->name; option++) {
        if (option->group && (!group || strcmp (option->group, group) != 0))
            print_between (".SS ", option->group, "\n", file);
        group = option->group;
        print_option (option, file);
    }
}

/*  Returns whether both names begin with the same word. */
static bool is_related (const command_t *a, const command_t *b)
{
    size_t size = strcspn (a->name, " ");
    return size == strcspn (b->name, " ") && strncmp (a->name, b->name, size) == 0;
}

static void print_command (const command_t *command, FILE *file)
{
    print_head (command, command->summary, file);
    print_between (".SH SYNOPSIS\n\\fBnexus ", command->name, "\\fR [\\fIOPTIONS\\fR]", file);
    if (command->arguments)
        print_between (" \\fI", command->arguments, "\\fR", file);
    print_between ("\n.SH DESCRIPTION\n", command->summary, ".\n", file);
    if (command->details)
        print_between (".PP\n", command->details, "\n", file);
    print_options (command->options, file);
    print_between (".SH EXAMPLES\n.EX\n", command->example, "\n.EE\n", file);
    fputs (".SH SEE ALSO\n\\fBnexus\\fR(1)", file);
    for (size_t i = 0; i < commands_count; i++)
        if (commands[i] != command && is_related (commands[i], command))
            print_between (",\n\\fB", page_name (commands[i]).text, "\\fR(1)", file);
    fputc ('\n', file);
}

/*  ---- the program ---------------------------------------------------------------------------- */

static void print_program (FILE *file)
{
    print_head (NULL, "One training cluster out of scattered machines", file);
    fputs (".SH SYNOPSIS\n\\fBnexus\\fR \\fICOMMAND\\fR [\\fIOPTIONS\\fR] [\\fIARGUMENTS\\fR]\n"
           ".SH DESCRIPTION\n" HELP_DESCRIPTION "\n"
           "This program runs its masters and workers, and sends requests to them.\n.PP\n"
           "The value of an option comes from the command line, or else from the environment\n"
           "variable that its description names in brackets.\n" HELP_UNITS "\n"
           ".SH COMMANDS\n",
           file);
    for (size_t i = 0; i < commands_count; i++) {
        /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): the table has no NULL */
        if (commands[i]->section)
            print_between (".SS ", commands[i]->section, "\n", file);
        print_between (".TP\n\\fB", page_name (commands[i]).text, "\\fR(1)\n", file);
        print_between ("", commands[i]->summary, ".\n", file);
    }
    fputs (".SH EXIT STATUS\n", file);
    for (size_t i = 0; i < exit_codes_count; i++) {
        fprintf (file, ".TP\n%d\n", exit_codes[i].code);
        print_between ("", exit_codes[i].meaning, "\n", file);
    }
    fputs (".SH SEE ALSO\n\\fBnexus reference\\fR prints all fields of job files and configuration "
           "files, and the API.\n",
           file);
}

static int write_page (const char *dir, const command_t *command, nexus_error_t *error)
{
    char path[PATH_MAX + sizeof (page_name_t)];
    snprintf (path, sizeof (path), "%s/%s.1", dir, page_name (command).text);
    FILE *file = fopen (path, "we");
    if (file && command)
        print_command (command, file);
    else if (file)
        print_program (file);
    bool failed = !file || ferror (file);
    if ((file && fclose (file)) || failed)
        return nexus_error_set (error, NEXUS_IO, "cannot write %.300s: %s", path, strerror (errno));
    return 0;
}

int man_pages_write (const char *dir, nexus_error_t *error)
{
    if (mkdir (dir, 0777) && errno != EEXIST)
        return nexus_error_set (error, NEXUS_IO, "cannot create the directory \"%.300s\": %s", dir,
                                strerror (errno));
    for (size_t i = 0; i < commands_count; i++)
        if (write_page (dir, commands[i], error))
            return -1;
    return write_page (dir, NULL, error);
}
