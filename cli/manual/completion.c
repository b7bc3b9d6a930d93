/*  completion - nexus completion: completes commands and options in a shell

    A shell asks "nexus completion -- WORD..." for each completion, so it always knows the commands of the
    installed program. The last word is the one to complete; it may be empty. */
#include "cli/common/command.h"

#include <stdio.h>
#include <string.h>
#include <sysexits.h>

/* clang-format off */
static const struct {
    const char *shell, *script;
} scripts[] = {
    { "bash",
      "_nexus() {\n"
      "    local IFS=$'\\n'\n"
      "    COMPREPLY=($(nexus completion -- \"${COMP_WORDS[@]:1:COMP_CWORD}\" 2>/dev/null | cut -f 1))\n"
      "}\n"
      "complete -o default -F _nexus nexus\n" },
    { "zsh",
      "#compdef nexus\n"
      "_nexus() {\n"
      "    local -a found\n"
      "    found=(\"${(@f)$(nexus completion -- \"${(@)words[2,CURRENT]}\" 2>/dev/null | tr '\\t' ':')}\")\n"
      "    if [[ -n $found ]]; then _describe nexus found; else _files; fi\n"
      "}\n"
      "# As a file in fpath, this script is the body of the first call.\n"
      "if [[ $funcstack[1] == _nexus ]]; then _nexus \"$@\"; else compdef _nexus nexus; fi\n" },
    { "fish",
      "function __nexus_complete\n"
      "    set -l found (nexus completion -- (commandline -opc)[2..] (commandline -ct) 2>/dev/null)\n"
      "    if count $found >/dev/null\n"
      "        printf '%s\\n' $found\n"
      "    else\n"
      "        __fish_complete_path (commandline -ct)\n"
      "    end\n"
      "end\n"
      "complete -c nexus -f -a '(__nexus_complete)'\n" },
};
/* clang-format on */

/*  ---- candidates ------------------------------------------------------------------ */

/*  Returns what follows the words in the command's name: "list" for "job list" after "job"; "" if the
    words are the whole name; NULL if they begin another command. */
static const char *rest_of_name (const char *name, int count, char **words)
{
    for (int i = 0; i < count; i++) {
        size_t size = strcspn (name, " ");
        if (strlen (words[i]) != size || strncmp (name, words[i], size) != 0)
            return NULL;
        name += size + (name[size] == ' ');
        if (!*name)
            return i + 1 == count ? "" : NULL;
    }
    return name;
}

/*  Prints the next words of all commands that begin with these words. A group has several commands, which
    follow each other. */
static void print_commands (int count, char **words)
{
    const char *before = "", *typed = words[count - 1];
    for (size_t i = 0; i < commands_count; i++) {
        const char *rest = rest_of_name (commands[i]->name, count - 1, words);
        size_t size = rest ? strcspn (rest, " ") : 0;
        bool repeated = size && strncmp (before, rest, size) == 0 && strchr (" ", before[size]);
        if (!size || repeated || strncmp (rest, typed, strlen (typed)) != 0)
            continue;
        printf ("%.*s\t%s\n", (int)size, rest, rest[size] ? "" : commands[i]->summary);
        before = rest;
    }
}

/*  Finds the command to which the words belong: the one with the longest name. */
static const command_t *find_command (int count, char **words)
{
    for (; count > 0; count--)
        for (size_t i = 0; i < commands_count; i++) {
            const char *rest = rest_of_name (commands[i]->name, count, words);
            if (rest && !*rest)
                return commands[i];
        }
    return NULL;
}

static void print_options (const command_t *command, const char *typed)
{
    for (const option_t *option = command->options; option && option->name; option++)
        if (strncmp (option->name, typed, strlen (typed)) == 0)
            printf ("--%s\t%.*s\n", option->name, (int)strcspn (option->doc, ".:"), option->doc);
}

static void print_candidates (int count, char **words)
{
    const char *typed = words[count - 1];
    const command_t *command = find_command (count - 1, words);
    if (command && *typed == '-')
        print_options (command, typed + strspn (typed, "-"));
    else
        print_commands (count, words);
}

/*  ---- the command ------------------------------------------------------------------- */

static int run_completion (options_t *options)
{
    const char *shell = options_argument (options, 0);
    for (size_t i = 0; i < sizeof (scripts) / sizeof (scripts[0]); i++)
        if (strcmp (scripts[i].shell, shell) == 0) {
            fputs (scripts[i].script, stdout);
            return 0;
        }
    fprintf (stderr, "nexus: there is no completion for \"%s\"; expected bash, zsh or fish\n",
             shell);
    return EX_USAGE;
}

void completion_print (int argc, char **argv)
{
    if (argc > 0)
        print_candidates (argc, argv);
}

static const option_t completion_options[] = {{0}};
const command_t command_completion = {
    .section = "This program",
    .name = "completion",
    .arguments = "SHELL",
    .summary = "Print a script that completes commands",
    .details = "The script is for bash, zsh or fish. It completes commands and options.",
    .example = "source <(nexus completion bash)    # add this line to ~/.bashrc\n"
               "nexus completion fish > ~/.config/fish/completions/nexus.fish",
    .options = completion_options,
    .run = run_completion,
};
