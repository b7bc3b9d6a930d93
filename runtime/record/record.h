/*  record - describes everything that has fields in one place

    A job, a worker, a message, a section of a configuration file: each is a C struct and a table of
    its fields (name, type, limits, default, one line of documentation). One list produces both, so
    a new field is one line. The table produces the msgpack codec, the JSON and YAML forms, the
    checks, the OpenAPI schema, the reference page and the columns of tables.

    Declare in a header:

        #define RESOURCES(F)                                                                     \
            F (REAL,   cpu,    _, .def = "1", .min = 0.01, .max = 4096, .doc = "CPU cores.")      \
            F (UINT,   memory, _, .unit = "bytes", .doc = "Memory.")
        RECORD_DECLARE (resources, RESOURCES)        // resources_t, resources_record

        #define JOB(F)                                                                           \
            F (STRING,  name,      _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "...")  \
            F (STRINGS, command,   _, .flags = RECORD_REQUIRED, .min = 1, .max = 256, .doc = "...") \
            F (MAP,     env,       _, .max = 256, .doc = "...")                                   \
            F (RECORD,  resources, resources, .doc = "What one rank needs.")                      \
            F (RECORDS, artifacts, artifact, .max = 64, .doc = "...")                             \
            F (ENUM,    phase,     job_phase, .doc = "...")
        RECORD_DECLARE (job, JOB)

    Define it in one .c file (see RECORD_DEFINE):

        RECORD_DEFINE (job, 17, 0, "A job as its user submits it.", JOB)

    The types of fields, and the struct member of each:

        BOOL     bool name;
        INT      int64_t name;            .min .max limit the value
        UINT     uint64_t name;           .min .max limit the value
        REAL     double name;             .min .max limit the value; never NaN or infinite
        STRING   const char *name;        UTF-8 without control characters other than tab and newline;
                                          .min .max limit its length in bytes; NULL is read as ""
        BYTES    record_bytes_t name;     .min .max limit its size
        KEY      record_key_t name;       32 bytes; JSON and YAML: 64 hex digits; all zero = absent
        ENUM     int name;                sub = an enum declared with RECORD_ENUM
        RECORD   SUB_t name;              sub = a record; embedded
        STRINGS  record_strings_t name;   list of strings; .min .max limit the count
        INTS     record_ints_t name;      list of int64_t
        MAP      record_map_t name;       string -> string; .max limits the count
        RECORDS  struct { SUB_t *items; size_t count; } name;   list of records

    Users write sizes and durations with a unit (memory: 4GiB, grace: 30s). JSON output contains
    integers in the field's .unit, "bytes" or "ms"; JSON input accepts both forms. The name that
    users write has no unit, although the struct's member has one:

        F (UINT, grace_ms, _, .name = "grace", .def = "10s", .unit = "ms", .doc = "...")

    Without .max (0), strings have at most 4,096 bytes, bytes 1 MiB, lists and maps 4,096 entries,
    and numbers have no upper limit. A number with .min = .max = 0 has no limit at all; a field that
    must be positive needs .min = 1.

    Memory: what a decoded record points to belongs to the arena that it was decoded into. A record
    built by hand may point to any memory that lives long enough. Copying the struct copies the
    pointers; record_clone makes a deep copy.

    Wire form: a msgpack array with one element for each field, in the order of declaration; nested
    records have the same form. A longer array comes from a newer version: the decoder skips the
    additional elements. A shorter one comes from an older version: the missing fields get their
    defaults. So new fields are always appended, with .since.

    YAML and JSON: maps by field name. Unknown keys and missing required fields are errors. SECRET
    fields appear as "***" unless the caller asks for them; a SECRET map shows its keys, with "***"
    for each value.

    A default that a document writes out can mean more than one that it leaves out. A BOOL keeps that:

        F (BOOL, across_sites, _, .def = "false", .implied_by = "placement", .doc = "...")

    If a document lacks the BOOL, and gives the other field its default, the BOOL is true.

    Nodes of the release before reject a new value of an enum. So on the wire and on disk, a BOOL with
    its name carries it, beside a substitute:

        F (ENUM, codec, data_codec, .added = "int2", .substitute = "int4", .doc = "...")
        F (BOOL, int2, _, .since = 5, .doc = "...")

    JSON says "codec: int2". The struct has "codec: int4" and "int2: true". Documents may have either form.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/buffer.h"
#include "runtime/error.h"

#include <jansson.h>
#include <stdint.h>
#include <string.h>

typedef struct {
    const uint8_t *data;
    size_t size;
} record_bytes_t;

typedef struct {
    uint8_t bytes[32];
} record_key_t;

typedef struct {
    const char **items;
    size_t count;
} record_strings_t;

bool record_strings_has (const record_strings_t *list, const char *text);

typedef struct {
    int64_t *items;
    size_t count;
} record_ints_t;

typedef struct {
    const char *key;
    const char *value;
} record_pair_t;

typedef struct {
    record_pair_t *items;
    size_t count;
} record_map_t;

typedef enum {
    RECORD_TYPE_BOOL,
    RECORD_TYPE_INT,
    RECORD_TYPE_UINT,
    RECORD_TYPE_REAL,
    RECORD_TYPE_STRING,
    RECORD_TYPE_BYTES,
    RECORD_TYPE_KEY,
    RECORD_TYPE_ENUM,
    RECORD_TYPE_RECORD,
    RECORD_TYPE_STRINGS,
    RECORD_TYPE_INTS,
    RECORD_TYPE_MAP,
    RECORD_TYPE_RECORDS
} record_type_t;

enum {
    RECORD_REQUIRED = 1, /* must be present in JSON and YAML (and not empty) */
    RECORD_SECRET = 2,   /* never logged; "***" in documents, unless RECORD_SHOW_SECRETS */
    RECORD_READONLY = 4, /* set by the cluster: rejected in a user's document */
    RECORD_COLUMN = 8,   /* a column in the human-readable table */
    RECORD_COMMAND = 16, /* STRINGS: documents may have one text, a command line (words.h) */
    RECORD_SIGNAL = 32,  /* STRING: documents may have "SIGTERM" or "term" for "TERM" */
    RECORD_NUMERAL = 64, /* STRING: JSON may have 2 for "2" */
    RECORD_RELEASE = 128 /* UINT: if msgpack lacks it, it is the .since of the last field there */
};

