/*  progress - shows on standard error how far a transfer is */
#include "cli/client/progress.h"

#include "runtime/clock.h"
#include "runtime/memory.h"
#include "runtime/record/units.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum {
    LARGE_BYTES = 16 << 20, /* a bar is shown from the start */
    SMALL_BYTES = 1 << 20,  /* nothing is shown unless it stalls */
    TICK_MS = 200,
    FIRST_BAR_MS = 1000,
    FIRST_LINE_MS = 5000,
    LINE_MS = 30000,
    STALLED_MS = 10000,
    SAMPLES = 50, /* the rate is that of so many ticks */
    BAR_COLUMNS = 24,
    TEXT_COLUMNS = 68 /* of the longest line without the bar */
};

typedef struct {
    int64_t at_ms;
    uint64_t moved, skipped;
} sample_t;

struct progress {
    pthread_t thread;
    bool has_thread, terminal;
    uint64_t total;
    pthread_mutex_t mutex; /* protects the rest */
    pthread_cond_t end;
    const char *verb;
    uint64_t moved, skipped;
    sample_t samples[SAMPLES];
    size_t ticks;
    int64_t begun_ms, changed_ms, due_ms;
    bool shown, drawn, hidden, ends;
};

void progress_format (const progress_state_t *state, size_t columns, char line[PROGRESS_LINE_SIZE])
{
    char bar[BAR_COLUMNS + 4] = "", rest[80] = "";
    uint64_t done = state->done < state->total ? state->done : state->total;
    double part = state->total ? (double)done / (double)state->total : 1;
    if (columns >= TEXT_COLUMNS + 8) {
        int width =
            columns - TEXT_COLUMNS < BAR_COLUMNS ? (int)columns - TEXT_COLUMNS : BAR_COLUMNS;
        snprintf (bar, sizeof (bar), "[%*s] ", width, "");
        memset (bar + 1, '#', (size_t)(part * width));
    }
    if (state->stalled_ms >= STALLED_MS)
        snprintf (rest, sizeof (rest), ", no progress for %s",
                  figure_duration (state->stalled_ms).text);
    else if (state->rate)
        snprintf (rest, sizeof (rest), ", %s/s, %s left", figure_bytes (state->rate).text,
                  figure_duration ((int64_t)((state->total - done) / state->rate + 1) * 1000).text);
    /*  A line that reaches the last column wraps, and could not be replaced. */
    snprintf (line, columns && columns < PROGRESS_LINE_SIZE ? columns : PROGRESS_LINE_SIZE,
              "%s %s%d%%, %s of %s%s", state->verb, bar, (int)(part * 100),
              figure_bytes (done).text, figure_bytes (state->total).text, rest);
}

static size_t count_columns (void)
{
    struct winsize size;
    return !ioctl (STDERR_FILENO, TIOCGWINSZ, &size) && size.ws_col ? size.ws_col : 80;
}

/*  Returns the recent rate. What is skipped counts only while nothing moves. */
static uint64_t measure (progress_t *self, int64_t now)
{
    sample_t old = self->samples[self->ticks < SAMPLES ? 0 : self->ticks % SAMPLES];
    self->samples[self->ticks++ % SAMPLES] = (sample_t){now, self->moved, self->skipped};
    uint64_t skipped = self->skipped > old.skipped ? self->skipped - old.skipped : 0;
    uint64_t bytes = self->moved > old.moved ? self->moved - old.moved : skipped;
    return now > old.at_ms ? bytes * 1000 / (uint64_t)(now - old.at_ms) : 0;
}

static void tick (progress_t *self)
{
    char line[PROGRESS_LINE_SIZE];
    int64_t now = clock_now_ms ();
    progress_state_t state = {.verb = self->verb,
                              .done = self->moved + self->skipped,
                              .total = self->total,
                              .rate = measure (self, now),
                              .stalled_ms = now - self->changed_ms};
    if (self->hidden || now < self->due_ms ||
        (self->total < SMALL_BYTES && !self->shown && state.stalled_ms < STALLED_MS))
        return;
    progress_format (&state, self->terminal ? count_columns () : 0, line);
    if (self->terminal)
        fprintf (stderr, "\r%s\033[K", line);
    else {
        fprintf (stderr, "nexus: %s\n", line);
        self->due_ms = now + LINE_MS;
    }
    self->shown = true;
    self->drawn = self->terminal;
}

