/*  ignore - which files stay behind when a folder travels with a job */
#include "cli/client/ignore.h"

#include "runtime/utf8.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 1 << 20 };

/*  ---- patterns ---------------------------------------------------------------------------- */

static bool match_name (const char *pattern, size_t pattern_size, const char *name, size_t size)
{
    char texts[2][NAME_MAX + 1] = {"", ""};
    if (pattern_size > NAME_MAX || size > NAME_MAX)
        return false;
    memcpy (texts[0], pattern, pattern_size);
    memcpy (texts[1], name, size);
    return fnmatch (texts[0], texts[1], 0) == 0;
}

/*  Compares name by name. "**" stands for any number of names; at the end, for at least one. */
static bool match_path (const char *pattern, const char *path)
{
    for (;; pattern++, path++) {
        size_t pattern_size = strcspn (pattern, "/"), size = strcspn (path, "/");
        if (pattern_size == 2 && memcmp (pattern, "**", 2) == 0) {
            if (!pattern[2])
                return true;
            for (; !match_path (pattern + 3, path); path++)
                if (!*(path += strcspn (path, "/")))
                    return false;
            return true;
        }
        if (!match_name (pattern, pattern_size, path, size))
            return false;
        pattern += pattern_size;
        path += size;
        if (!*pattern || !*path)
            return !*pattern && !*path;
    }
}

static bool rule_matches (const ignore_rule_t *rule, const char *path, bool is_folder)
{
    if (rule->folder_only && !is_folder)
        return false;
    if (rule->is_path)
        return match_path (rule->pattern, path);
    const char *slash = strrchr (path, '/');
    return fnmatch (rule->pattern, slash ? slash + 1 : path, 0) == 0;
}

const ignore_rule_t *ignore_find (const ignore_t *self, const char *path, bool is_folder)
{
    for (; self; self = self->above)
        for (size_t i = self->rules.count; i-- > 0;)
            if (rule_matches (&self->rules.items[i], path + self->folder_size, is_folder))
                return &self->rules.items[i];
    return NULL;
}

bool ignore_matches (const ignore_t *self, const char *path, bool is_folder)
{
    const ignore_rule_t *rule = ignore_find (self, path, is_folder);
    return rule && !rule->keeps;
}

/*  ---- the file ------------------------------------------------------------------------------ */

char *ignore_read (const char *path, const char **ret_problem)
{
    int fd = open (path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 && (errno == ENOENT || errno == ENOTDIR))
        return memory_copy_text ("");
    char *data = fd < 0 ? NULL : memory_new (FILE_BYTES_MAX + 1), *text = NULL;
    ssize_t size = data ? read (fd, data, FILE_BYTES_MAX + 1) : -1;
    if (size < 0)
        *ret_problem = strerror (errno);
    else if (size > FILE_BYTES_MAX)
        *ret_problem = "this file is longer than 1 MiB";
    else if (utf8_find_bad_line (data, (size_t)size))
        *ret_problem = UTF8_EXPECTED;
    else
        text = memory_copy_text (data + utf8_mark_size (data, (size_t)size));
    if (fd >= 0)
        close (fd);
    free (data);
    return text;
}

/*  Ends the line after its last character that is not white space. */
static void trim (char *line)
{
    size_t size = strlen (line);
    while (size && strchr (" \t\r", line[size - 1]) && !(size > 1 && line[size - 2] == '\\'))
        line[--size] = 0;
}

static void add_rule (ignore_t *self, char *line)
{
    ignore_rule_t rule = {.keeps = *line == '!'};
    trim (line);
    line += rule.keeps;
    if (!*line || (*line == '#' && !rule.keeps))
        return;
    char *end = line + strlen (line) - 1;
    rule.folder_only = *end == '/';
    if (rule.folder_only)
        *end = 0;
    rule.is_path = strchr (line, '/') != NULL;
    rule.pattern = line + (*line == '/');
    if (*rule.pattern)
        *array_add (&self->rules) = rule;
}

ignore_t *ignore_new (const char *text, size_t folder_size, const ignore_t *above)
{
    ignore_t *self = memory_new (sizeof (*self));
    self->above = above;
    self->folder_size = folder_size;
    self->text = memory_copy_text (text);
    char *rest = self->text;
    for (char *line; (line = strsep (&rest, "\r\n"));)
        add_rule (self, line);
    return self;
}

void ignore_destroy (ignore_t **self_p)
{
    ignore_t *self = *self_p;
    if (!self)
        return;
    array_free (&self->rules);
    free (self->text);
    free (self);
    *self_p = NULL;
}

const char *ignore_find_global (arena_t *arena)
{
    char path[PATH_MAX] = "";
    /* NOLINTNEXTLINE(cert-env33-c,bugprone-command-processor): the command is a constant */
    FILE *git = popen ("git config --global --includes --path core.excludesFile 2>/dev/null", "re");
    const bool is_set = git && fgets (path, sizeof (path), git);
    if (git)
        (void)pclose (git);
    if (is_set)
        return arena_strndup (arena, path, strcspn (path, "\n"));
    const char *config = getenv ("XDG_CONFIG_HOME");
    const char *home = getenv ("HOME");
    return config && *config ? arena_printf (arena, "%s/git/ignore", config)
                             : arena_printf (arena, "%s/.config/git/ignore", home ? home : "");
}
