/*  task_secrets - reads the secrets in a task_order: NAME=value and a zero byte for each */
#include "actors/executor/task_secrets.h"

const char *task_secrets_next (const record_bytes_t *secrets, size_t *offset)
{
    if (*offset >= secrets->size)
        return NULL;
    const char *text = (const char *)secrets->data + *offset;
    const char *end = memchr (text, 0, secrets->size - *offset);
    const char *equals = end ? strchr (text, '=') : NULL;
    if (!equals)
        return NULL;
    *offset += (size_t)(end - text) + 1;
    return equals + 1;
}

const char *task_secrets_find (const record_bytes_t *secrets, const char *name)
{
    size_t size = strlen (name), start = 0, next = 0;
    for (const char *value; (value = task_secrets_next (secrets, &next)); start = next) {
        const char *text = (const char *)secrets->data + start;
        if ((size_t)(value - text) == size + 1 && memcmp (text, name, size) == 0)
            return value;
    }
    return NULL;
}

int task_secrets_check (const task_order_t *order, nexus_error_t *error)
{
    for (size_t i = 0; i < order->spec.secrets.count; i++)
        if (!task_secrets_find (&order->secrets, order->spec.secrets.items[i]))
            return nexus_error_set (
                error, NEXUS_NOT_FOUND,
                "the masters have not sent its secret %s: see nexus secret list",
                order->spec.secrets.items[i]);
    return 0;
}
