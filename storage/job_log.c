#include "storage/job_log_private.h"

#include "runtime/memory.h"
#include "storage/file_error.h"
#include "storage/little_endian.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SEGMENT_DEFAULT = 16 << 20, KEEP_DEFAULT = 4, JOB_MAX = 63 };

/*  A time is stored for output that came later than the last one: by at least a millisecond and 64
    bytes, or by 100 ms. A segment with many small pieces ends early. So the times never need more
    space than a quarter of a full segment. */
enum { TIME_BYTES_MIN = 64, TIME_MS_MAX = 100, BYTES_FOR_TIME = 4 * JOB_LOG_TIME_SIZE };

struct job_log {
    char path[PATH_MAX]; /* the run's directory */
    uint64_t segment_max;
    unsigned keep;
    int fd;         /* descriptor of the newest segment, or -1 */
    uint64_t start; /* offset of its first byte */
    uint64_t end;
    int64_t time_ms;     /* of the output that is appended next; 0: not known */
    int times_fd;        /* descriptor of the segment's times, or -1 */
    uint64_t times;      /* their number */
    job_log_time_t last; /* the last one */
    bool finished;
};

/*  ---- names ------------------------------------------------------------- */

/*  Encodes a job's ID as a file name, so that an ID such as "../../etc" cannot leave the
    directory. */
static int encode_job (const char *job, char name[3 * JOB_MAX + 1], nexus_error_t *error)
{
    size_t size = strlen (job);
    if (size < 1 || size > JOB_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "a job's id has %zu bytes: 1 to %d are possible", size, JOB_MAX);
    for (const char *p = job; *p; p++) {
        unsigned char c = (unsigned char)*p;
        bool plain = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
                     c == '-' || c == '_';
        if (plain)
            *name++ = (char)c;
        else
            name += snprintf (name, 4, "%%%02X", c);
    }
    *name = 0;
    return 0;
}

__attribute__ ((format (printf, 2, 3))) static int make_path (char path[PATH_MAX],
                                                              const char *format, ...)
{
    va_list args;
    va_start (args, format);
    int length = vsnprintf (path, PATH_MAX, format, args);
    va_end (args);
    return length < PATH_MAX ? 0 : -1;
}

int job_log_run_path (const char *dir, const job_log_run_t *run, char path[PATH_MAX],
                      nexus_error_t *error)
{
    char job[3 * JOB_MAX + 1];
    if (encode_job (run->job, job, error) != 0)
        return -1;
    if (make_path (path, "%s/%s/%" PRIu64 ".%" PRIu64, dir, job, run->rank, run->attempt) != 0)
        return file_error (dir, "name a log in it", ENAMETOOLONG, error);
    return 0;
}

int job_log_open_file (const char *dir, const char *name, int flags)
{
    char path[PATH_MAX];
    if (make_path (path, "%s/%s", dir, name) != 0) {
        errno = ENAMETOOLONG;
        return -1;
    }
    /*  O_NONBLOCK: a named pipe with the name of a log must not block all logs. */
    return open (path, flags | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0600);
}

static void segment_name (uint64_t start, char name[JOB_LOG_NAME_SIZE])
{
    snprintf (name, JOB_LOG_NAME_SIZE, "%020" PRIu64, start);
}

void job_log_times_name (uint64_t start, char name[JOB_LOG_NAME_SIZE])
{
    snprintf (name, JOB_LOG_NAME_SIZE, "%020" PRIu64 ".times", start);
}

static bool segment_start (const char *name, uint64_t *ret_start)
{
    enum { NAME_DIGITS = 20 };
    if (strlen (name) != NAME_DIGITS || strspn (name, "0123456789") != NAME_DIGITS)
        return false;
    errno = 0;
    *ret_start = strtoull (name, NULL, 10);
    return errno == 0;
}

/*  ---- segments ---------------------------------------------------------- */

int job_log_look (const char *path, uint64_t offset, job_log_segments_t *segments)
{
    *segments = (job_log_segments_t){.first = UINT64_MAX, .after = UINT64_MAX};
    DIR *dir = opendir (path);
    if (!dir)
        return errno;
    const struct dirent *item;
    while ((item = readdir (dir))) {
        uint64_t start;
        if (!segment_start (item->d_name, &start))
            continue;
        segments->count++;
        if (start < segments->first)
            segments->first = start;
        if (start > segments->last)
            segments->last = start;
        if (start <= offset && start > segments->holder)
            segments->holder = start;
        if (start > offset && start < segments->after)
            segments->after = start;
    }
    closedir (dir);
    return 0;
}

int job_log_file_size (int fd, uint64_t *ret_size)
{
    struct stat status;
    if (fstat (fd, &status) != 0)
        return -1;
    *ret_size = (uint64_t)status.st_size;
    return 0;
}

/*  ---- writing ----------------------------------------------------------- */

