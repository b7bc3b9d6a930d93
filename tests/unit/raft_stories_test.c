/*  raft_stories_test - runs the stories in raft_stories/, which show what a cluster does

    A story is a list of commands. The indented lines after a command show what it has changed: one
    line for all nodes that now have the same state. Lines that begin with # are comments.

        cluster 3                   three new nodes, all of them voters
        campaign 1
            1: leader, term 1, log 1, commit 1, lease
            2 3: follower of 1, term 1, log 1, commit 1

    "log 1x3 2" lists the terms of the entries: three of term 1, then one of term 2. The commit
    index is followed by "applied" and "on disk" if these are lower. All commands are in the table
    below. All messages are delivered after each command. The time advances only in "run".

    NEXUS_GOLDEN=write writes the actual results into the files. Check the difference before you
    commit it.
*/
#include "tests/unit/raft_cluster.h"

enum { WORDS_MAX = 24, TEXT_MAX = 400 };

typedef struct {
    cluster_t *cluster;
    raft_conf_state_t conf; /* the first configuration */
    FILE *out;
    char shown[CLUSTER_NODES + 1][TEXT_MAX];
    size_t reads_shown[CLUSTER_NODES + 1];
    char show_text[TEXT_MAX]; /* show messages of these types */
    char lose_type[32];       /* lose lose_count messages of this type */
    uint64_t lose_count;
    uint64_t value;
} story_t;

/*  ---- the state of a node ----------------------------------------------------- */

static const char *const reasons[RAFT_DOWN_REASONS] = {
    "disk stalled", "no quorum", "transferred", "later term", "no voter", "damaged", "snapshot"};

/*  Prints the terms of the entries from first to last: "1x3 2". */
static void print_terms (FILE *out, uint64_t first, uint64_t last,
                         uint64_t (*term) (void *, uint64_t), void *context)
{
    for (uint64_t i = first, next; i <= last; i = next) {
        uint64_t of = term (context, i);
        for (next = i + 1; next <= last && term (context, next) == of;)
            next++;
        if (of)
            fprintf (out, " %d", (int)of);
        else
            fprintf (out, " ?");
        if (next - i > 1)
            fprintf (out, "x%d", (int)(next - i));
    }
}

/*  Returns an entry's term. It doesn't read damaged entries, because the node would notice. */
static uint64_t term_in_log (void *context, uint64_t index)
{
    const cluster_node_t *node = context;
    if (index <= node->log_count && node->rotten[index])
        return 0;
    return raft_journal_term (&node->raft->journal, index);
}

static uint64_t term_in_message (void *context, uint64_t index)
{
    return ((const raft_entry_t *)context)[index].term;
}

static void print_set (FILE *out, const char *name, const quorum_set_t *set)
{
    if (set->count)
        fprintf (out, ", %s", name);
    for (uint64_t id = 1; id <= CLUSTER_NODES; id++)
        if (quorum_set_has (set, id))
            fprintf (out, " %d", (int)id);
}

static void print_number (FILE *out, const char *name, uint64_t number)
{
    if (number)
        fprintf (out, ", %s %d", name, (int)number);
}

static void print_node (const story_t *self, FILE *out, cluster_node_t *node)
{
    static const char *const roles[] = {"follower", "pre-candidate", "candidate", "leader"};
    if (!node->raft) {
        fprintf (out, "down");
        return;
    }
    raft_status_t status;
    raft_status (node->raft, &status);
    fprintf (out, "%s", roles[status.soft.role]);
    if (status.soft.role == RAFT_FOLLOWER && status.soft.leader)
        fprintf (out, " of %d", (int)status.soft.leader);
    fprintf (out, ", term %d", (int)status.soft.term);
    print_number (out, "compacted", status.first - 1);
    if (status.last >= status.first)
        fprintf (out, ", log");
    print_terms (out, status.first, status.last, term_in_log, node);
    print_number (out, "commit", status.hard.commit);
    if (status.applied < status.hard.commit)
        fprintf (out, ", applied %d", (int)status.applied);
    if (status.durable < status.last)
        fprintf (out, ", on disk %d", (int)status.durable);
    const raft_conf_state_t *conf = raft_conf (node->raft);
    if (!confchange_equal (conf, &self->conf)) {
        print_set (out, "voters", &conf->voters);
        print_set (out, "outgoing", &conf->voters_outgoing);
        print_set (out, "learners", &conf->learners);
        print_set (out, "learners then", &conf->learners_next);
    }
    if (raft_lease_valid (node->raft))
        fprintf (out, ", lease");
    print_number (out, "transfers leadership to", status.transferee);
    print_number (out, "damaged at", status.damaged);
    print_number (out, "contradicted at", status.contradicted);
    print_number (out, "forgot", status.forgotten);
    print_number (out, "disk stalls", status.disk_stalls);
    if (status.step_down.term && status.soft.role != RAFT_LEADER)
        fprintf (out, ", stepped down: %s", reasons[status.step_down.reason]);
    print_number (out, "anomalies", status.anomalies);
    if (node->no_fetch)
        print_number (out, "offered snapshot", node->offer.index);
}

