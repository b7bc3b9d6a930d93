/*  protection_text - says how a worker protects jobs and its machine */
#include "cli/common/protection_text.h"

#include "cli/client/printable.h"

const char *protection_text_short (const protection_t *protection, arena_t *arena)
{
    return arena_printf (arena, "%s%s%s%s",
                         record_choice_name (&sandbox_kind_choices, protection->sandbox),
                         protection->isolated ? ",isolated" : "", *protection->gaps ? ",gaps" : "",
                         protection->paused ? ",paused" : "");
}

const char *protection_text_long (const protection_t *protection, arena_t *arena)
{
    if (protection->sandbox == SANDBOX_UNKNOWN)
        return "unknown: not reported, as by an earlier release";
    return arena_printf (
        arena, "%s, %s%s", record_choice_name (&sandbox_kind_choices, protection->sandbox),
        protection->isolated ? "isolated: jobs see only the system, Python and shared folders"
                             : "not isolated: jobs see the machine's home and /tmp",
        protection->one_user ? "; one user at a time" : "");
}

void protection_text_print_users (FILE *file, const record_strings_t *users)
{
    printable_print (file, "%-11s%s", "Users", users->count ? "only " : "all");
    for (size_t i = 0; i < users->count; i++)
        printable_print (file, "%s%s", i ? ", " : "", users->items[i]);
    (void)fputc ('\n', file);
}

void protection_text_print_sessions (FILE *file, bool no_exec, bool no_forward)
{
    printable_print (file, "%-11sjob exec is %s, job forward is %s\n", "Sessions",
                     no_exec ? "refused" : "permitted", no_forward ? "refused" : "permitted");
}

void protection_text_print (FILE *file, const worker_t *worker)
{
    const protection_t *protection = &worker->protection;
    arena_t arena = {.limit = 0};
    if (protection->paused)
        printable_print (file, "%-11sby its owner; to end that, on its machine: %s\n", "Paused",
                         "nexus worker resume");
    printable_print (file, "%-11s%s\n", "Protection", protection_text_long (protection, &arena));
    if (*protection->gaps)
        printable_print (file, "%-11s%s\n", "Gaps", protection->gaps);
    printable_print (file, "%-11s%s%s%s\n", "Images",
                     worker->features & WORKER_FEATURE_IMAGES ? "yes" : "no",
                     *protection->no_images ? ": " : "", protection->no_images);
    protection_text_print_users (file, &protection->users);
    arena_reset (&arena);
}

void protection_text_print_terms (FILE *file, const worker_terms_t *terms)
{
    for (size_t i = 0; i < terms->unknown_users.count; i++)
        printable_print (file, "%-11sno token has the name \"%s\"\n", "",
                         terms->unknown_users.items[i]);
    if (!terms->known)
        return;
    if (!terms->shares.count)
        printable_print (file, "%-11s%s\n", "Shares",
                         terms->shares_hidden ? "shown only to users who may run jobs there"
                                              : "none");
    for (size_t i = 0; i < terms->shares.count; i++)
        printable_print (file, "%-11s%s\n", i ? "" : "Shares", terms->shares.items[i]);
    protection_text_print_sessions (file, terms->no_exec, terms->no_forward);
}
