/*  job_image - checks and splits the name and the digest of a job's image */
#include "actors/protocol/rules/job_image.h"

#include <stdlib.h>
#include <string.h>

#define DIGITS   "0123456789"
#define LOWER    DIGITS "abcdefghijklmnopqrstuvwxyz"
#define ANY_CASE LOWER "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

enum { DIGEST_DIGITS = 64, TAG_MAX = 128 };

/*  Moves past the prefix, if the text has it. */
static bool skip (const char **text, const char *prefix)
{
    const bool has = strncmp (*text, prefix, strlen (prefix)) == 0;
    *text += has ? strlen (prefix) : 0;
    return has;
}

/*  Moves past these characters, and returns their number. */
static size_t skip_all (const char **text, const char *characters)
{
    const size_t count = strspn (*text, characters);
    *text += count;
    return count;
}

bool job_image_is_digest (const char *text)
{
    return skip (&text, IMAGE_DIGEST_PREFIX) &&
           skip_all (&text, DIGITS "abcdef") == DIGEST_DIGITS && !*text;
}

static bool skip_words (const char **at, const char *letters, bool is_path)
{
    while (skip_all (at, letters))
        if (!skip (at, ".") && !skip_all (at, "-") &&
            !(is_path && (skip (at, "/") || skip (at, "__") || skip (at, "_"))))
            return true;
    return false;
}

static bool skip_registry (const char **at)
{
    if (skip (at, "[") ? !skip_all (at, DIGITS "abcdefABCDEF:") || !skip (at, "]")
                       : !skip_words (at, ANY_CASE, false))
        return false;
    if (skip (at, ":")) {
        const unsigned long port = strtoul (*at, NULL, 10);
        if (!skip_all (at, DIGITS) || !port || port > UINT16_MAX)
            return false;
    }
    return skip (at, "/");
}

/*  Returns what is expected in place of the first wrong part, or NULL. */
static const char *find_fault (const char *at)
{
    (void)skip (&at, "docker://");
    if (strstr (at, "://"))
        return "a name such as ghcr.io/team/image:tag, not a URL";
    const size_t first = strcspn (at, "/");
    if (at[first] && strcspn (at, ".:") < first && !skip_registry (&at))
        return "a registry as HOST or HOST:PORT before the first '/'";
    if (!skip_words (&at, LOWER, true) || (*at && *at != ':' && *at != '@'))
        return "a name of lowercase letters and digits, with '/', '.', '_' or '-' between them";
    if (skip (&at, ":") && (!strspn (at, ANY_CASE "_") ||
                            skip_all (&at, ANY_CASE "_.-") > TAG_MAX || (*at && *at != '@')))
        return "a tag of up to 128 letters, digits, '_', '.' and '-' after ':'";
    return skip (&at, "@") && !job_image_is_digest (at)
               ? "sha256: and 64 lowercase hex digits after '@'"
               : NULL;
}

void job_image_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    if (!job_has_image (spec))
        return;
    const char *expected = find_fault (spec->image), *sign = strchr (spec->image, '@');
    if (sign && strchr (sign, '/')) /* the error must not repeat a password */
        record_fault (faults, arena, "image", 0,
                      "expected no login in the name: put USER:PASSWORD into the secret "
                      "REGISTRY_LOGIN");
    else if (expected)
        record_fault (faults, arena, "image", 0, "expected %s; found \"%.100s\"", expected,
                      spec->image);
}

bool job_image_takes_digest (const job_t *job, const char *text)
{
    return job_has_image (&job->spec) && !*job->image_digest && text && job_image_is_digest (text);
}

image_name_t job_image_split (const char *name, arena_t *arena)
{
    char *digest = arena_strdup (arena, strncmp (name, "docker://", 9) ? name : name + 9);
    char *repository = strsep (&digest, "@"), *slash = strrchr (repository, '/');
    char *tag = slash ? slash : repository;
    strsep (&tag, ":");
    const char *first = arena_strndup (arena, repository, slash ? strcspn (repository, "/") : 0);
    const char *host = arena_strndup (arena, first, strcspn (first, ":"));
    const bool is_local = !strcmp (host, "localhost") || !strcmp (host, "127.0.0.1");
    return (image_name_t){.registry = is_local || strpbrk (first, ".:") ? first : "docker.io",
                          .repository = repository,
                          .tag = tag ? tag : "latest",
                          .digest = digest ? digest : "",
                          .is_local = is_local};
}