static void erase (progress_t *self)
{
    if (self->drawn)
        fputs ("\r\033[K", stderr);
    self->drawn = false;
}

static void *run_ticks (void *argument)
{
    progress_t *self = argument;
    pthread_mutex_lock (&self->mutex);
    while (!self->ends) {
        struct timespec until;
        clock_gettime (CLOCK_MONOTONIC, &until);
        until.tv_nsec += TICK_MS * 1000000L;
        until.tv_sec += until.tv_nsec / 1000000000;
        until.tv_nsec %= 1000000000;
        if (pthread_cond_timedwait (&self->end, &self->mutex, &until))
            tick (self);
    }
    pthread_mutex_unlock (&self->mutex);
    return NULL;
}

progress_t *progress_new (const char *verb, uint64_t bytes)
{
    const char *term = getenv ("TERM");
    int64_t now = clock_now_ms ();
    pthread_condattr_t monotonic;
    progress_t *self = memory_new (sizeof (*self));
    *self = (progress_t){.terminal = isatty (STDERR_FILENO) && !(term && !strcmp (term, "dumb")),
                         .total = bytes,
                         .mutex = PTHREAD_MUTEX_INITIALIZER,
                         .verb = verb,
                         .samples = {{.at_ms = now}},
                         .begun_ms = now,
                         .changed_ms = now};
    self->due_ms = now + (!self->terminal ? FIRST_LINE_MS : bytes < LARGE_BYTES ? FIRST_BAR_MS : 0);
    pthread_condattr_init (&monotonic);
    pthread_condattr_setclock (&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init (&self->end, &monotonic);
    pthread_condattr_destroy (&monotonic);
    tick (self);
    self->has_thread = !pthread_create (&self->thread, NULL, run_ticks, self);
    return self;
}

static void sum_up (const progress_t *self, const char *past)
{
    char rate[64] = "", skipped[64] = "";
    int64_t ms = clock_now_ms () - self->begun_ms + 1;
    if (self->moved >= SMALL_BYTES) /* fewer say nothing about the link */
        snprintf (rate, sizeof (rate), " (%s/s)",
                  figure_bytes (self->moved * 1000 / (uint64_t)ms).text);
    if (self->skipped)
        snprintf (skipped, sizeof (skipped), "; %s were there already",
                  figure_bytes (self->skipped).text);
    fprintf (stderr, "%s%s %s in %s%s%s\n", self->terminal ? "" : "nexus: ", past,
             figure_bytes (self->moved).text, figure_duration (ms).text, rate, skipped);
}

void progress_destroy (progress_t **self_p, const char *past)
{
    progress_t *self = *self_p;
    if (!self)
        return;
    pthread_mutex_lock (&self->mutex);
    self->ends = true;
    pthread_cond_signal (&self->end);
    pthread_mutex_unlock (&self->mutex);
    if (self->has_thread)
        pthread_join (self->thread, NULL);
    erase (self);
    if (self->shown && past && self->moved)
        sum_up (self, past);
    pthread_cond_destroy (&self->end);
    free (self);
    *self_p = NULL;
}

void progress_set_verb (progress_t *self, const char *verb)
{
    pthread_mutex_lock (&self->mutex);
    if (strcmp (self->verb, verb) != 0) {
        self->verb = verb;
        self->begun_ms = clock_now_ms ();
        self->samples[0] = (sample_t){self->begun_ms, self->moved, self->skipped};
        self->ticks = 1;
    }
    pthread_mutex_unlock (&self->mutex);
}

static void count (progress_t *self, uint64_t *counter, uint64_t bytes)
{
    pthread_mutex_lock (&self->mutex);
    *counter += bytes;
    self->changed_ms = clock_now_ms ();
    pthread_mutex_unlock (&self->mutex);
}

void progress_add (progress_t *self, uint64_t bytes)
{
    count (self, &self->moved, bytes);
}

void progress_skip (progress_t *self, int64_t bytes)
{
    count (self, &self->skipped, (uint64_t)bytes);
}

void progress_hide (progress_t *self, bool hidden)
{
    pthread_mutex_lock (&self->mutex);
    self->hidden = hidden;
    erase (self);
    pthread_mutex_unlock (&self->mutex);
}
