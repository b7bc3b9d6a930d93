/*  membership - prints the size of an elastic job, the shares of its ranks, and who came and went */
#include "cli/common/membership.h"

#include "runtime/memory.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

figure_t membership_name_range (const gang_t *gang)
{
    figure_t out;
    snprintf (out.text, sizeof (out.text), gang->elastic ? "%u to %u" : "%u", (unsigned)gang->min,
              (unsigned)gang->max);
    return out;
}

figure_t membership_name_size (const job_membership_t *membership)
{
    figure_t out;
    snprintf (out.text, sizeof (out.text), "%hu (min %hu, max %hu)",
              (unsigned short)membership->running, (unsigned short)membership->min,
              (unsigned short)membership->max);
    return out;
}

static int compare_shares (const void *a, const void *b)
{
    const rank_share_t *x = a, *y = b;
    if (x->batches != y->batches)
        return x->batches < y->batches ? 1 : -1;
    return (x->rank > y->rank) - (x->rank < y->rank);
}

void membership_print_shares (const job_membership_t *membership, size_t most)
{
    size_t count = membership->shares.count;
    if (!membership->batches || !count)
        return;
    rank_share_t *shares = memory_new (count * sizeof (*shares));
    memcpy (shares, membership->shares.items, count * sizeof (*shares));
    qsort (shares, count, sizeof (*shares), compare_shares);
    table_t *table = table_new ("");
    table_headers (table, ">rank,last worker,>share,>batches");
    if (membership->running)
        table_headers (table, ">batches/s");
    for (size_t i = 0; i < count && i < most; i++) {
        table_cell (table, "%" PRIu64, shares[i].rank);
        table_cell (table, "%s", shares[i].worker);
        table_cell (table, "%.1f %%", shares[i].percent);
        table_cell (table, "%s", figure_count ((double)shares[i].batches).text);
        if (membership->running && shares[i].running)
            table_cell (table, "%.*f", shares[i].batches_per_s < 10 ? 2 : 0,
                        shares[i].batches_per_s);
        else if (membership->running)
            table_cell (table, "%s", "");
    }
    printf ("Shares in all %s batches\n", figure_count ((double)membership->batches).text);
    table_show (&table, 2);
    if (count > most)
        printf ("  and %zu more ranks: --once prints all\n", count - most);
    free (shares);
}

static bool is_change (const event_t *event)
{
    static const char *const states[] = {"joined", "left", "lost", "returned"};
    for (size_t i = 0; i < sizeof (states) / sizeof (*states); i++)
        if (!strcmp (event->state, states[i]))
            return true;
    return false;
}

event_list_t membership_fetch_changes (client_t *client, const char *job_id, arena_t *arena)
{
    event_list_t list;
    nexus_error_t ignored;
    size_t count = 0;
    if (client_fetch (client,
                      client_path (client, "/api/v1/events?topic=rank&tail=200&name={}", job_id),
                      NULL, &event_list_record, arena, &list, &ignored))
        return (event_list_t){.next = 0};
    for (size_t i = 0; i < list.events.count; i++)
        if (is_change (&list.events.items[i]))
            list.events.items[count++] = list.events.items[i];
    list.events.count = count;
    return list;
}

void membership_print_changes (const event_list_t *changes, const char *job_id, size_t most)
{
    size_t count = changes->events.count;
    if (!count)
        return;
    table_t *table = table_new ("");
    table_headers (table, "time,>rank,change,why");
    for (size_t i = count > most ? count - most : 0; i < count; i++) {
        const event_t *event = &changes->events.items[i];
        time_t seconds = (time_t)(event->time_ms / 1000);
        struct tm local;
        char text[40] = "";
        if (localtime_r (&seconds, &local))
            strftime (text, sizeof (text), "%Y-%m-%d %H:%M:%S", &local);
        table_cell (table, "%s", text);
        table_cell (table, "%" PRId64, event->rank);
        table_cell (table, "%s", event->state);
        table_cell (table, "%s", event->message);
    }
    if (count > most)
        printf ("Last changes (all: nexus events --name %s --tail 1000)\n", job_id);
    else
        puts ("Changes");
    table_show (&table, 2);
}
