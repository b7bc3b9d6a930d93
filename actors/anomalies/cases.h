/*  cases - a bounded table of what a rule watches, found by up to three names

        site_t *site = cases_upsert (&self->sites, sizeof *site, SITES_MAX, CASE_KEY (name));

    The table owns its values, which begin as zero. Their order is that of a hash of the names.
*/
#pragma once

#include "runtime/key_table.h"

typedef key_table_t cases_t;

/*  Returns the key for these texts. A NULL ends them. */
record_key_t cases_key (const char *const names[]);
#define CASE_KEY(...) cases_key ((const char *const[]){__VA_ARGS__, NULL})

/*  Returns the value with this key, or a new one. Returns NULL if there are max others. */
void *cases_upsert (cases_t *self, size_t size, size_t max, record_key_t key);
/*  Removes and frees the value at an index. */
void cases_remove (cases_t *self, size_t i);
void cases_free (cases_t *self);