static void print_reads (story_t *self, const cluster_node_t *node)
{
    for (size_t *i = &self->reads_shown[node->id]; *i < node->reads_count; ++*i)
        if (node->reads[*i].result == RAFT_OK)
            fprintf (self->out, "    %d: read at index %d\n", (int)node->id,
                     (int)node->reads[*i].index);
        else
            fprintf (self->out, "    %d: read refused, no leader\n", (int)node->id);
}

/*  Prints one line for all nodes that have changed to the same state. */
static void print_changes (story_t *self)
{
    cluster_t *cluster = self->cluster;
    bool changed[CLUSTER_NODES + 1] = {false};
    for (uint64_t id = 1; id <= cluster->count; id++) {
        char text[TEXT_MAX] = "";
        FILE *out = fmemopen (text, sizeof text, "w");
        print_node (self, out, &cluster->nodes[id]);
        fclose (out);
        changed[id] = strcmp (text, self->shown[id]) != 0;
        strcpy (self->shown[id], text);
        print_reads (self, &cluster->nodes[id]);
    }
    for (uint64_t id = 1; id <= cluster->count; id++) {
        if (!changed[id])
            continue;
        fprintf (self->out, "    %d", (int)id);
        for (uint64_t other = id + 1; other <= cluster->count; other++)
            if (changed[other] && strcmp (self->shown[id], self->shown[other]) == 0) {
                fprintf (self->out, " %d", (int)other);
                changed[other] = false;
            }
        fprintf (self->out, ": %s\n", self->shown[id]);
    }
}

/*  ---- messages ---------------------------------------------------------------- */

/*  The message fields that stories can show and send. */
static const struct {
    const char *name;
    size_t offset;
} message_fields[] = {
    {"term", offsetof (raft_message_t, term)},
    {"index", offsetof (raft_message_t, index)},
    {"log_term", offsetof (raft_message_t, log_term)},
    {"commit", offsetof (raft_message_t, commit)},
    {"reject_hint", offsetof (raft_message_t, reject_hint)},
    {"context", offsetof (raft_message_t, context)},
};
enum { MESSAGE_FIELDS = sizeof message_fields / sizeof message_fields[0] };

static void print_sent (FILE *out, const raft_message_t *message)
{
    fprintf (out, "    %d>%d %s", (int)message->from, (int)message->to,
             raft_message_name (message->type));
    for (size_t i = 0; i < MESSAGE_FIELDS; i++) {
        uint64_t value = *(const uint64_t *)((const char *)message + message_fields[i].offset);
        if (value)
            fprintf (out, " %s=%d", message_fields[i].name, (int)value);
    }
    fprintf (out, "%s%s", message->reject ? " reject" : "", message->force ? " force" : "");
    if (message->entries_count) {
        fprintf (out, " log");
        print_terms (out, 0, message->entries_count - 1, term_in_message, message->entries);
    }
    fprintf (out, "\n");
}

static bool on_message (void *context, const raft_message_t *message)
{
    story_t *self = context;
    const char *name = raft_message_name (message->type);
    bool lost = self->lose_count && strcmp (name, self->lose_type) == 0 &&
                (message->type != RAFT_MSG_APP || message->entries_count);
    self->lose_count -= lost;
    char word[40];
    snprintf (word, sizeof word, " %s ", name);
    if (strstr (self->show_text, word))
        print_sent (self->out, message);
    return lost;
}

/*  ---- commands ---------------------------------------------------------------- */

static uint64_t number_of (const char *word)
{
    return word ? strtoull (word, NULL, 10) : 0;
}

static raft_t *raft_of (story_t *self, const char *word)
{
    raft_t *raft = self->cluster->nodes[number_of (word)].raft;
    if (!raft)
        fail_msg ("node %s is down", word);
    return raft;
}

static void print_result (story_t *self, raft_result_t result)
{
    static const char *const texts[] = {NULL, "refused: not the leader", "refused: busy",
                                        "refused: invalid"};
    if (result != RAFT_OK)
        fprintf (self->out, "    %s\n", texts[result]);
}

