/*  settings - which settings of its machine a worker gives to jobs */
#include "actors/executor/settings/settings.h"

#include "actors/executor/settings/other_variables.h"
#include "actors/executor/settings/tool_files.h"

#include <fnmatch.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/*  The first row with a matching pattern decides. */
/* clang-format off */
static const struct { setting_kind_t kind; const char *patterns; } table[] = {
    {SETTING_PLAIN,       "HF_HUB_DISABLE_* TOKENIZERS_PARALLELISM"},
    {SETTING_SECRET,      "*TOKEN* *SECRET* *PASSWORD* *_KEY* HF_*AUTH* HF_*CREDENTIAL*"},
    {SETTING_UNSUPPORTED, "PIP_CLIENT_CERT *_KEYRING_PROVIDER UV_NO_INDEX UV_*_PROXY CONDA_CUSTOM_*CHANNELS "
                          "CONDA_MIRRORED_CHANNELS CONDA_PROXY_SERVERS CONDA_CLIENT_SSL_CERT"},
    {SETTING_OF_WORKER,   "PATH CUDA_VISIBLE_DEVICES CUDA_DEVICE_ORDER NCCL_COMM_ID XDG_CONFIG_HOME VIRTUAL_ENV CONDA_PREFIX "
                          SETTINGS_OWNER_VARIABLE},
    {SETTING_OF_USER,     "HOME USER LOGNAME TZ [ALT]SAN_OPTIONS"},
    {SETTING_OF_SYSTEM,   "LANG LC_ALL LD_LIBRARY_PATH"},
    {SETTING_OF_TMP,      "TMPDIR XDG_CACHE_HOME"},
    {SETTING_FILE,        "SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE CURL_CA_BUNDLE GIT_SSL_CAINFO AWS_CA_BUNDLE "
                          "NODE_EXTRA_CA_CERTS PIP_CERT CONDA_SSL_VERIFY MAMBA_SSL_VERIFY "
                          "PIP_CONFIG_FILE UV_CONFIG_FILE CONDARC MAMBARC NCCL_CONF_FILE NCCL_TOPO_FILE NCCL_GRAPH_FILE"},
    {SETTING_SOURCE,      "PIP_INDEX_URL PIP_EXTRA_INDEX_URL PIP_FIND_LINKS PIP_NO_INDEX PIP_TRUSTED_HOST PIP_PROXY "
                          "PIP_TIMEOUT PIP_DEFAULT_TIMEOUT PIP_RETRIES PIP_RESUME_RETRIES "
                          "UV_DEFAULT_INDEX UV_INDEX UV_INDEX_URL UV_EXTRA_INDEX_URL UV_FIND_LINKS UV_INDEX_STRATEGY "
                          "UV_NATIVE_TLS UV_SYSTEM_CERTS UV_INSECURE_HOST UV_OFFLINE UV_HTTP_* UV_CONCURRENT_* "
                          "UV_TORCH_BACKEND UV_CUDA_DRIVER_VERSION UV_PYTHON_DOWNLOADS* UV_*_MIRROR UV_*_MIRROR_URL "
                          "CONDA_CHANNELS CONDA_DEFAULT_CHANNELS CONDA_CHANNEL_ALIAS CONDA_OFFLINE "
                          "MAMBA_DEFAULT_CHANNELS MAMBA_CHANNEL_ALIAS MAMBA_OFFLINE"},
    {SETTING_PERSONAL,    "PIP_* UV_*"},
    {SETTING_STORE,       "HF_HOME HF_*_CACHE HUGGINGFACE_*_CACHE TRANSFORMERS_CACHE TORCH_HOME"},
    {SETTING_CACHE,       "TRITON_HOME TRITON_CACHE_DIR TORCHINDUCTOR_CACHE_DIR CUDA_CACHE_PATH"},
    {SETTING_PLAIN,       "HTTP_PROXY HTTPS_PROXY ALL_PROXY NO_PROXY http_proxy https_proxy all_proxy no_proxy "
                          "NCCL_* TORCH_NCCL_* OFI_NCCL_* RCCL_* GLOO_* FI_* UCX_* "
                          "CUDA_* CUDNN_* HSA_* ROCM_* TRITON_* TORCH_CUDA_ARCH_LIST "
                          "HF_* TRANSFORMERS_OFFLINE DO_NOT_TRACK DISABLE_TELEMETRY"},
    {SETTING_OF_LAUNCH,   "NEXUS_* LOOMOS_* RANK *LOCAL_RANK *NODE_RANK *WORLD_RANK *WORLD_SIZE GROUP_RANK ROLE_RANK ROLE_NAME "
                          "MASTER_ADDR MASTER_PORT TORCHELASTIC_* PET_* ACCELERATE_USE_* HOROVOD_*RANK HOROVOD_*SIZE TF_CONFIG "
                          "SLURM* SRUN_* PBS_* LSB_* JSM_* SGE_* PALS_* FLUX_* KUBERNETES_* "
                          "PMI_* HYDRA_CONTROL_FD MPI_LOCAL* MV2_COMM_* OMPI_COMM* OMPI_APP_* OMPI_ARGV OMPI_FI[LR]* OMPI_NUM_* "
                          "OMPI_UNIVERSE_SIZE OMPI_MCA_ess OMPI_MCA_ess_base_* OMPI_MCA_pmix OMPI_MCA_initial_wdir "
                          "OMPI_MCA_orte_*launch* OMPI_MCA_orte_*_uri OMPI_MCA_orte_*num* OMPI_MCA_orte_*_rank "
                          "OMPI_MCA_orte_*_session_dir OMPI_MCA_orte_precondition_* OMPI_MCA_num_* PMIX_!(MCA_*|*PREFIX) "
                          "*_VISIBLE_DEVICES GPU_DEVICE_ORDINAL *_NUM_THREADS OMP_PLACES OMP_PROC_BIND *_AFFINITY "
                          "_ PWD OLDPWD SHLVL PS[0-4] TERM* COLORTERM LS_COLORS COLUMNS LINES TMUX* STY *DISPLAY MPLBACKEND JPY_* "
                          "SSH_* SUDO_* DBUS_* XDG_SESSION_* XDG_RUNTIME_DIR INVOCATION_ID JOURNAL_STREAM SYSTEMD_* LISTEN_* "
                          "WATCHDOG_* PYTHONHOME CONDA_* MAMBA_ROOT_PREFIX"},
    {SETTING_SECRET,      "*PASS* *PWD* *_PW *AUTH* *CREDENTIAL* *KEY *_PIN *COOKIE* *_DSN *WEBHOOK* KRB5*"},
    {SETTING_OF_LIBRARY,  "*_MCA_* I_MPI_* MPICH_* PYTORCH_* TORCH* OMP_* KMP_* MKL_* OPENBLAS_* CUBLAS_* XLA_* JAX_*"}};
