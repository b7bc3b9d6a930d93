/*  tool_files - reads the files of pip, uv, conda and NCCL as variables */
#include "actors/executor/settings/tool_files.h"

#include <ctype.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <unistd.h>
#include <yaml.h>

#define COUNT(table) (sizeof (table) / sizeof (*(table)))
#define BLANKS       " \t\r"
#define KEY_LETTERS  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"

enum { FILE_BYTES_MAX = 65536 };

typedef struct {
    const char *prefix, *whole;
    const char *sections[3]; /* a later one wins */
    const char *gaps;        /* between the words of a value; the first is that of its variable */
    const char *files[8];    /* a later one wins */
    bool is_yaml;
} tool_t;

/* clang-format off */
static const tool_t tools[] = {
    {"PIP_", "PIP_CONFIG_FILE", {"[global]", "[install]"}, BLANKS,
     {"/etc/xdg/pip/pip.conf", "/etc/pip.conf", "HOME/.pip/pip.conf", "XDG_CONFIG_HOME/pip/pip.conf",
      "CONDA_PREFIX/pip.conf", "VIRTUAL_ENV/pip.conf"}},
    {"UV_", "UV_CONFIG_FILE", {"", "[[index]]", "[pip]"}, BLANKS ",[]\"'",
     {"/etc/uv/uv.toml", "/etc/xdg/uv/uv.toml", "XDG_CONFIG_HOME/uv/uv.toml"}},
    {"CONDA_", "CONDARC", {""}, "," BLANKS "\n",
     {"/etc/conda/.condarc", "/etc/conda/condarc", "XDG_CONFIG_HOME/conda/.condarc", "XDG_CONFIG_HOME/conda/condarc",
      "HOME/.conda/.condarc", "HOME/.condarc", "HOME/.mambarc"}, .is_yaml = true},
    {"", "NCCL_CONF_FILE", {""}, BLANKS, {"HOME/.nccl.conf"}}};
/* clang-format on */

/*  ---- one file ------------------------------------------------------------------------------- */

typedef struct {
    const char *section; /* the options of one section have the same pointer */
    const char *key;
    char *value;
} option_t;

typedef ARRAY (option_t) options_t;

