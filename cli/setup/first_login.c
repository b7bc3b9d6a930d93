/*  first_login - logs in the user who has set up a master, and keeps all other logins */
#include "cli/setup/first_login.h"

#include "cli/command.h"
#include "cli/context.h"
#include "cli/files.h"
#include "cli/server_authority.h"

#include <ctype.h>
#include <dirent.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static bool is_for (const char *context, const char *fingerprint)
{
    char dir[1024], stored[FINGERPRINT_SIZE + 1];
    cluster_access_t access = {.endpoint_count = 0};
    nexus_error_t error;
    bool same = !cluster_access_context_dir (context, dir, &error) &&
                !cluster_access_read (dir, &access, &error) &&
                !server_authority_stored (&access, stored, &error) &&
                strcmp (stored, fingerprint) == 0;
    explicit_bzero (access.token, sizeof (access.token));
    return same;
}

bool first_login_exists (const cluster_access_t *access)
{
    char base[1024], fingerprint[FINGERPRINT_SIZE + 1];
    nexus_error_t error;
    if (cluster_access_context_dir (CONTEXT_DEFAULT, base, &error) ||
        server_authority_stored (access, fingerprint, &error))
        return false;
    bool found = is_for (CONTEXT_DEFAULT, fingerprint);
    DIR *contexts = opendir (base);
    for (const struct dirent *entry; contexts && !found && (entry = readdir (contexts));)
        found = is_for (entry->d_name, fingerprint);
    if (contexts)
        closedir (contexts);
    return found;
}

/*  name: NULL for the context in use. Returns 1 if it is free, 0 if not, or -1. */
static int check_free (const char *name, char dir[1024], nexus_error_t *error)
{
    char file[1100];
    if (cluster_access_context_dir (name, dir, error))
        return -1;
    snprintf (file, sizeof (file), "%s/client.yaml", dir);
    return access (file, F_OK) != 0;
}

/*  Finds a free context. name stays empty for the one in use. */
static int choose_context (const char *host, char name[64], char dir[1024], nexus_error_t *error)
{
    int is_free = check_free (NULL, dir, error);
    for (unsigned number = 1; !is_free; number++) {
        int size = snprintf (name, 64, "at-%.45s", host);
        for (char *at = name; *at; at++)
            *at = isalnum ((unsigned char)*at) || *at == '.' ? *at : '-';
        if (number > 1)
            snprintf (name + size, 12, "-%u", number);
        is_free = check_free (name, dir, error);
    }
    return is_free < 0 ? -1 : 0;
}

static int store (const cluster_access_t *access, const char *dir, nexus_error_t *error)
{
    char file[1100];
    buffer_t pem = {0};
    snprintf (file, sizeof (file), "%s/" CONTEXT_AUTHORITY, dir);
    int rc = command_read_file (access->authority, 1 << 20, &pem, error) ||
             file_make_dirs (dir, error) || file_write (file, pem.data, pem.size, error) ||
             cluster_access_write (dir, access, error);
    buffer_free (&pem);
    return rc ? -1 : 0;
}

int first_login_store (const cluster_access_t *access, const char *host, nexus_error_t *error)
{
    char name[64] = "", dir[1024];
    if (first_login_exists (access))
        return 0;
    if (choose_context (host, name, dir, error) || store (access, dir, error) ||
        (*name && context_use (name, error)))
        return -1;
    if (*name)
        printf ("You are logged in as admin, in the new context %s. nexus context lists your "
                "other clusters.\n",
                name);
    else
        printf ("You are logged in as admin: try nexus status in another terminal.\n");
    context_warn (dir);
    return 0;
}
