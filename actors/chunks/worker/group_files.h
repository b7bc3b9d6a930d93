/*  group_files - the checkpoints of a whole training, which nexus.torch writes

    They are GROUP_FOLDER/PROGRESS-RANK.state in the directory of a rank, and are whole when they have
    that name. They travel in the copy of the rank's other checkpoints, by rules of their own:

    - The copy has the rank's newest file and the one before, also after the rank has deleted them or
      has moved.
    - The model goes first, and the aggregators send it (group_plan.h). Then the one before is the last
      file that was copied with its optimizers.
    - Files are skipped, so that they take a small share of the uplink's time. No file is copied before the
      time of GROUP_FOLDER/hold, unless someone waits for it.
    - A rank that starts gets none of them. Usually the group still has its state, and they are large.
      A rank that needs one asks for it (group_fetch.h).
    - A rank can wait until the masters have its newest file. It creates GROUP_FOLDER/send. The worker
      renames that to "sending", gives up an older file, and copies at once. It deletes the request when the
      copy is recorded, or renames it to "unsent" if the masters refuse.
    - With each new file, the ledger learns which model it has (actors/protocol/tables/job_models.h). The last
      file of a rank that will not start again is never skipped.
*/
#pragma once

#include "actors/chunks/worker/saves.h"

/*  Returns true for GROUP_FOLDER and all that is in it. */
bool group_files_contain (const char *path);
/*  Returns the progress of such a checkpoint, or -1 if the entry is none. */
int64_t group_file_progress (const bundle_file_t *entry);
/*  Appends what GROUP_FOLDER has in a rank's directory. */
int group_files_list (const char *dir, arena_t *arena, bundle_entries_t *entries,
                      nexus_error_t *error);

/*  Renames a request in GROUP_FOLDER of a rank's directory. With NULL, deletes it. Returns true if
    that has happened. */
bool group_files_mark (const char *dir, const char *from, const char *to);
/*  Turns a request into the mark of a fetched file that a former job has made. That file is copied only if someone
    waits for it, or the rank has failed: a lean copy would replace the whole one, which other ranks still need. */
void group_files_mark_former (const char *dir, const char *request, const bundle_file_t *file);
/*  Returns true once when the rank begins to wait for the copy of its newest file. */
bool group_files_take_request (const char *dir);
/*  Returns true if the rank waits for the copy of its newest file, and tells it that it is heard. */
bool group_files_are_awaited (const char *dir);
/*  Ends that wait. */
void group_files_answer (const char *dir, bool is_copied);

/*  Appends the entries of the next copy. A file that the last copy had has its chunks. */
int group_files_choose (const save_look_t *look, bundle_entries_t *copy, nexus_error_t *error);
/*  Notes that the masters have taken a new file, or refused it, after it was sent for busy_ms. */
void group_files_note (task_memory_t *memory, int64_t now_ms, int64_t busy_ms, bool refused);