/*  Sets the field named in a word like "commit=3". */
static void set_option (raft_config_t *config, uint64_t *voters, const char *word)
{
    const char *value = strchr (word, '=');
    size_t length = value ? (size_t)(value - word) : 0;
#define OPTION(name, field)                                             \
    if (length == strlen (name) && strncmp (word, name, length) == 0) { \
        field = (__typeof__ (field))number_of (value + 1);              \
        return;                                                         \
    }
    OPTION ("voters", *voters)
    OPTION ("pre_vote", config->pre_vote)
    OPTION ("check_quorum", config->check_quorum)
    OPTION ("election", config->election_timeout_ms)
    OPTION ("heartbeat", config->heartbeat_ms)
    OPTION ("read_lease", config->read_lease)
    OPTION ("commit_delay", config->commit_delay_ms)
    OPTION ("inflight", config->inflight_max)
    OPTION ("message_bytes", config->message_bytes_max)
    OPTION ("uncommitted_bytes", config->uncommitted_bytes_max)
    OPTION ("cache_bytes", config->cache_bytes_max)
#undef OPTION
    fail_msg ("no option \"%s\"", word);
}

static void do_cluster (story_t *self, char **words)
{
    raft_config_t config = raft_config_default ();
    uint64_t count = number_of (words[0]), voters = count;
    for (char **word = words + 1; *word; word++)
        set_option (&config, &voters, *word);
    if (self->cluster)
        cluster_destroy (&self->cluster);
    *self = (story_t){.out = self->out};
    self->cluster = cluster_found ((uint32_t)count, (uint32_t)voters, 1, &config);
    self->cluster->intercept = on_message;
    self->cluster->intercept_context = self;
    self->conf = *raft_conf (self->cluster->nodes[1].raft);
    for (uint64_t id = 1; id <= count; id++) /* nothing has happened yet */
        strcpy (self->shown[id], "follower, term 0");
}

/*  Adds entries to a node's disk. "1x3 2": three of term 1 and one of term 2. */
static void fill_log (cluster_node_t *node, char **words)
{
    for (; *words; words++) {
        uint64_t term = number_of (*words);
        const char *times = strchr (*words, 'x');
        for (uint64_t i = times ? number_of (times + 1) : 1; i > 0; i--) {
            /* The value is the same for the same index and term. */
            uint64_t value = term * 10000 + node->log_count + 1;
            node->log[node->log_count] = (raft_entry_t){
                .term = term,
                .index = node->log_count + 1,
                .blob = raft_blob_new (&value, sizeof value),
            };
            node->log_count++;
        }
    }
}

static void do_disk (story_t *self, char **words)
{
    cluster_node_t *node = &self->cluster->nodes[number_of (words[0])];
    cluster_crash (self->cluster, node->id);
    disk_truncate (node, 0);
    node->hard = (raft_hard_state_t){.term = number_of (words[2])};
    if (words[3])
        fill_log (node, words + 4);
    if (node->applied > node->log_count)
        node->applied = node->log_count;
    node->hard.commit = node->applied;
}

/*  Replaces a node's disk with an older copy, which lacks the last entries. */
static void do_rewind (story_t *self, char **words)
{
    cluster_node_t *node = &self->cluster->nodes[number_of (words[0])];
    cluster_crash (self->cluster, node->id);
    disk_truncate (node, node->log_count - number_of (words[1]));
    node->applied = node->hard.commit = node->log_count;
}

static void do_start (story_t *self, char **words)
{
    for (; *words; words++)
        cluster_start (self->cluster, number_of (*words));
}

static void do_crash (story_t *self, char **words)
{
    for (; *words; words++)
        cluster_crash (self->cluster, number_of (*words));
}

static void do_campaign (story_t *self, char **words)
{
    for (; *words; words++)
        print_result (self, raft_campaign (raft_of (self, *words)));
}

static void do_propose (story_t *self, char **words)
{
    raft_result_t result = RAFT_OK;
    raft_of (self, words[0]);
    for (uint64_t i = words[1] ? number_of (words[1]) : 1; i > 0 && result == RAFT_OK; i--) {
        result = cluster_propose (self->cluster, number_of (words[0]), ++self->value);
        cluster_stabilize (self->cluster);
    }
    print_result (self, result);
}

/*  Changes the configuration as cluster_change does. "joint" keeps the joint configuration. */
static void do_change (story_t *self, char **words)
{
    bool joint = words[1] && strcmp (words[1], "joint") == 0;
    char text[TEXT_MAX] = "";
    raft_of (self, words[0]);
    for (char **word = words + 1 + joint; *word; word++)
        strcat (strcat (text, *word), " ");
    print_result (self, cluster_change (self->cluster, number_of (words[0]),
                                        joint ? CONFCHANGE_JOINT_EXPLICIT : CONFCHANGE_AUTO, text));
}

