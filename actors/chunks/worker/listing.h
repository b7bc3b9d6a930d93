/*  listing - lists what patterns mean in a directory that belongs to a task

    A pattern means files, links and folders with all that is in them. No link is followed. What
    cannot travel in a bundle is listed as left out, with the reason.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

/*  The folder for what a restart takes out of the checkpoints. No wildcard means it. */
#define SET_ASIDE ".nexus-set-aside"
/*  No wildcard means GROUP_FOLDER either. */

/*  Returns the size of the part of path that the pattern matches: the path itself, or a folder that
    contains it. Returns 0 if there is none. */
size_t listing_match (const char *pattern, const char *path);

/*  Returns true if a pattern means this path, or can mean something below it. */
bool listing_reaches (const record_strings_t *patterns, const char *path);

/*  Appends the entries, sorted and without chunks. No patterns mean everything. A directory that does
    not exist is empty. matched gets true for each pattern that means something; it may be NULL. */
int listing_read (const char *dir, const record_strings_t *patterns, bool *matched, arena_t *arena,
                  bundle_entries_t *entries, nexus_error_t *error);

/*  Does the same for the files and links that a program has written since a time, and those that the patterns
    mean. It leaves out caches, credentials, hidden names at the top, and the files of Nexus. */
int listing_read_written (const char *dir, const record_strings_t *patterns, const char *job_id,
                          int64_t since_ms, arena_t *arena, bundle_entries_t *entries,
                          nexus_error_t *error);

/*  Opens a file below such a directory for reading. Returns -1 with errno. */
int listing_open (const char *dir, const char *path);

/*  Returns "a, b (why), c (why) and 3 more" for the entries that are left out, in 150 bytes at most;
    "" if there are none. */
const char *listing_name_left_out (const bundle_entries_t *entries, arena_t *arena);
