#include "transport/keyring.h"

#include "runtime/array.h"

#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define DOMAINS_MAX 16

typedef ARRAY (keyring_entry_t) entries_t;

/*  A credential that is not the ID of its node. */
typedef struct {
    record_key_t credential, key;
    bool announced; /* only the node itself has named it */
} alias_t;

typedef struct {
    char name[KEYRING_DOMAIN_MAX];
    entries_t entries;       /* ascending by key, without duplicates */
    ARRAY (alias_t) aliases; /* ascending by credential, without duplicates */
} domain_t;

struct keyring {
    pthread_rwlock_t lock;
    domain_t domains[DOMAINS_MAX];
    size_t domain_count;
    _Atomic uint64_t generation;
};

/*  ---- entries ---------------------------------------------------------------- */

static bool is_listed (const keyring_entry_t *entry, const record_key_t *credential)
{
    const record_key_t *current =
        record_key_is_zero (&entry->credential) ? &entry->key : &entry->credential;
    return record_key_equal (credential, current) ||
           (record_key_equal (credential, &entry->next_credential) &&
            !record_key_is_zero (credential));
}

bool keyring_entry_accepts (const keyring_entry_t *entry, const record_key_t *credential)
{
    return is_listed (entry, credential) ||
           (record_key_equal (credential, &entry->announced) && !record_key_is_zero (credential));
}

credentials_t keyring_entry_credentials (const keyring_entry_t *entry)
{
    credentials_t list = {.count = 0};
    if (!record_key_is_zero (&entry->announced) && !is_listed (entry, &entry->announced))
        list.items[list.count++] = entry->announced;
    if (!record_key_is_zero (&entry->next_credential))
        list.items[list.count++] = entry->next_credential;
    list.items[list.count++] =
        record_key_is_zero (&entry->credential) ? entry->key : entry->credential;
    return list;
}

static bool has_aliases (const keyring_entry_t *entry)
{
    return !record_key_is_zero (&entry->credential) ||
           !record_key_is_zero (&entry->next_credential) || !record_key_is_zero (&entry->announced);
}

/*  Gives an entry the announcement of the one that it replaces, if that still counts. */
static void keep_announcement (keyring_entry_t *entry, const keyring_entry_t *old)
{
    bool counts = old && is_listed (entry, &old->announcer);
    entry->announced = counts ? old->announced : (record_key_t){{0}};
    entry->announcer = counts ? old->announcer : (record_key_t){{0}};
}

/*  ---- the keyring ------------------------------------------------------------- */

keyring_t *keyring_new (void)
{
    keyring_t *self = memory_new (sizeof *self);
    pthread_rwlock_init (&self->lock, NULL);
    atomic_init (&self->generation, 1);
    return self;
}

void keyring_release (keyring_t **self_p)
{
    keyring_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (size_t i = 0; i < self->domain_count; i++) {
        array_free (&self->domains[i].entries);
        array_free (&self->domains[i].aliases);
    }
    pthread_rwlock_destroy (&self->lock);
    free (self);
}

static domain_t *find_domain (keyring_t *self, const char *name)
{
    for (size_t i = 0; i < self->domain_count; i++)
        if (strcmp (self->domains[i].name, name) == 0)
            return &self->domains[i];
    return NULL;
}

static domain_t *need_domain (keyring_t *self, const char *name, nexus_error_t *error)
{
    assert (*name && strlen (name) < KEYRING_DOMAIN_MAX);
    domain_t *domain = find_domain (self, name);
    if (domain)
        return domain;
    if (self->domain_count == DOMAINS_MAX) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "keyring: more than %d domains", DOMAINS_MAX);
        return NULL;
    }
    domain = &self->domains[self->domain_count++];
    strcpy (domain->name, name);
    return domain;
}

