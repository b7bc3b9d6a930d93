/*  credentials - recognizes the files with passwords and keys. nexus/_client/credentials.py has the same rules. */
#include "storage/credentials.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <string.h>
#include <unistd.h>

enum { KEY_BYTES_MAX = 16384 };

static const char folders[] = ".@(ssh|aws|azure|gnupg|kube|kaggle)";
static const char files[] =
    "@(*.env|.env[._-]*|.envrc|[._]netrc|.git-credentials|.pypirc|.npmrc|.pgpass|.s3cfg|"
    "?(.)credentials?(.json)|client_secret*.json|kaggle.json|rclone.conf|secrets.@(toml|json|yaml|yml)|"
    "stored_tokens|*.p12|*.pfx|*.ppk)";
static const char templates[] = "*[._-]@(example|sample|template|dist)?(.env)";
static const char may_be_keys[] = "@(?(.)+([!.])|*.@(pem|key|json|asc))";

static bool matches (const char *pattern, const char *text)
{
    return fnmatch (pattern, text, FNM_EXTMATCH) == 0;
}

static bool has_private_key (int dir, const char *path)
{
    static const char mark[] = " PRIVATE KEY"; /* RFC 7468, OpenSSH and OpenPGP */
    char text[KEY_BYTES_MAX + 1];
    const int fd = openat (dir, path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    const ssize_t size = read (fd, text, KEY_BYTES_MAX);
    close (fd);
    text[size > 0 ? size : 0] = 0;
    return strstr (text, "-----BEGIN") && strstr (text, mark);
}

bool credentials_are_in (int dir, const char *path, const struct stat *status)
{
    const char *slash = strrchr (path, '/');
    const char *name = slash ? slash + 1 : path;
    if (S_ISDIR (status->st_mode))
        return matches (folders, name);
    if (matches (files, name))
        return !matches (templates, name);
    if (matches ("*[/.]huggingface/token", path))
        return true;
    return S_ISREG (status->st_mode) && status->st_size <= KEY_BYTES_MAX &&
           matches (may_be_keys, name) && has_private_key (dir, path);
}