static int make_dirs (const char *dir, const char *path, nexus_error_t *error)
{
    if (mkdir (dir, 0700) != 0 && errno != EEXIST)
        return file_error (dir, "create the directory", errno, error);
    char job[PATH_MAX];
    make_path (job, "%s", path);
    *strrchr (job, '/') = 0;
    if (mkdir (job, 0700) != 0 && errno != EEXIST)
        return file_error (job, "create the directory", errno, error);
    if (mkdir (path, 0700) != 0 && errno != EEXIST)
        return file_error (path, "create the directory", errno, error);
    return 0;
}

/*  Opens the times of the newest segment. Without them the log is complete, but its lines have no
    time. */
static void open_times (job_log_t *self)
{
    char name[JOB_LOG_NAME_SIZE];
    uint64_t size = 0;
    if (self->times_fd >= 0)
        close (self->times_fd);
    job_log_times_name (self->start, name);
    self->times_fd = job_log_open_file (self->path, name, O_WRONLY | O_CREAT);
    if (self->times_fd >= 0)
        job_log_file_size (self->times_fd, &size);
    self->times = size / JOB_LOG_TIME_SIZE;
    self->last = (job_log_time_t){.offset = self->start};
}

static int begin_segment (job_log_t *self, uint64_t start, nexus_error_t *error)
{
    char name[JOB_LOG_NAME_SIZE];
    segment_name (start, name);
    int fd = job_log_open_file (self->path, name, O_WRONLY | O_APPEND | O_CREAT);
    uint64_t size;
    if (fd < 0 || job_log_file_size (fd, &size) != 0) {
        int code = errno;
        if (fd >= 0)
            close (fd);
        return file_error (self->path, "open a segment", code, error);
    }
    if (self->fd >= 0)
        close (self->fd);
    self->fd = fd;
    self->start = start;
    self->end = start + size;
    open_times (self);
    return 0;
}

static bool delete_segment (const job_log_t *self, uint64_t start)
{
    char path[PATH_MAX], name[JOB_LOG_NAME_SIZE];
    job_log_times_name (start, name);
    if (make_path (path, "%s/%s", self->path, name) == 0)
        unlink (path);
    return make_path (path, "%s/%020" PRIu64, self->path, start) == 0 && unlink (path) == 0;
}

/*  Deletes the oldest segments, but never the newest one. If this fails, the next rotation tries
    again. */
static void drop_oldest (job_log_t *self)
{
    job_log_segments_t segments;
    while (job_log_look (self->path, 0, &segments) == 0 && segments.count > self->keep)
        if (!delete_segment (self, segments.first))
            return;
}

void job_log_trim (job_log_t *self, uint64_t bytes)
{
    job_log_segments_t segments;
    while (self->end > bytes && job_log_look (self->path, self->end - bytes, &segments) == 0 &&
           segments.first < segments.holder)
        if (!delete_segment (self, segments.first))
            return;
}

job_log_t *job_log_open (const job_log_config_t *config, const job_log_run_t *run,
                         nexus_error_t *error)
{
    job_log_t *self = memory_new (sizeof *self);
    self->fd = self->times_fd = -1;
    self->segment_max = config->segment ? config->segment : SEGMENT_DEFAULT;
    self->keep = config->keep ? config->keep : KEEP_DEFAULT;
    job_log_segments_t segments;
    int rc = job_log_run_path (config->dir, run, self->path, error);
    if (rc == 0)
        rc = make_dirs (config->dir, self->path, error);
    if (rc == 0) {
        int code = job_log_look (self->path, 0, &segments);
        rc = code ? file_error (self->path, "list its segments", code, error)
                  : begin_segment (self, segments.last, error);
    }
    if (rc != 0)
        job_log_close (&self);
    return self;
}

void job_log_close (job_log_t **self_p)
{
    job_log_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    if (self->fd >= 0)
        close (self->fd);
    if (self->times_fd >= 0)
        close (self->times_fd);
    free (self);
}

void job_log_set_time (job_log_t *self, int64_t time_ms)
{
    self->time_ms = time_ms;
}

/*  Stores the time of the next byte if it is due. */
static void store_time (job_log_t *self)
{
    const job_log_time_t *last = &self->last;
    int64_t passed_ms = self->time_ms - last->time_ms;
    uint8_t bytes[JOB_LOG_TIME_SIZE];
    if (self->times_fd < 0 || !passed_ms ||
        (last->time_ms && self->end - last->offset < TIME_BYTES_MIN && passed_ms > 0 &&
         passed_ms < TIME_MS_MAX))
        return;
    put_u64 (bytes, self->end);
    put_u64 (bytes + 8, (uint64_t)self->time_ms);
    /*  At a fixed position, so that a part that a full disk has cut off is written over. */
    if (pwrite (self->times_fd, bytes, sizeof (bytes), (off_t)(self->times * JOB_LOG_TIME_SIZE)) !=
        sizeof (bytes))
        return;
    self->times++;
    self->last = (job_log_time_t){.offset = self->end, .time_ms = self->time_ms};
}

static bool segment_is_full (const job_log_t *self)
{
    return self->end - self->start >= self->segment_max ||
           (self->end > self->start && self->times * BYTES_FOR_TIME >= self->segment_max);
}