/*  Returns the position of the key, or where to insert it. */
static size_t position (const domain_t *domain, const record_key_t *key, bool *ret_found)
{
    size_t low = 0, high = domain->entries.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = record_key_compare (&domain->entries.items[middle].key, key);
        if (order == 0) {
            *ret_found = true;
            return middle;
        }
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *ret_found = false;
    return low;
}

static keyring_entry_t *find_entry (const domain_t *domain, const record_key_t *key)
{
    bool found = false;
    size_t at = domain ? position (domain, key, &found) : 0;
    return found ? &domain->entries.items[at] : NULL;
}

static int by_credential (const void *a, const void *b)
{
    const alias_t *left = a, *right = b;
    return record_key_compare (&left->credential, &right->credential);
}

/*  A node must not take the credential of another one by announcing it. */
static int by_credential_and_trust (const void *a, const void *b)
{
    const alias_t *left = a, *right = b;
    int order = by_credential (a, b);
    return order ? order : left->announced - right->announced;
}

static void index_aliases (domain_t *domain)
{
    domain->aliases.count = 0;
    for (size_t i = 0; i < domain->entries.count; i++) {
        const keyring_entry_t *entry = &domain->entries.items[i];
        credentials_t list = keyring_entry_credentials (entry);
        for (const record_key_t *at = list.items; at < list.items + list.count; at++)
            if (!record_key_equal (at, &entry->key))
                *array_add (&domain->aliases) = (alias_t){*at, entry->key, !is_listed (entry, at)};
    }
    alias_t *aliases = domain->aliases.items;
    size_t kept = 0;
    if (domain->aliases.count)
        qsort (aliases, domain->aliases.count, sizeof *aliases, by_credential_and_trust);
    for (size_t i = 0; i < domain->aliases.count; i++)
        if (kept == 0 || by_credential (&aliases[kept - 1], &aliases[i]) != 0)
            aliases[kept++] = aliases[i];
    domain->aliases.count = kept;
}

/*  The ID of a node is never the credential of another one, not even after its retirement. */
static const keyring_entry_t *find_holder (const domain_t *domain, const record_key_t *credential)
{
    const keyring_entry_t *entry = find_entry (domain, credential);
    if (entry)
        return keyring_entry_accepts (entry, credential) ? entry : NULL;
    const alias_t *alias =
        domain && domain->aliases.count
            ? bsearch (&(alias_t){.credential = *credential}, domain->aliases.items,
                       domain->aliases.count, sizeof (alias_t), by_credential)
            : NULL;
    return alias ? find_entry (domain, &alias->key) : NULL;
}

static void changed (keyring_t *self)
{
    atomic_fetch_add_explicit (&self->generation, 1, memory_order_release);
}

static int by_key (const void *a, const void *b)
{
    const keyring_entry_t *left = a, *right = b;
    return record_key_compare (&left->key, &right->key);
}

static int no_room (nexus_error_t *error, const char *domain)
{
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "keyring: no room for more keys in \"%s\" (limit %d)", domain,
                            KEYRING_ENTRIES_MAX);
}

int keyring_replace (keyring_t *self, const char *domain_name, const keyring_entry_t *entries,
                     size_t count, nexus_error_t *error)
{
    if (count > KEYRING_ENTRIES_MAX)
        return no_room (error, domain_name);
    entries_t table = {0};
    array_reserve (&table, count);
    for (size_t i = 0; i < count; i++)
        *array_add (&table) = entries[i];
    if (count)
        qsort (table.items, count, sizeof *table.items, by_key);
    size_t kept = 0;
    for (size_t i = 0; i < count; i++)
        if (kept == 0 || by_key (&table.items[kept - 1], &table.items[i]) != 0)
            table.items[kept++] = table.items[i];
    table.count = kept;

    pthread_rwlock_wrlock (&self->lock);
    domain_t *domain = need_domain (self, domain_name, error);
    entries_t old = table;
    if (domain) {
        for (size_t i = 0; i < table.count; i++)
            keep_announcement (&table.items[i], find_entry (domain, &table.items[i].key));
        old = domain->entries;
        domain->entries = table;
        index_aliases (domain);
        changed (self);
    }
    pthread_rwlock_unlock (&self->lock);
    array_free (&old);
    return domain ? 0 : -1;
}

