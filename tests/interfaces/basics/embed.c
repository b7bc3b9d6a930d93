/*  embed - runs a master, a worker and a job inside this program

        embed DIRECTORY PORT */
#include <nexus.h>

#include <czmq.h>

static void fail (const char *what, const char *why)
{
    fprintf (stderr, "%s: %s\n", what, why);
    exit (1);
}

/*  Returns the result of a command. The caller frees it. */
static char *ask (zactor_t *node, const char *command, const char *first, const char *second)
{
    char *word = NULL, *text = NULL;
    zstr_sendx (node, command, first, second, NULL);
    zstr_recvx (node, &word, &text, NULL);
    if (!word || strcmp (word, "OK"))
        fail (command, text ? text : "no answer");
    zstr_free (&word);
    return text;
}

static zactor_t *start (zactor_fn *actor, char *text)
{
    zactor_t *node = zactor_new (actor, &(nexus_node_t){.text = text});
    free (ask (node, "STARTED", NULL, NULL));
    free (text);
    return node;
}

int main (int argc, char **argv)
{
    if (argc != 3 || zsys_dir_create ("%s/m1", argv[1]) || chdir (argv[1]))
        return 64;
    const char *dir = argv[1], *port = argv[2];
    nexus_error_t error;
    char key[65];
    if (nexus_root_file ("root.key", &error) || nexus_key_file ("m1/node.key", key, &error))
        fail ("keys", error.text);
    char *common =
        zsys_sprintf ("log: {level: error}\n"
                      "masters: [{name: m1, key: \"%s\", endpoint: \"tcp://127.0.0.1:%s\"}]\n",
                      key, port);
    zactor_t *master = start (
        nexus_master, zsys_sprintf ("name: m1\ndir: %s/m1\nroot: %s/root.key\n"
                                    "bind: tcp://127.0.0.1:%s\napi: {port: 0, grpc_port: 0}\n%s",
                                    dir, dir, port, common));
    char *token = ask (master, "TOKEN", "home", "1");
    FILE *file = fopen ("token", "w");
    if (!file || fputs (token, file) < 0 || fclose (file))
        fail ("token", strerror (errno));
    zactor_t *worker =
        start (nexus_worker, zsys_sprintf ("name: w1\nsite: home\ndir: %s/w1\ntoken: %s/token\n"
                                           "lane: {bind: none}\n%s",
                                           dir, dir, common));

    char *job = ask (master, "SUBMIT", "name: inside\ncommand: [echo, hello from inside]\n", NULL);
    char *phase = ask (master, "WAIT", job, "120000");
    char *output = ask (master, "LOGS", job, "0");
    printf ("%s: %s", phase, output);
    zactor_destroy (&worker);
    zactor_destroy (&master);
    free (output);
    free (phase);
    free (job);
    free (token);
    free (common);
    return 0;
}
