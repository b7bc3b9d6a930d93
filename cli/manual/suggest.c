/*  suggest - finds the command that the user meant by an unknown one */
#include "cli/manual/suggest.h"

#include <string.h>

/* clang-format off */
static const struct {
    const command_t *command;
    const char *names; /* names in other programs, separated by commas */
} table[] = {
    { &command_job_submit, "submit,run,create,apply,exec,launch,sbatch,srun,salloc,qsub,job run,job create,job add,job start" },
    { &command_job_list, "jobs,ps,ls,list,get,queue,squeue,sacct,qstat,job ls,job ps,jobs list,jobs ls" },
    { &command_job_show, "show,describe,inspect,explain,scontrol,job describe,job inspect,job get,job status,job info" },
    { &command_job_logs, "logs,log,output,tail,attach,job log,job output,job tail" },
    { &command_job_watch, "watch,wait,follow,job wait,job follow,job attach" },
    { &command_job_metrics, "metrics,curve,job metric" },
    { &command_job_fetch, "fetch,download,cp,scp,job cp,job download,job outputs" },
    { &command_job_model, "model,models,weights,job models,job weights,job export" },
    { &command_job_stop, "stop,kill,cancel,delete,rm,scancel,qdel,job cancel,job kill,job delete,job remove,job rm" },
    { &command_job_resume, "continue,job continue,job requeue" },
    { &command_job_purge, "purge,prune,clean,gc,job prune,job clean" },
    { &command_storage, "df,du,disk,space" },
    { &command_worker_list, "node,nodes,workers,machines,hosts,sinfo,node list,node ls,worker ls" },
    { &command_worker_show, "node show,worker status,worker describe,worker info,gpus,nvidia-smi" },
    { &command_worker_paths, "paths,tunnels,network,routes,worker path,worker tunnels" },
    { &command_worker_drain, "drain,cordon,node drain,worker cordon,worker stop" },
    { &command_worker_undrain, "undrain,uncordon,resume,node undrain,worker uncordon,worker resume" },
    { &command_worker_remove, "node remove,worker rm,worker delete" },
    { &command_master_list, "masters,members,member list,master ls,master show,master status" },
    { &command_master_add, "member add,master join" },
    { &command_master_remove, "member remove,master rm,master delete" },
    { &command_worker_token, "join,invite,worker token create" },
    { &command_token_create, "token add,token new,token issue" },
    { &command_token_list, "tokens,token ls" },
    { &command_token_revoke, "token rm,token delete,token remove" },
    { &command_token_rotate, "token renew,token refresh" },
    { &command_status, "info,health,cluster,cluster-info,stat,cluster status" },
    { &command_up, "start,init,server,serve,cluster up,cluster start" },
    { &command_down, "shutdown,halt,cluster down,cluster stop" },
    { &command_secret_set, "secret add,secret create,secret put" },
    { &command_secret_list, "secrets,secret ls,secret get,secret show" },
    { &command_secret_remove, "secret rm,secret delete,secret unset" },
    { &command_kv_get, "get-key,kv read,kv show" },
    { &command_kv_put, "put,set,kv set,kv write" },
    { &command_kv_list, "keys,kv ls" },
    { &command_kv_delete, "kv rm,kv del,kv remove" },
    { &command_site_list, "sites,prices,site ls,site show,site get,site status,site describe" },
    { &command_drill_list, "drills,drill ls" },
    { &command_drill_cut, "partition,drill start,drill run" },
    { &command_cluster_rotate_root, "rotate-root,cluster rotate" },
    { &command_cluster_retire_root, "retire-root,cluster retire" },
    { &command_backup, "snapshot,snapshot save,dump" },
};
/* clang-format on */

static bool has_name (const char *names, const char *words)
{
    size_t size = strlen (words);
    while (*names) {
        size_t length = strcspn (names, ",");
        if (length == size && strncmp (names, words, size) == 0)
            return true;
        names += length + (names[length] == ',');
    }
    return false;
}

const command_t *suggest_command (const char *words)
{
    for (size_t i = 0; i < sizeof (table) / sizeof (table[0]); i++)
        if (has_name (table[i].names, words))
            return table[i].command;
    /*  At most a third of the letters may differ, because a short word would otherwise match
        anything. */
    size_t best = (strlen (words) + 1) / 3 + 1;
    const command_t *nearest = NULL;
    for (size_t i = 0; i < commands_count; i++) {
        size_t distance = edit_distance (words, commands[i]->name);
        if (distance < best) {
            best = distance;
            nearest = commands[i];
        }
    }
    return nearest;
}