static int insert (domain_t *domain, size_t at, const keyring_entry_t *entry, nexus_error_t *error)
{
    if (domain->entries.count == KEYRING_ENTRIES_MAX)
        return no_room (error, domain->name);
    *array_insert (&domain->entries, at) = *entry;
    return 0;
}

int keyring_allow (keyring_t *self, const char *domain_name, const keyring_entry_t *entry,
                   nexus_error_t *error)
{
    pthread_rwlock_wrlock (&self->lock);
    int rc = -1;
    domain_t *domain = need_domain (self, domain_name, error);
    if (domain) {
        bool found;
        size_t at = position (domain, &entry->key, &found);
        keyring_entry_t fresh = *entry, *old = found ? &domain->entries.items[at] : NULL;
        keep_announcement (&fresh, old);
        bool moves_aliases = has_aliases (&fresh) || (old && has_aliases (old));
        if (old)
            *old = fresh;
        rc = old ? 0 : insert (domain, at, &fresh, error);
        if (moves_aliases)
            index_aliases (domain);
    }
    if (rc == 0)
        changed (self);
    pthread_rwlock_unlock (&self->lock);
    return rc;
}

bool keyring_forget (keyring_t *self, const char *domain_name, const record_key_t *key)
{
    pthread_rwlock_wrlock (&self->lock);
    bool found = false;
    domain_t *domain = find_domain (self, domain_name);
    if (domain) {
        size_t at = position (domain, key, &found);
        if (found) {
            bool had_aliases = has_aliases (&domain->entries.items[at]);
            array_remove (&domain->entries, at);
            if (had_aliases)
                index_aliases (domain);
            changed (self);
        }
    }
    pthread_rwlock_unlock (&self->lock);
    return found;
}

void keyring_announce (keyring_t *self, const char *domain_name, const record_key_t *key,
                       const record_key_t *by, const record_key_t *credential)
{
    pthread_rwlock_wrlock (&self->lock);
    domain_t *domain = find_domain (self, domain_name);
    keyring_entry_t *entry = find_entry (domain, key);
    if (entry && keyring_entry_accepts (entry, by) && !keyring_entry_accepts (entry, credential) &&
        !record_key_equal (credential, key)) {
        if (is_listed (entry, by)) /* else it rests on the same credential as `by` */
            entry->announcer = *by;
        entry->announced = *credential;
        index_aliases (domain);
        changed (self);
    }
    pthread_rwlock_unlock (&self->lock);
}

static bool copy_valid (const keyring_entry_t *entry, int64_t now_ms, keyring_entry_t *ret_entry)
{
    if (!entry || (entry->not_after_ms && now_ms >= entry->not_after_ms))
        return false;
    *ret_entry = *entry;
    return true;
}

bool keyring_find (keyring_t *self, const char *domain_name, const record_key_t *key,
                   int64_t now_ms, keyring_entry_t *ret_entry)
{
    pthread_rwlock_rdlock (&self->lock);
    bool found = copy_valid (find_entry (find_domain (self, domain_name), key), now_ms, ret_entry);
    pthread_rwlock_unlock (&self->lock);
    return found;
}

bool keyring_authenticate (keyring_t *self, const char *domain_name, const record_key_t *credential,
                           int64_t now_ms, keyring_entry_t *ret_entry)
{
    pthread_rwlock_rdlock (&self->lock);
    bool found =
        copy_valid (find_holder (find_domain (self, domain_name), credential), now_ms, ret_entry);
    pthread_rwlock_unlock (&self->lock);
    return found;
}

uint64_t keyring_generation (const keyring_t *self)
{
    return atomic_load_explicit (&self->generation, memory_order_acquire);
}