int job_log_append (job_log_t *self, const void *data, size_t size, nexus_error_t *error)
{
    assert (!self->finished);
    const char *bytes = data;
    while (size > 0) {
        if (segment_is_full (self)) {
            if (begin_segment (self, self->end, error) != 0)
                return -1;
            drop_oldest (self);
        }
        uint64_t room = self->segment_max - (self->end - self->start);
        size_t piece = size < room ? size : (size_t)room;
        store_time (self);
        ssize_t written = write (self->fd, bytes, piece);
        if (written < 0 && errno == EINTR)
            continue;
        if (written < 0)
            return file_error (self->path, "append to the log", errno, error);
        bytes += written;
        size -= (size_t)written;
        self->end += (uint64_t)written;
    }
    return 0;
}

int job_log_skip (job_log_t *self, uint64_t offset, nexus_error_t *error)
{
    assert (offset > self->end);
    if (begin_segment (self, offset, error))
        return -1;
    drop_oldest (self);
    return 0;
}

uint64_t job_log_end_offset (const job_log_t *self)
{
    return self->end;
}

int job_log_finish (job_log_t *self, nexus_error_t *error)
{
    /*  Flush the bytes before the file that marks them as complete. */
    if (self->end && fdatasync (self->fd) != 0)
        return file_error (self->path, "write the log to disk", errno, error);
    int fd = job_log_open_file (self->path, "end", O_WRONLY | O_CREAT);
    if (fd < 0)
        return file_error (self->path, "mark the log's end", errno, error);
    close (fd);
    self->finished = true;
    return 0;
}

/*  ---- reading ----------------------------------------------------------- */

static bool is_finished (const char *path)
{
    char end[PATH_MAX];
    return make_path (end, "%s/end", path) == 0 && access (end, F_OK) == 0;
}

/*  Reads from the segment that begins at start. Returns the number of bytes, or -1 with errno.
    *ret_size is the size of the segment. */
static ssize_t read_segment (const char *path, uint64_t start, uint64_t offset, void *out,
                             size_t max, uint64_t *ret_size)
{
    char name[JOB_LOG_NAME_SIZE];
    segment_name (start, name);
    int fd = job_log_open_file (path, name, O_RDONLY);
    if (fd < 0)
        return -1;
    ssize_t got = job_log_file_size (fd, ret_size);
    if (got == 0 && offset - start < *ret_size)
        do
            got = pread (fd, out, max, (off_t)(offset - start));
        while (got < 0 && errno == EINTR);
    int code = errno;
    close (fd);
    errno = code;
    return got;
}

static int64_t refuse_offset (const char *path, uint64_t offset, const job_log_position_t *position,
                              nexus_error_t *error)
{
    if (offset < position->first)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "%.300s: byte %" PRIu64
                                " was deleted by log rotation; the first available byte "
                                "is %" PRIu64,
                                path, offset, position->first);
    return nexus_error_set (error, NEXUS_INVALID,
                            "%.300s: byte %" PRIu64 " is beyond the end, %" PRIu64, path, offset,
                            position->next);
}

int64_t job_log_read (const char *dir, const job_log_run_t *run, uint64_t offset, void *out,
                      size_t max, job_log_position_t *ret_position, nexus_error_t *error)
{
    char path[PATH_MAX];
    *ret_position = (job_log_position_t){.offset = offset, .next = offset};
    if (job_log_run_path (dir, run, path, error) != 0)
        return -1;
    /*  Check this before reading: if the log is finished now, all its bytes are there. */
    bool finished = is_finished (path);
    /*  A segment may be deleted after it was listed: then list them again. */
    for (int attempt = 0; attempt < 10; attempt++) {
        job_log_segments_t segments;
        int code = job_log_look (path, ret_position->offset, &segments);
        if (code == ENOENT || (code == 0 && segments.count == 0))
            return nexus_error_set (error, NEXUS_NOT_FOUND,
                                    "there is no log of job %.63s, rank %" PRIu64
                                    ", attempt %" PRIu64,
                                    run->job, run->rank, run->attempt);
        if (code)
            return file_error (path, "list its segments", code, error);
        ret_position->first = segments.first;
        if (offset < segments.first)
            return refuse_offset (path, offset, ret_position, error);
        uint64_t size = 0;
        ssize_t got = read_segment (path, segments.holder, ret_position->offset, out, max, &size);
        if (got < 0 && errno == ENOENT)
            continue;
        if (got < 0)
            return file_error (path, "read the log", errno, error);
        uint64_t end = segments.holder + size;
        ret_position->next = ret_position->offset + (uint64_t)got;
        if (got == 0 && segments.after != UINT64_MAX) {
            ret_position->offset = segments.after; /* the end of a segment, or missing bytes */
            continue;
        }
        if (ret_position->offset > end) {
            ret_position->next = end;
            return refuse_offset (path, offset, ret_position, error);
        }
        ret_position->end = finished && segments.after == UINT64_MAX && ret_position->next == end;
        return got;
    }
    return nexus_error_set (error, NEXUS_UNAVAILABLE,
                            "%.300s: the log is rotated faster than it can be read: retry", path);
}