static void do_run (story_t *self, char **words)
{
    cluster_run (self->cluster, (int64_t)number_of (words[0]));
}

static void do_cut (story_t *self, char **words)
{
    for (; *words; words++) {
        const char *to = strchr (*words, '>');
        if (to)
            self->cluster->cut[number_of (*words)][number_of (to + 1)] = true;
        else
            cluster_isolate (self->cluster, number_of (*words), true);
    }
}

static void do_heal (story_t *self, char **words)
{
    (void)words;
    cluster_heal (self->cluster);
}

static void do_hold (story_t *self, char **words)
{
    for (; *words; words++)
        self->cluster->nodes[number_of (*words)].hold = true;
}

static void do_release (story_t *self, char **words)
{
    for (; *words; words++)
        self->cluster->nodes[number_of (*words)].hold = false;
}

static void do_flush (story_t *self, char **words)
{
    cluster_flush (self->cluster, number_of (words[0]), words[1] ? number_of (words[1]) : 1);
}

static void do_transfer (story_t *self, char **words)
{
    print_result (self, raft_transfer_leader (raft_of (self, words[0]), number_of (words[1])));
}

static void do_read (story_t *self, char **words)
{
    for (; *words; words++)
        print_result (self, raft_read_index (raft_of (self, *words), ++self->value));
}

static void do_timeouts (story_t *self, char **words)
{
    raft_set_timeouts (raft_of (self, words[0]), (int64_t)number_of (words[1]),
                       (int64_t)number_of (words[2]));
}

static void do_compact (story_t *self, char **words)
{
    raft_of (self, words[0]);
    cluster_compact (self->cluster, number_of (words[0]), number_of (words[1]));
}

static void do_fetch (story_t *self, char **words)
{
    cluster_node_t *node = &self->cluster->nodes[number_of (words[0])];
    node->no_fetch = words[1] && strcmp (words[1], "later") == 0;
}

static void do_damage (story_t *self, char **words)
{
    for (char **word = words + 1; *word; word++)
        cluster_rot (self->cluster, number_of (words[0]), number_of (*word));
}

static void do_show (story_t *self, char **words)
{
    strcpy (self->show_text, " ");
    for (; *words; words++)
        strcat (strcat (self->show_text, *words), " ");
}

static void do_lose (story_t *self, char **words)
{
    snprintf (self->lose_type, sizeof self->lose_type, "%s", words[0]);
    self->lose_count = words[1] ? number_of (words[1]) : UINT64_MAX;
}

static raft_message_type_t type_of (const char *name)
{
    for (int type = 1; type < RAFT_MSG_TYPES; type++)
        if (strcmp (raft_message_name ((raft_message_type_t)type), name) == 0)
            return (raft_message_type_t)type;
    fail_msg ("no message \"%s\"", name);
    return RAFT_MSG_TYPES;
}

/*  Delivers a message, in the format of "show", that no node has sent. */
static void do_send (story_t *self, char **words)
{
    raft_message_t message = {.type = type_of (words[1]),
                              .from = number_of (words[0]),
                              .to = number_of (strchr (words[0], '>') + 1)};
    cluster_node_t log = {.log = (raft_entry_t[32]){{0}}};
    for (char **word = words + 2; *word; word++) {
        const char *value = strchr (*word, '=');
        if (strcmp (*word, "log") == 0) {
            fill_log (&log, word + 1);
            break;
        }
        for (size_t i = 0; value && i < MESSAGE_FIELDS; i++)
            if (strncmp (*word, message_fields[i].name, (size_t)(value - *word)) == 0 &&
                message_fields[i].name[value - *word] == 0)
                *(uint64_t *)((char *)&message + message_fields[i].offset) = number_of (value + 1);
    }
    message.entries = log.log;
    message.entries_count = log.log_count;
    for (size_t i = 0; i < log.log_count; i++)
        log.log[i].index = message.index + 1 + i;
    raft_step (self->cluster->nodes[message.to].raft, &message);
    cluster_pump (self->cluster, message.to);
    disk_truncate (&log, 0);
}

