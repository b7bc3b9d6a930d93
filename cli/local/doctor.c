/*  doctor - nexus doctor: checks whether this machine can join a cluster and train, or checks its GPUs */
#include "actors/agent/compiler_probe.h"
#include "actors/node/program_dir.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/python_module.h"
#include "cli/local/doctor_findings.h"

#include <dlfcn.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { API_PORT = 7443, HTTPS_PORT = 443, LIST_PATIENCE_MS = 2000 };

static const option_t doctor_options[] = {
    {"gpus", 0, .doc = "Check the GPUs of this machine, not the way to a master."},
    {"json", 'j', .doc = "Print JSON."},
    {0}};

static const struct {
    const char *name, *colour;
} levels[] = {[FINDING_OK] = {"ok", "\033[32m"},
              [FINDING_WARNING] = {"warning", "\033[33m"},
              [FINDING_FAILED] = {"failed", "\033[31m"}};

static bool read_url (const char *url, host_port_t *ret_master)
{
    url += strspn (url, " \t");
    bool has_scheme = strncasecmp (url, "https://", 8) == 0;
    const char *server = url + (has_scheme ? 8 : 0);
    if (!host_port_parse (server, strcspn (server, "/?# \t\r\n"), ret_master))
        return false;
    if (!ret_master->port)
        ret_master->port = has_scheme ? HTTPS_PORT : API_PORT;
    return true;
}

static void print_lines (const findings_t *findings)
{
    bool colours = command_colours (STDOUT_FILENO);
    for (size_t i = 0; i < findings->count; i++) {
        const finding_t *finding = &findings->items[i];
        printf ("%s%-7s%s  %-11s  ", colours ? levels[finding->level].colour : "",
                levels[finding->level].name, colours ? "\033[0m" : "", finding->check);
        printable_print (stdout, "%s%s%s\n", finding->text, *finding->remedy ? ". Remedy: " : "",
                         finding->remedy);
    }
    printf ("\nThis machine %s.\n", findings->ready ? "can join and train" : "cannot join");
}

static void print_json (const findings_t *findings)
{
    json_t *items = json_array ();
    for (size_t i = 0; i < findings->count; i++) {
        const finding_t *finding = &findings->items[i];
        char *text = printable_copy (finding->text);
        json_array_append_new (items, json_pack ("{ss ss ss ss}", "check", finding->check, "level",
                                                 levels[finding->level].name, "text", text,
                                                 "remedy", finding->remedy));
        free (text);
    }
    json_t *all = json_pack ("{sb so}", "ready", findings->ready, "findings", items);
    json_dumpf (all, stdout, JSON_COMPACT);
    putchar ('\n');
    json_decref (all);
}

/*  Replaces this process by the module nexus._doctor. Returns only if that fails. */
static int check_gpus (bool as_json)
{
    nexus_error_t error;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    (void)python_module_run ("_doctor", python_module_find_command (&arena),
                             as_json ? "--json" : NULL, &arena, &error);
    arena_reset (&arena);
    return command_fail (&error);
}

/*  Returns a client for this master, if the user's login names it. No other server may get the token. */
static client_t *find_login (const options_t *defaults, const host_port_t *master)
{
    cluster_access_t login;
    nexus_error_t error;
    host_port_t known;
    if (client_find_cluster (defaults, &login, &error))
        return NULL;
    for (size_t i = 0; i < login.endpoint_count; i++)
        if (read_url (login.endpoints[i], &known) && known.port == master->port &&
            strcasecmp (known.host, master->host) == 0) {
            memmove (login.endpoints[0], login.endpoints[i], sizeof (login.endpoints[0]));
            login.endpoint_count = 1;
            return client_new_for (&login, &error);
        }
    return NULL;
}

static void check_workers (const host_port_t *master, findings_t *findings)
{
    static const option_t table[] = {CLUSTER_OPTIONS, {0}};
    nexus_error_t error;
    worker_list_t list;
    arena_t arena = {.limit = CLIENT_DECODED_MAX};
    options_t *defaults = options_parse (table, 0, NULL, &error);
    client_t *client = find_login (defaults, master);
    if (client)
        client_set_patience (client, LIST_PATIENCE_MS);
    const bool has_list = client && !client_fetch (client, "/api/v1/workers", NULL,
                                                   &worker_list_record, &arena, &list, &error);
    doctor_judge_workers (has_list ? &list : NULL, findings);
    arena_reset (&arena);
    client_destroy (&client);
    options_destroy (&defaults);
}

/*  Loading the driver's library starts no GPU. */
static void check_compiler (findings_t *findings)
{
    arena_t arena = {.limit = 0};
    const char *package = program_dir_find_python (program_dir_find (&arena), &arena);
    if (package && (!access ("/dev/kfd", F_OK) || dlopen ("libnvidia-ml.so.1", RTLD_LAZY)))
        doctor_judge_compiler (compiler_probe_run (package, (record_strings_t){0}).text, findings);
    arena_reset (&arena);
}

static int run_doctor (options_t *options)
{
    host_port_t master;
    doctor_survey_t survey;
    findings_t findings;
    if (options_flag (options, "gpus"))
        return options_count (options) ? command_fail_usage ("give a URL or --gpus, not both")
                                       : check_gpus (options_flag (options, "json"));
    if (!options_count (options))
        return command_fail_usage ("URL is missing; to check the GPUs of this machine, give --gpus");
    if (!read_url (options_argument (options, 0), &master))
        return command_fail_usage (
            "URL: expected the API of a master: https://HOST:PORT, HOST:PORT or HOST");
    doctor_survey (&master, &survey);
    doctor_judge (&survey, &findings);
    check_compiler (&findings);
    if (findings.ready)
        check_workers (&master, &findings);
    if (options_flag (options, "json"))
        print_json (&findings);
    else
        print_lines (&findings);
    return findings.ready ? EXIT_SUCCESS : EXIT_FAILURE;
}

const command_t command_doctor = {
    .name = "doctor",
    .arguments = "[URL]",
    .summary = "Check whether this machine can join and train",
    .details = "URL is the API of a master. HOST alone means port 7443, and https://HOST 443.\n"
               "The command needs no token, and ends within 15 s. It checks the name, the proxy,\n"
               "which protocols pass, the certificate, the round trip, the clock, the MTU, NAT,\n"
               "the ports of a worker, BBR, WSL, and with a GPU the C compiler. Each warning or\n"
               "failure has a remedy.\n"
               "If you are logged in at URL, it then says which protection the workers have.\n"
               "\n"
               "With --gpus, it runs the CUDA kernels of Nexus, NCCL and short trainings on the\n"
               "GPUs of this machine, and compares the results with those of the processor. That\n"
               "takes a few minutes, and needs python3 but no cluster. Attach the report to a\n"
               "bug.\n"
               "\n"
               "Exit code: 0 if this machine can join and train, or if no check of its GPUs\n"
               "fails; else 1.",
    .example = "nexus doctor https://nexus.example.org:7443\n"
               "nexus doctor --gpus >report.txt",
    .options = doctor_options,
    .run = run_doctor,
};
