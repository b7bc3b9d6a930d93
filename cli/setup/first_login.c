/*  first_login - logs in the user who has set up a master, and keeps all other logins */
#include "cli/setup/first_login.h"

#include "cli/client/client.h"
#include "cli/client/files.h"
#include "cli/client/server_authority.h"
#include "cli/common/command.h"
#include "cli/setup/context.h"

#include <ctype.h>
#include <dirent.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PATIENCE_MS = 3000 };

typedef enum { LOGIN_OTHER, LOGIN_REJECTED, LOGIN_WORKS } login_state_t; /* the best one last */

static login_state_t try_login (const cluster_access_t *access)
{
    arena_t arena;
    caller_info_t caller;
    nexus_error_t error;
    login_state_t state = LOGIN_OTHER;
    client_t *client = client_new_for (access, &error);
    if (!client)
        return state;
    arena_init (&arena, 1 << 20, NULL, 0);
    client_set_patience (client, PATIENCE_MS);
    client_set_stale (client, true);
    if (!client_fetch (client, "/api/v1/caller", NULL, &caller_info_record, &arena, &caller,
                       &error))
        state = caller.role == API_ADMIN ? LOGIN_WORKS : LOGIN_OTHER;
    else if (error.code == NEXUS_DENIED && client_problem (client)->code)
        state = LOGIN_REJECTED;
    client_destroy (&client);
    arena_reset (&arena);
    return state;
}

static login_state_t try_context (const char *context, const char *fingerprint)
{
    char dir[1024], stored[FINGERPRINT_SIZE + 1];
    cluster_access_t access = {.endpoint_count = 0};
    nexus_error_t error;
    bool same = !cluster_access_context_dir (context, dir, &error) &&
                !cluster_access_read (dir, &access, &error) &&
                !server_authority_stored (&access, stored, &error) &&
                strcmp (stored, fingerprint) == 0;
    login_state_t state = same ? try_login (&access) : LOGIN_OTHER;
    explicit_bzero (access.token, sizeof (access.token));
    return state;
}

/*  Finds the best context for the cluster. ret_name is of no use with LOGIN_OTHER. */
static login_state_t find_context (const cluster_access_t *access, char ret_name[64])
{
    char base[1024], fingerprint[FINGERPRINT_SIZE + 1];
    nexus_error_t error;
    if (cluster_access_context_dir (CONTEXT_DEFAULT, base, &error) ||
        server_authority_stored (access, fingerprint, &error))
        return LOGIN_OTHER;
    login_state_t best = try_context (CONTEXT_DEFAULT, fingerprint);
    (void)snprintf (ret_name, 64, "%s", CONTEXT_DEFAULT);
    DIR *contexts = opendir (base);
    for (const struct dirent *entry;
         contexts && best != LOGIN_WORKS && (entry = readdir (contexts));) {
        login_state_t state = try_context (entry->d_name, fingerprint);
        if (state > best) {
            best = state;
            (void)snprintf (ret_name, 64, "%.63s", entry->d_name);
        }
    }
    if (contexts)
        closedir (contexts);
    return best;
}

bool first_login_works (const cluster_access_t *access)
{
    char name[64];
    return find_context (access, name) == LOGIN_WORKS;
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
    *name = 0;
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
    int rc = file_read (access->authority, 1 << 20, &pem, error) || file_make_dirs (dir, error) ||
             file_write (file, pem.data, pem.size, error) ||
             cluster_access_write (dir, access, error);
    buffer_free (&pem);
    return rc ? -1 : 0;
}

int first_login_store (const cluster_access_t *access, const char *host, nexus_error_t *error)
{
    char name[64], dir[1024], in_use[1024];
    login_state_t state = find_context (access, name);
    if (cluster_access_context_dir (NULL, in_use, error) ||
        (state == LOGIN_OTHER ? choose_context (host, name, dir, error)
                              : cluster_access_context_dir (name, dir, error)) ||
        (state != LOGIN_WORKS && store (access, dir, error)))
        return -1;
    bool switches = strcmp (dir, in_use) != 0;
    if (switches && context_use (name, error))
        return -1;
    if (switches)
        printf ("You are logged in as admin, in the %scontext %s. nexus context lists your "
                "other clusters.\n",
                state == LOGIN_OTHER ? "new " : "", name);
    else
        printf ("You are logged in as admin: try nexus status.\n");
    context_warn (dir);
    return 0;
}