/* clang-format off */
static const struct {
    const char *name;
    void (*run) (story_t *self, char **words);
} commands[] = {
    {"cluster",  do_cluster},  /* NODES [voters=N] [OPTION=VALUE ...]: new nodes; see set_option */
    {"disk",     do_disk},     /* NODE term TERM [log TERMS]: the node is down, and this is its disk */
    {"rewind", do_rewind},     /* NODE COUNT: down, with an older copy of its disk */
    {"start",    do_start},    /* NODE ... */
    {"crash",    do_crash},    /* NODE ...: what is not on its disk is lost */
    {"campaign", do_campaign}, /* NODE ...: at the same moment */
    {"transfer", do_transfer}, /* NODE TO: leadership */
    {"propose",  do_propose},  /* NODE [COUNT] */
    {"read",     do_read},     /* NODE ... */
    {"change",   do_change},   /* NODE [joint] v4 l5 r1 ...: adds a voter, adds a learner, removes */
    {"run",      do_run},      /* MS: time passes */
    {"timeouts", do_timeouts}, /* NODE ELECTION HEARTBEAT, in ms */
    {"cut",      do_cut},      /* NODE ... or FROM>TO ...: connections */
    {"heal",     do_heal},     /* all connections */
    {"hold",     do_hold},     /* NODE ...: its disk writes nothing until flush or release */
    {"flush",    do_flush},    /* NODE [COUNT]: the oldest writes */
    {"release",  do_release},  /* NODE ... */
    {"damage",   do_damage},   /* NODE INDEX ...: entries can't be read any more */
    {"compact",  do_compact},  /* NODE KEEP: a snapshot, and the log's last entries */
    {"fetch",    do_fetch},    /* NODE now|later: the snapshots that it is offered */
    {"show",     do_show},     /* TYPE ...: prints messages of these types */
    {"lose",     do_lose},     /* TYPE [COUNT]: the next ones; of MsgApp those with entries */
    {"send",     do_send},     /* FROM>TO TYPE [FIELD=VALUE ...] [log TERMS] */
};
/* clang-format on */

static void run_command (story_t *self, const char *line)
{
    char text[TEXT_MAX], *words[WORDS_MAX + 1] = {NULL}, *rest = NULL;
    snprintf (text, sizeof text, "%s", line);
    size_t count = 0;
    for (char *word = strtok_r (text, " \n", &rest); word && count < WORDS_MAX;
         word = strtok_r (NULL, " \n", &rest))
        words[count++] = word;
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++)
        if (strcmp (commands[i].name, words[0]) == 0) {
            commands[i].run (self, words + 1);
            cluster_stabilize (self->cluster);
            print_changes (self);
            return;
        }
    fail_msg ("no command \"%s\"", words[0]);
}

/*  ---- files ------------------------------------------------------------------- */

static FILE *open_story (const char *name, const char *mode)
{
    char path[TEXT_MAX];
    snprintf (path, sizeof path, "%s/unit/raft_stories/%s.txt", TESTS_DIR, name);
    FILE *file = fopen (path, mode);
    if (!file)
        fail_msg ("can't open %s", path);
    return file;
}

/*  Returns the story with the actual results. */
static char *tell (const char *name)
{
    char *text = NULL, line[TEXT_MAX];
    size_t size;
    FILE *file = open_story (name, "r");
    story_t self = {.out = open_memstream (&text, &size)};
    while (fgets (line, sizeof line, file)) {
        if (line[0] == ' ')
            continue; /* the expected results */
        fputs (line, self.out);
        if (line[0] != '#' && line[0] != '\n')
            run_command (&self, line);
    }
    if (self.cluster)
        cluster_destroy (&self.cluster);
    fclose (file);
    fclose (self.out);
    return text;
}

static void test_story (void **state)
{
    const char *name = *state, *wish = getenv ("NEXUS_GOLDEN");
    char *told = tell (name), expected[TEXT_MAX], command[TEXT_MAX] = "";
    bool write = wish && strcmp (wish, "write") == 0;
    FILE *file = open_story (name, write ? "w" : "r");
    unsigned number = 0;
    if (write)
        fputs (told, file);
    for (const char *at = told; !write && *at; at = strchr (at, '\n') + 1) {
        int length = (int)(strchr (at, '\n') - at) + 1;
        number++;
        if (!fgets (expected, sizeof expected, file))
            expected[0] = 0;
        if (at[0] != ' ')
            snprintf (command, sizeof command, "%.*s", length, at);
        if (strncmp (expected, at, (size_t)length) != 0)
            fail_msg ("%s.txt:%u, after %sexpected %shappened %.*s", name, number, command,
                      expected, length, at);
    }
    fclose (file);
    free (told);
}

#define STORY(name)                                  \
    {                                                \
        name, test_story, NULL, NULL, (void *)(name) \
    }

int main (void)
{
    const struct CMUnitTest tests[] = {
        STORY ("elections"),  STORY ("replication"), STORY ("conflicts"), STORY ("reads"),
        STORY ("membership"), STORY ("snapshots"),   STORY ("damage"),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