/*  Flags of a record. */
enum {
    RECORD_DATA_PLANE = 1, /* a message of the data plane: data mailbox, bulk sockets */
};

typedef struct record record_t;

typedef struct {
    const char *name;         /* "job_phase" */
    const char *const *names; /* value -> name, "running" ... */
    int count;
} record_choices_t;

typedef struct {
    const char *name;
    record_type_t type;
    unsigned flags;
    size_t offset;
    double min, max;
    const char *def;    /* default, written as in YAML */
    const char *unit;   /* "bytes", "ms": users write 4GiB, 30s (units.h); others only describe */
    const char *doc;    /* one line */
    int since;          /* the record's version that added the field; 0 = the first */
    const char *implied_by;  /* BOOL: the field whose default, if it is written out, sets it */
    const char *added;       /* ENUM: a further value in documents, and the BOOL that it sets */
    const char *substitute;  /* ENUM: the value that the field has then */
    const record_t *record;  /* RECORD, RECORDS */
    const record_choices_t *choices; /* ENUM */
} record_field_t;

struct record {
    const char *name;
    uint16_t id; /* the message's kind on the wire; 0: never sent on its own */
    unsigned flags;
    size_t size;
    const record_field_t *fields;
    size_t field_count;
    const char *doc;
};

/*  ---- declaring --------------------------------------------------------- */

#define RECORD_MEMBER_BOOL(name, sub)    bool name;
#define RECORD_MEMBER_INT(name, sub)     int64_t name;
#define RECORD_MEMBER_UINT(name, sub)    uint64_t name;
#define RECORD_MEMBER_REAL(name, sub)    double name;
#define RECORD_MEMBER_STRING(name, sub)  const char *name;
#define RECORD_MEMBER_BYTES(name, sub)   record_bytes_t name;
#define RECORD_MEMBER_KEY(name, sub)     record_key_t name;
#define RECORD_MEMBER_ENUM(name, sub)    int name;
#define RECORD_MEMBER_RECORD(name, sub)  sub##_t name;
#define RECORD_MEMBER_STRINGS(name, sub) record_strings_t name;
#define RECORD_MEMBER_INTS(name, sub)    record_ints_t name;
#define RECORD_MEMBER_MAP(name, sub)     record_map_t name;
#define RECORD_MEMBER_RECORDS(name, sub) \
    struct {                             \
        sub##_t *items;                  \
        size_t count;                    \
    } name;