/*  Returns an empty text if there is no such file. place: absolute, or it begins with the name of a variable. */
static char *read_text (const char *place, const char **ret_path, arena_t *arena)
{
    const char *rest = strchr (place, '/');
    const char *folder = getenv (arena_strndup (arena, place, (size_t)(rest - place)));
    if ((!folder || !*folder) && !strncmp (place, "XDG", 3) && getenv ("HOME"))
        folder = arena_printf (arena, "%s/.config", getenv ("HOME"));
    *ret_path = folder && *folder ? arena_printf (arena, "%s%s", folder, rest) : place;
    const int fd = **ret_path == '/' ? open (*ret_path, O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1;
    char *text = arena_alloc (arena, fd < 0 ? 1 : FILE_BYTES_MAX + 1);
    if (fd >= 0) {
        (void)!read (fd, text, FILE_BYTES_MAX);
        close (fd);
    }
    return text;
}

static void cut_comment (char *line)
{
    char *at = line;
    while (*at && (*at != '#' || (at > line && !strchr (BLANKS, at[-1]))))
        at++;
    *at = 0;
}

/*  Reads INI and TOML. A line continues a value if it is indented more than its key, or if it has no key. */
static options_t parse_lines (char *text, arena_t *arena)
{
    options_t options = {0};
    const char *section = "";
    option_t *last = NULL;
    size_t last_indent = 0;
    while (text) {
        char *line = strsep (&text, "\n");
        const size_t indent = strspn (line, BLANKS);
        line += indent;
        cut_comment (line);
        const size_t size = isalpha ((unsigned char)*line) ? strspn (line, KEY_LETTERS) : 0;
        char *sign = line + size + strspn (line + size, BLANKS);
        if (*line == ';')
            continue;
        if (*line == '[' && !strpbrk (line, "\"',:")) {
            section = arena_strndup (arena, line, strcspn (line, BLANKS));
            last = NULL;
        } else if (size && *sign && strchr ("=:", *sign) && (!last || indent <= last_indent)) {
            last = array_add (&options);
            *last = (option_t){section, arena_strndup (arena, line, size), sign + 1};
            last_indent = indent;
        } else if (last) { /* the value grows in place, over what has been read */
            char *end = last->value + strlen (last->value);
            memmove (end + 1, line, strlen (line) + 1);
            *end = ' ';
        }
    }
    return options;
}

/*  Returns a scalar, or the scalars of a list. "{" stands for anything else, as it does in TOML. */
static char *join_words (yaml_document_t *file, int index, bool may_be_list, arena_t *arena)
{
    const yaml_node_t *node = yaml_document_get_node (file, index);
    if (node->type == YAML_SCALAR_NODE)
        return arena_strdup (arena, (const char *)node->data.scalar.value);
    if (node->type != YAML_SEQUENCE_NODE || !may_be_list)
        return arena_strdup (arena, "{");
    char *words = arena_strdup (arena, "");
    for (auto item = node->data.sequence.items.start; item < node->data.sequence.items.top; item++)
        words = arena_printf (arena, "%s %s", words, join_words (file, *item, false, arena));
    return words;
}

/*  A file that is no YAML has no options; conda refuses it, too. */
static options_t parse_yaml (const char *text, arena_t *arena)
{
    options_t options = {0};
    yaml_parser_t parser;
    yaml_document_t file = {0};
    if (!yaml_parser_initialize (&parser))
        return options;
    yaml_parser_set_input_string (&parser, (const yaml_char_t *)text, strlen (text));
    const yaml_node_t *root =
        yaml_parser_load (&parser, &file) ? yaml_document_get_root_node (&file) : NULL;
    if (root && root->type == YAML_MAPPING_NODE)
        for (auto at = root->data.mapping.pairs.start; at < root->data.mapping.pairs.top; at++)
            *array_add (&options) = (option_t){"", join_words (&file, at->key, false, arena),
                                               join_words (&file, at->value, true, arena)};
    yaml_document_delete (&file);
    yaml_parser_delete (&parser);
    return options;
}

static bool has_flag (const options_t *options, const char *section, const char *key)
{
    for (size_t i = 0; i < options->count; i++)
        if (options->items[i].section == section && !strcmp (options->items[i].key, key))
            return strstr (options->items[i].value, "true");
    return false;
}

/*  Returns the variable for an option, or NULL. */
static const char *name_variable (const tool_t *tool, const options_t *options,
                                  const option_t *option, arena_t *arena)
{
    if (!strcmp (option->section, "[[index]]"))
        return strcmp (option->key, "url") != 0 || has_flag (options, option->section, "explicit")
                   ? NULL
               : has_flag (options, option->section, "default") ? "UV_INDEX_URL"
                                                                : "UV_INDEX";
    char *name = arena_printf (arena, "%s%s", tool->prefix, option->key);
    for (char *at = name; *at; at++)
        *at = (char)(*at == '-' ? '_' : toupper ((unsigned char)*at));
    return strcmp (name, "UV_ALLOW_INSECURE_HOST") ? name : "UV_INSECURE_HOST";
}

/*  ---- values --------------------------------------------------------------------------------- */

/*  conda has its token in the path. A proxy may lack the scheme. */
bool tool_files_is_private (const char *value)
{
    return !fnmatch ("@(*://*[@?]*|*://*/t/*|[!/]*:*@*)", value, FNM_EXTMATCH);
}

/*  Returns true if the owner's tools log in at the host of this URL. */
static bool is_in_netrc (const char *url, arena_t *arena)
{
    const char *host = strstr (url, "://"), *path, *before = "";
    if (!host)
        return false;
    host = arena_strndup (arena, host + 3, strcspn (host + 3, ":/"));
    for (char *rest = read_text ("HOME/.netrc", &path, arena); rest;) {
        const char *word = strsep (&rest, BLANKS "\n");
        if (*word && !strcmp (before, "machine") && !strcmp (word, host))
            return true;
        before = *word ? word : before;
    }
    return false;
}

/*  Sets the value as a variable has it. It stays empty if it needs a password. */
static void take_value (setting_t *setting, const tool_t *tool, char *text, arena_t *arena)
{
    const char *home = getenv ("HOME");
    const bool is_list = setting->kind == SETTING_SOURCE;
    const char gap = (char)(!strcmp (setting->name, "UV_FIND_LINKS") ? ','
                            : is_list                                ? *tool->gaps
                                                                     : ' ');
    if (is_list && strchr (text, '{'))
        setting->kind = SETTING_UNSUPPORTED;
    /*  A password may contain what also separates words, such as a comma. */
    setting->has_password =
        setting->kind >= SETTING_PLAIN && tool_files_is_private (text + strspn (text, tool->gaps));
    while (text && setting->kind >= SETTING_PLAIN) {
        const char *word = strsep (&text, tool->gaps);
        if (!*word)
            continue;
        if (home && !strncmp (word, "~/", 2))
            word = arena_printf (arena, "%s%s", home, word + 1);
        setting->has_password |= tool_files_is_private (word) || is_in_netrc (word, arena);
        setting->value =
            *setting->value ? arena_printf (arena, "%s%c%s", setting->value, gap, word) : word;
    }
    if (setting->has_password)
        setting->value = "";
}

/*  ---- the whole ------------------------------------------------------------------------------ */

/*  A variable wins over all files, and a later file over an earlier one. But uv adds up its indexes. */
static void upsert (setting_list_t *list, setting_t setting, arena_t *arena)
{
    const bool adds = !strcmp (setting.name, "UV_INDEX");
    for (size_t i = 0; i < list->count; i++) {
        setting_t *old = &list->items[i];
        if (strcmp (old->name, setting.name) != 0 ||
            (adds && old->file && (!*old->value || !*setting.value)))
            continue;
        if (adds)
            setting.value = arena_printf (arena, "%s %s", old->value, setting.value);
        if (old->file)
            *old = setting;
        return;
    }
    *array_add (list) = setting;
}

static void read_file (const tool_t *tool, const char *place, arena_t *arena, setting_list_t *list)
{
    const char *path;
    char *text = read_text (place, &path, arena);
    options_t options = tool->is_yaml ? parse_yaml (text, arena) : parse_lines (text, arena);
    for (size_t k = 0; k < COUNT (tool->sections) && tool->sections[k]; k++)
        for (size_t i = 0; i < options.count; i++) {
            const option_t *option = &options.items[i];
            const char *name = name_variable (tool, &options, option, arena);
            if (!name || strcmp (option->section, tool->sections[k]) != 0)
                continue;
            setting_t setting = {name, "",          setting_find_kind (name),
                                 path, option->key, tool->whole};
            if (!setting.kind ||
                (setting.kind >= SETTING_OF_WORKER && setting.kind < SETTING_PLAIN))
                setting.kind = SETTING_PERSONAL;
            take_value (&setting, tool, option->value, arena);
            upsert (list, setting, arena);
            /*  mamba reads the files of conda, but most of its variables have another prefix. */
            setting.name = arena_printf (arena, "MAMBA_%s", name + strlen (tool->prefix));
            if (*setting.value && *tool->prefix == 'C' && setting_find_kind (setting.name))
                upsert (list, setting, arena);
        }
    array_free (&options);
}

void tool_files_read (bool with_system, arena_t *arena, setting_list_t *list)
{
    for (const tool_t *tool = tools; tool < tools + COUNT (tools); tool++)
        for (size_t i = 0; i < COUNT (tool->files) && tool->files[i] && !getenv (tool->whole); i++)
            if (with_system || *tool->files[i] != '/')
                read_file (tool, tool->files[i], arena, list);
}