/* clang-format on */

setting_kind_t setting_find_kind (const char *name)
{
    char pattern[40];
    for (size_t i = 0; i < sizeof (table) / sizeof (*table); i++)
        for (const char *at = table[i].patterns; *at; at += strspn (at, " ")) {
            at += snprintf (pattern, sizeof (pattern), "%.*s", (int)strcspn (at, " "), at);
            if (!fnmatch (pattern, name, FNM_EXTMATCH | (table[i].kind == SETTING_SECRET ? FNM_CASEFOLD : 0)))
                return table[i].kind;
        }
    return SETTING_UNKNOWN;
}

bool setting_is_other (const setting_t *self)
{
    return self->kind <= SETTING_OF_LIBRARY && !self->file;
}

bool settings_is_owner (const char *user)
{
    const char *owner = getenv (SETTINGS_OWNER_VARIABLE); /* NOLINT(concurrency-mt-unsafe): no thread changes it */
    return owner && user && *owner && !strcmp (owner, user);
}

/*  ---- reading -------------------------------------------------------------------------------- */

/*  An image has its own authorities, so it lacks those that the owner has added to the system. */
static bool has_own_authorities (void)
{
    glob_t found = {0};
    const bool has = !glob ("/{usr/local/share/ca-certificates,etc/pki/ca-trust/source/anchors}/*",
                            GLOB_BRACE, NULL, &found);
    globfree (&found);
    return has;
}

settings_t settings_read (const view_t *view, arena_t *arena)
{
    setting_list_t list = {0};
    for (char **item = environ; item && *item; item++) {
        const char *equals = strchr (*item, '=');
        if (!equals)
            continue;
        const char *name = arena_strndup (arena, *item, (size_t)(equals - *item));
        const setting_kind_t kind = setting_find_kind (name);
        const bool is_name = !fnmatch ("[A-Za-z_]*([A-Za-z0-9_])", name, FNM_EXTMATCH); /* not a function of bash */
        if (is_name && (equals[1] || kind < SETTING_PLAIN))
            *array_add (&list) = (setting_t){name, equals + 1, kind,
                                             .has_password = tool_files_is_private (equals + 1)};
    }
    if (view)
        tool_files_read (view->is_image, arena, &list);
    if (view && view->is_image && !getenv ("SSL_CERT_FILE") && has_own_authorities ())
        *array_add (&list) = (setting_t){"SSL_CERT_FILE",     "",
                                         SETTING_UNSUPPORTED, "ca-certificates",
                                         "its own authority", "SSL_CERT_FILE"};
    const settings_t self = {arena_copy (arena, list.items, list.count * sizeof (setting_t)),
                             list.count};
    array_free (&list);
    return self;
}

/*  ---- deciding ------------------------------------------------------------------------------- */