#define RECORD_MEMBER(kind, name, sub, ...) RECORD_MEMBER_##kind (name, sub)

#define RECORD_DECLARE(name, FIELDS) \
    typedef struct name {            \
        FIELDS (RECORD_MEMBER)       \
    } name##_t;                      \
    extern const record_t name##_record;

#define RECORD_SUB_BOOL(sub)
#define RECORD_SUB_INT(sub)
#define RECORD_SUB_UINT(sub)
#define RECORD_SUB_REAL(sub)
#define RECORD_SUB_STRING(sub)
#define RECORD_SUB_BYTES(sub)
#define RECORD_SUB_KEY(sub)
#define RECORD_SUB_ENUM(sub)   .choices = &sub##_choices,
#define RECORD_SUB_RECORD(sub) .record = &sub##_record,
#define RECORD_SUB_STRINGS(sub)
#define RECORD_SUB_INTS(sub)
#define RECORD_SUB_MAP(sub)
#define RECORD_SUB_RECORDS(sub) .record = &sub##_record,
#define RECORD_FIELD(kind, field, sub, ...)                               \
    {#field, RECORD_TYPE_##kind, .offset = offsetof (RECORD_SELF, field), \
     RECORD_SUB_##kind (sub) __VA_ARGS__},

/*  Defines the table. RECORD_SELF must be #defined as the struct's type around
    it, because a macro cannot pass it through the list:

        #define RECORD_SELF job_t
        RECORD_DEFINE (job, 17, 0, "A job as its user submits it.", JOB)
        #undef RECORD_SELF
*/
#define RECORD_DEFINE(rec, rec_id, rec_flags, rec_doc, FIELDS)                           \
    static const record_field_t rec##_fields[] = {FIELDS (RECORD_FIELD)};                \
    const record_t rec##_record = {.name = #rec,                                         \
                                   .id = rec_id,                                         \
                                   .flags = rec_flags,                                   \
                                   .size = sizeof (rec##_t),                             \
                                   .fields = rec##_fields,                               \
                                   .field_count =                                        \
                                       sizeof (rec##_fields) / sizeof (rec##_fields[0]), \
                                   .doc = rec_doc};

/*  An enum and its names in one list:

        #define JOB_PHASE(E) E (JOB_QUEUED, "queued") E (JOB_RUNNING, "running")
        RECORD_ENUM (job_phase, JOB_PHASE)               // in the header
        RECORD_ENUM_DEFINE (job_phase, JOB_PHASE)        // in the .c file
*/
#define RECORD_ENUM_VALUE(value, text) value,
#define RECORD_ENUM_TEXT(value, text)  text,
#define RECORD_ENUM(name, LIST)                         \
    typedef enum { LIST (RECORD_ENUM_VALUE) } name##_t; \
    extern const record_choices_t name##_choices;
#define RECORD_ENUM_DEFINE(enum_name, LIST)                                      \
    static const char *const enum_name##_names[] = {LIST (RECORD_ENUM_TEXT)};    \
    const record_choices_t enum_name##_choices = {#enum_name, enum_name##_names, \
                                                  sizeof (enum_name##_names) / sizeof (char *)};

/*  Returns the name of an enum's value ("?" if out of range), or the value of a name (-1 if it does
    not exist). */
const char *record_choice_name (const record_choices_t *choices, int value);
int record_choice_value (const record_choices_t *choices, const char *name);

/*  ---- values ------------------------------------------------------------ */

/*  Returns the field with this name, or NULL. */
const record_field_t *record_find_field (const record_t *record, const char *name);

/*  Sets every field to its default, nested records too. */
void record_init (const record_t *record, void *value);

/*  Makes a deep copy in the arena, of exactly what the table describes. Returns -1 when the arena
    is at its limit. */
int record_clone (const record_t *record, const void *value, arena_t *arena, void *copy);

/*  Returns whether both values are equal in all fields of the table. */
bool record_equal (const record_t *record, const void *a, const void *b);

bool record_key_is_zero (const record_key_t *key);
static inline bool record_key_equal (const record_key_t *a, const record_key_t *b)
{
    return memcmp (a, b, sizeof *a) == 0;
}
/*  Returns the order of two keys, as memcmp does. */
static inline int record_key_compare (const record_key_t *a, const record_key_t *b)
{
    return memcmp (a, b, sizeof *a);
}

/*  Returns whether text is UTF-8 without control characters other than tab and newline. */
bool record_text_valid (const char *text, size_t size);

/*  ---- wire (msgpack) ---------------------------------------------------- */

/*  Returns whether data is one well-formed msgpack object of exactly `size` bytes: depth at most 8,
    no count larger than the remaining bytes, no ext types. Allocates nothing. Call it before
    decoding untrusted bytes. */
bool msgpack_valid (const uint8_t *data, size_t size);

/*  Appends the wire form. The value must be valid (see record_check). */
void record_encode (const record_t *record, const void *value, buffer_t *out);

/*  Decodes untrusted bytes: validates them and checks every field's limits. All memory of *value is
    in the arena. Returns -1 with an error that names the record and the field ("job.gang.min:
    expected an integer from 1 to 4096, found 0"). */
int record_decode (const record_t *record, const uint8_t *data, size_t size, arena_t *arena,
                   void *value, nexus_error_t *error);
/*  Does the same, but members of type BYTES point into data, which must outlive them. */
int record_decode_in_place (const record_t *record, const uint8_t *data, size_t size,
                            arena_t *arena, void *value, nexus_error_t *error);

/*  ---- documents (JSON, YAML) -------------------------------------------- */

/*  One error in a document. */
typedef struct {
    const char *path;    /* "gang.min", "artifacts[2].src"; "" = the document */
    int line;            /* 1-based, 0 if unknown (JSON) */
    const char *message; /* what was expected, what was found, what to do */
} record_fault_t;

/*  The errors in one document, in order of appearance; only the first 64 are kept. Their memory is
    in the arena that was given when they were added. */
typedef struct {
    record_fault_t items[64];
    size_t count;
} record_faults_t;

/*  Adds an error. For checks across fields, which the table cannot express. */
void record_fault (record_faults_t *faults, arena_t *arena, const char *path, int line,
                   const char *format, ...) __attribute__ ((format (printf, 5, 6)));

/*  Sets the line of errors that have none: the line of the field that `path` names, or of its
    innermost existing parent. `text` is the YAML document, which record_from_yaml has accepted. */
void record_faults_lines (record_faults_t *faults, const char *text, size_t size);

/*  Returns all errors as one text, one line each: "FILE:LINE: path: message". */
const char *record_faults_text (const record_faults_t *faults, const char *file, arena_t *arena);

enum {
    RECORD_SHOW_SECRETS = 1,   /* to JSON/YAML: show secrets (for files that only we read) */
    RECORD_ALLOW_READONLY = 2, /* from JSON/YAML of the cluster: accept READONLY and "***" */
    RECORD_IGNORE_UNKNOWN = 4, /* from JSON/YAML of the cluster: skip fields of newer versions */
    /*  To JSON, for a server that may be older: leave out fields with .since >= 2 that have their
        default. A BOOL with .implied_by is said through the other field. */
    RECORD_REQUEST = 8
};

/*  Checks limits, required fields and text of a value that was built by hand. */
int record_check (const record_t *record, const void *value, arena_t *arena,
                  record_faults_t *faults);

/*  Returns a new reference to a JSON object. Bytes are base64, keys are hex. */
json_t *record_to_json (const record_t *record, const void *value, unsigned flags);

/*  Fills *value from JSON. Returns -1 and adds all errors at once. */
int record_from_json (const record_t *record, const json_t *json, unsigned flags, arena_t *arena,
                      void *value, record_faults_t *faults);

/*  Does the same with YAML text (at most 1 MiB, depth at most 8, at most 65,536 values). Errors
    have line numbers. The error for an unknown key suggests the nearest known one ("did you mean
    ..."). A STRING may be written as a number. */
int record_from_yaml (const record_t *record, const char *text, size_t size, unsigned flags,
                      arena_t *arena, void *value, record_faults_t *faults);

/*  Appends a YAML document that record_from_yaml can read. Omits fields that have their default. */
void record_to_yaml (const record_t *record, const void *value, unsigned flags, buffer_t *out);

/*  ---- descriptions ------------------------------------------------------ */

/*  Returns the OpenAPI 3.1 (JSON Schema 2020-12) object of this record; nested records are "$ref":
    "#/components/schemas/NAME". */
json_t *record_schema (const record_t *record);

/*  Appends the record's section of the reference page: a Markdown table of its fields. */
void record_reference (const record_t *record, buffer_t *out);

/*  Appends "name=x count=3 ..." for logs and events, without secrets. */
void record_to_logfmt (const record_t *record, const void *value, buffer_t *out);