static bool is_visible (const setting_t *self, const view_t *view, arena_t *arena)
{
    const char *gaps = self->kind != SETTING_SOURCE      ? ""
                       : strncmp (self->name, "PIP_", 4) ? ","
                                                         : " ";
    for (char *rest = arena_strdup (arena, self->value); rest;) {
        const char *word = strsep (&rest, gaps);
        word += strncmp (word, "file:///", 8) ? 0 : 7;
        if (*word == '/' && !view_shows (view, word))
            return false;
    }
    return true;
}

setting_verdict_t setting_judge (const setting_t *self, const view_t *view, arena_t *arena)
{
    const bool is_written = self->kind == SETTING_STORE || self->kind == SETTING_CACHE;
    const char *name = self->name;
    if (self->file)
        name = arena_printf (arena, "%s in %s", self->key, basename (self->file));
#define VERDICT(passes, text, ...)                                                       \
    (setting_verdict_t)                                                                  \
    {                                                                                    \
        passes, arena_printf (arena, "the worker's setting %s " text, name, __VA_ARGS__) \
    }
    if (self->file && (self->has_password || self->kind == SETTING_UNSUPPORTED))
        return VERDICT (false,
                        "is not used%s: the machine's owner can give jobs the whole file with %s",
                        self->has_password ? ", because it needs a password" : "", self->whole);
    if (self->kind < SETTING_PLAIN)
        return (setting_verdict_t){false, NULL};
    if (view && !is_visible (self, view, arena))
        return VERDICT (false,
                        "is not used, because jobs do not see its path: the machine's owner can "
                        "add it with --share%s",
                        is_written ? " PATH:rw" : "");
    if (view && is_written && *self->value == '/' &&
        view_find (view, self->value)->kind == VIEW_READ)
        return VERDICT (self->kind == SETTING_STORE,
                        "%s read-only for jobs: the machine's owner can allow writes with --share "
                        "PATH:rw",
                        self->kind == SETTING_STORE ? "is" : "is not used, because it is");
#undef VERDICT
    return (setting_verdict_t){true, NULL};
}

/*  ---- the worker's log ----------------------------------------------------------------------- */

static void append_name (const char **list, const setting_t *setting, arena_t *arena)
{
    *list = arena_printf (arena, "%s%s%s%s%s", *list, **list ? " " : "",
                          setting->file ? setting->file : "", setting->file ? ":" : "",
                          setting->file ? setting->key : setting->name);
}

void settings_log (const view_t *view, log_t *log)
{
    arena_t arena = {.limit = 0};
    const settings_t all = settings_read (view, &arena);
    const char *taken = "", *given = "", *withheld = "", *doubted = "";
    for (size_t i = 0; i < all.count; i++) {
        const setting_t *setting = &all.items[i];
        const setting_verdict_t verdict = setting_judge (setting, view, &arena);
        if (i && setting->key && setting->key == setting[-1].key)
            continue; /* a second spelling */
        /*  Only the owner may learn this, so it is no part of the verdict. */
        if (!strcmp (setting->name, "HF_HOME") &&
            !access (arena_printf (&arena, "%s/token", setting->value), F_OK))
            log_warning (log,
                         "jobs that see the folder HF_HOME can read your token in it: share only "
                         "its folder hub, and name that in HF_HUB_CACHE",
                         LOG_TEXT ("path", setting->value));
        if (setting_is_other (setting) && !other_variables_give (setting, &(recipient_t){.view = view}, &arena))
            append_name (&doubted, setting, &arena);
        else if (verdict.note)
            log_warning (log, "a setting of this machine does not work in isolated jobs",
                         LOG_TEXT ("reason", verdict.note),
                         LOG_TEXT ("from", setting->file ? setting->file : "a variable"));
        else if (verdict.passes && (setting->file || setting->has_password))
            append_name (setting->file ? &taken : &given, setting, &arena);
        /*  Most secrets of a shell have nothing to do with jobs. */
        else if (setting->kind == SETTING_PERSONAL || setting->kind == SETTING_UNSUPPORTED ||
                 (setting->kind == SETTING_SECRET &&
                  (setting->file || !fnmatch ("@(HF|UV|NCCL|FI)_*", setting->name, FNM_EXTMATCH))))
            append_name (&withheld, setting, &arena);
    }
    if (*taken)
        log_info (log, "isolated jobs get these settings from files", LOG_TEXT ("names", taken));
    if (*withheld)
        log_info (log, "jobs do not get these settings; each job can bring its own env and secrets",
                  LOG_TEXT ("names", withheld));
    if (*doubted)
        log_info (log, "other users' jobs do not get these variables, which may have secrets or hidden paths",
                  LOG_TEXT ("names", doubted));
    if (*given)
        log_warning (log,
                     "jobs can read the passwords in these variables; unset them if that is wrong",
                     LOG_TEXT ("names", given));
    arena_reset (&arena);
}
