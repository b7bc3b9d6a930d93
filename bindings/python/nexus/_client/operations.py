"""One method for each operation of the API, blocking and for asyncio.

Made by bindings/python/generate from the description of the API. Do not edit.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from nexus._client.records import Response, quote, read_bytes, read_json, read_text
from nexus.api import (Accounting, AnomalyList, ApiTokenList, AuditCheckpoints, AuditList,
                       AuditProof, Backup, CallerInfo, CallerInfoRole, ClusterStatus, Drill,
                       DrillList, Enrolment, Entry, EventList, InviteResult, JobArrayDetail,
                       JobDetail, JobInfo, JobLines, JobList, JobLogs, JobPlan, JobProfile,
                       JobSpecLaunch, JobSpecPlacement, JobSpecPrefer, JobStacks, JoinTokenEntry,
                       KvList, KvWritten, Master, MasterInfoList, MasterJoinResult, MetricList,
                       MissingChunks, ModelChecksum, ModelContents, ModelFile, ModelList,
                       NewApiToken, PluginAdmission, PluginKey, PluginList, PurgeResult,
                       RaftOverview, RestartResult, RootStatus, RotationList, Scaling, SecretInfo,
                       SecretList, SessionTicket, SiteInfo, SiteList, StorageReport, TransferResult,
                       UsageReport, UserInfo, UserList, Worker, WorkerList, WorkerPaths,
                       WorkerStatus, WorkerTerms)

T = TypeVar("T")


class Operations:
    """The operations of the API.

    An argument that is None is not sent: the default of the masters holds.
    """

    def _call(self, read: Callable[[Response], T], method: str, path: str, /,
              **values: Any) -> T:
        raise NotImplementedError

    def get_cluster_status(self, *, stale: bool | None = None) -> ClusterStatus:
        """Show the leader, the masters, and how many workers and jobs there are.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(ClusterStatus.read, "GET", "/api/v1/cluster/status", stale=stale)

    def get_raft(self, *, stale: bool | None = None) -> RaftOverview:
        """Show the Raft state of each master that answers within a second.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(RaftOverview.read, "GET", "/api/v1/raft", stale=stale)

    def get_roots(self, *, stale: bool | None = None) -> RootStatus:
        """List the cluster's root keys, and what does not have the current one yet.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(RootStatus.read, "GET", "/api/v1/cluster/roots", stale=stale)

    def rotate_root(self, *, force: bool | None = None) -> RootStatus:
        """Replace the root key. The former one stays trusted. Secrets and memberships follow after
        the answer.

        force: Also if this master lacks the secret of the current root, because it is lost. Workers
            cannot check such a root.
        """
        return self._call(RootStatus.read, "POST", "/api/v1/cluster/roots/rotate", force=force)

    def retire_root(self, *, force: bool | None = None) -> RootStatus:
        """End the former root keys, with their join tokens and invitations; 409 while something has
        one.

        force: Also if something still needs a former root.
        """
        return self._call(RootStatus.read, "POST", "/api/v1/cluster/roots/retire", force=force)

    def read_events(self, *, stale: bool | None = None, after: int | None = None,
                    tail: int | None = None, limit: int | None = None, topic: str | None = None,
                    name: str | None = None, wait: int | str | None = None,
                    all_topics: bool | None = None) -> EventList:
        """Read what has happened to jobs, ranks, workers, masters and sites; with wait: as soon as
        something happens.

        stale: Answer with what this master has, even if other masters know more.
        after: Only events after this log index: the field next of the answer before. 410: some of
            them are not kept any more.
        tail: Begin at most this many events before the end, not with after. -1: no such limit.
        limit: How many at most. Events with the same index come together, so there can be more.
        topic: Only events with these topics, separated by commas.
        name: Only events of this job or worker.
        wait: If there are none, wait this long for one. (ms)
        all_topics: Only masters of 0.6.0 read it: without it and without topic, they leave out
            anomaly, site and scaling.
        """
        return self._call(EventList.read, "GET", "/api/v1/events", stale=stale, after=after,
                          tail=tail, limit=limit, topic=topic, name=name, wait=wait,
                          all_topics=all_topics)

    def list_anomalies(self, *, stale: bool | None = None, rule: str | None = None,
                       subject: str | None = None, since: int | str | None = None,
                       limit: int | None = None) -> AnomalyList:
        """List unusual traffic and connections, the newest first.

        stale: Answer with what this master has, even if other masters know more.
        rule: Only anomalies of this rule.
        subject: Only anomalies of this site, address or node.
        since: Only anomalies that are at most this old; 0: all. (ms)
        limit: How many at most.
        """
        return self._call(AnomalyList.read, "GET", "/api/v1/anomalies", stale=stale, rule=rule,
                          subject=subject, since=since, limit=limit)

    def read_audit(self, *, stale: bool | None = None, after: int | None = None,
                   tail: int | None = None, limit: int | None = None, user: str | None = None,
                   address: str | None = None, operation: str | None = None,
                   target: str | None = None, result: str | None = None, master: str | None = None,
                   wait: int | str | None = None) -> AuditList:
        """Read the audit: changes and refused requests, with user, address and result.

        stale: Answer with what this master has, even if other masters know more.
        after: Only entries after the one with this number: the field next of the answer before.
            410: some of them are not kept any more.
        tail: The last entries, at most this many; not with after. -1: no such limit.
        limit: How many at most.
        user: Only what this user has asked for.
        address: Only what came from this address.
        operation: Only this operation: submitJob.
        target: Only what is about this job, worker, master, key ...
        result: Only entries with this result: done, denied, conflict ...
        master: Read what this master has stored; empty: the master that answers.
        wait: If there are none, wait this long for one. (ms)
        """
        return self._call(AuditList.read, "GET", "/api/v1/audit", stale=stale, after=after,
                          tail=tail, limit=limit, user=user, address=address, operation=operation,
                          target=target, result=result, master=master, wait=wait)

    def get_audit_checkpoints(self, *, stale: bool | None = None) -> AuditCheckpoints:
        """Show what masters and workers know of the audit: the number of entries and the root of
        their hash tree.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(AuditCheckpoints.read, "GET", "/api/v1/audit/checkpoints", stale=stale)

    def prove_audit(self, *, stale: bool | None = None, known: int | None = None,
                    size: int | None = None) -> AuditProof:
        """Prove that the audit continues an older one.

        stale: Answer with what this master has, even if other masters know more.
        known: Number of entries that the caller knows.
        size: Number of entries that the proof ends with; 0: all.
        """
        return self._call(AuditProof.read, "GET", "/api/v1/audit/proof", stale=stale, known=known,
                          size=size)

    def submit_job(self, *, name: str, command: Sequence[str], env: Mapping[str, str] | None = None,
                   workdir: str | None = None, resources: Mapping[str, Any] | None = None,
                   gang: Mapping[str, Any] | None = None, priority: int | None = None,
                   sites: Sequence[str] | None = None, placement: JobSpecPlacement | None = None,
                   restart: Mapping[str, Any] | None = None, stop: Mapping[str, Any] | None = None,
                   max_runtime: int | str | None = None,
                   aggregation: Mapping[str, Any] | None = None,
                   checkpoint: Mapping[str, Any] | None = None,
                   labels: Mapping[str, str] | None = None, files: Sequence[str] | None = None,
                   bundle: str | None = None, outputs: Sequence[str] | None = None,
                   launch: JobSpecLaunch | None = None, requirements: str | None = None,
                   setup: Sequence[str] | None = None, secrets: Sequence[str] | None = None,
                   prefer: JobSpecPrefer | None = None, near: str | None = None,
                   across_sites: bool | None = None, constraints: Mapping[str, Any] | None = None,
                   after: Sequence[str] | None = None, after_any: Sequence[str] | None = None,
                   after_failure: Sequence[str] | None = None, array: str | None = None,
                   preemptible: bool | None = None, setup_timeout: int | str | None = None,
                   processes: str | None = None, max_gpus: int | None = None,
                   image: str | None = None, hang_timeout: int | str | None = None,
                   diloco: bool | None = None, diloco_options: Mapping[str, Any] | None = None,
                   resume: str | None = None, resume_at: int | None = None) -> JobInfo:
        """Submit a job; a repeated Idempotency-Key returns the same job.

        name: Lower-case letters, digits and dashes; begins with a letter.
        command: The program and its arguments. No shell looks at a list; one text is a command line
            of the shell.
        env: Environment variables. Viewers see *** in place of each value.
        workdir: Working directory; empty: one of the task's own.
        resources: What each rank needs.
        gang: How many ranks.
        priority: Higher goes first. A job that waits gains one point a minute, 100 at most.
        sites: Sites that may be used; empty: all.
        placement: Ranks on few workers or on many. A job that itself says spread is also spread
            over sites.
        restart: What happens when a rank fails.
        stop: How a rank is stopped.
        max_runtime: The job is stopped after running this long; 0: never. (ms)
        aggregation: Sharded gradient aggregation.
        checkpoint: Checkpoints.
        labels: Free text for users and programs. See also launch.
        files: Files and folders that travel with the job, relative to the job file. Each rank finds
            them in its working directory.
        bundle: The name of the stored files. `nexus job submit` sets it after it has sent the
            files. Viewers do not see it, because it is enough to read the files.
        outputs: Files, folders or shell patterns, relative to the working directory. They are
            stored on the masters when a rank ends. Empty: what rank 0 has written, at the end of
            the job. Not with workdir.
        launch: torchrun: the ranks get the variables of PyTorch's torchrun, and restart together.
            They run at one site, unless the label backend is nexus.
        requirements: A requirements.txt or pyproject.toml among the files. Each worker builds a
            virtual environment from it, in which the ranks run.
        setup: A command that each worker runs once before the ranks, for example a download.
            Written as command is.
        secrets: Names of secrets of the job's owner. Each becomes an environment variable.
        prefer: Which site the job gets: the one with the shortest round trips, or the one where its
            ranks cost least.
        near: A site. The job runs there, or else at the site with the shortest round trip to it. It
            counts before prefer.
        across_sites: true: the ranks are spread over sites, although they fit into one. It is true
            if the job itself says placement: spread and leaves this field out.
        constraints: Which workers and GPUs the job accepts.
        after: IDs of jobs or arrays. The job starts after all of them have succeeded, and is
            cancelled if one does not.
        after_any: IDs of jobs or arrays. The job starts after all of them have ended in any way.
        after_failure: IDs of jobs or arrays. The job starts after all of them have failed or timed
            out, and is cancelled if one ends in another way.
        array: Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the
            end, at most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX.
        preemptible: true: a job of a higher priority may stop it. It returns to the queue,
            continues from its checkpoints, and loses no attempt.
        setup_timeout: The set-up of a rank fails if its requirements and its setup command take
            longer than this; 0: never. (ms)
        processes: A number, or gpu for one for each GPU of the rank: the worker starts the command
            so many times in each rank, as torchrun --standalone does. Empty: once, without the
            variables of torchrun.
        max_gpus: In an elastic job: each rank takes the free GPUs of its worker, from
            resources.gpus up to this number. 0: it takes resources.gpus.
        image: An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime.
            The secret REGISTRY_LOGIN has USER:PASSWORD for its registry.
        hang_timeout: A rank is restarted if it does nothing for so long while the others wait for
            it; 0: never. (ms)
        diloco: true: the Trainer of Hugging Face or Lightning that the command makes trains one
            model on all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer
            joins.
        diloco_options: With diloco: the arguments of nexus.torch.diloco.
        resume: ID of an ended job. This job begins with its model and its checkpoints, and gets
            those of its variables that env lacks. `nexus job resume` sets it.
        resume_at: With resume: the progress of the model to begin with; -1: the newest.
        """
        return self._call(JobInfo.read, "POST", "/api/v1/jobs", name=name, command=command, env=env,
                          workdir=workdir, resources=resources, gang=gang, priority=priority,
                          sites=sites, placement=placement, restart=restart, stop=stop,
                          max_runtime=max_runtime, aggregation=aggregation, checkpoint=checkpoint,
                          labels=labels, files=files, bundle=bundle, outputs=outputs, launch=launch,
                          requirements=requirements, setup=setup, secrets=secrets, prefer=prefer,
                          near=near, across_sites=across_sites, constraints=constraints,
                          after=after, after_any=after_any, after_failure=after_failure,
                          array=array, preemptible=preemptible, setup_timeout=setup_timeout,
                          processes=processes, max_gpus=max_gpus, image=image,
                          hang_timeout=hang_timeout, diloco=diloco, diloco_options=diloco_options,
                          resume=resume, resume_at=resume_at)

    def list_jobs(self, *, stale: bool | None = None, limit: int | None = None,
                  cursor: str | None = None, phase: str | None = None, reverse: bool | None = None,
                  search: str | None = None, index: int | None = None,
                  wait: int | str | None = None, array: str | None = None,
                  owner: str | None = None) -> JobList:
        """List jobs, one page at a time; with wait: as soon as something has happened.

        stale: Answer with what this master has, even if other masters know more.
        limit: How many at most.
        cursor: The next of the page before.
        phase: Only jobs in these phases, separated by commas.
        reverse: Newest first.
        search: Only jobs with this text in their id.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        array: Only members of the array with this id.
        owner: Only jobs of this user.
        """
        return self._call(JobList.read, "GET", "/api/v1/jobs", stale=stale, limit=limit,
                          cursor=cursor, phase=phase, reverse=reverse, search=search, index=index,
                          wait=wait, array=array, owner=owner)

    def plan_job(self, *, stale: bool | None = None, name: str, command: Sequence[str],
                 env: Mapping[str, str] | None = None, workdir: str | None = None,
                 resources: Mapping[str, Any] | None = None, gang: Mapping[str, Any] | None = None,
                 priority: int | None = None, sites: Sequence[str] | None = None,
                 placement: JobSpecPlacement | None = None,
                 restart: Mapping[str, Any] | None = None, stop: Mapping[str, Any] | None = None,
                 max_runtime: int | str | None = None, aggregation: Mapping[str, Any] | None = None,
                 checkpoint: Mapping[str, Any] | None = None,
                 labels: Mapping[str, str] | None = None, files: Sequence[str] | None = None,
                 bundle: str | None = None, outputs: Sequence[str] | None = None,
                 launch: JobSpecLaunch | None = None, requirements: str | None = None,
                 setup: Sequence[str] | None = None, secrets: Sequence[str] | None = None,
                 prefer: JobSpecPrefer | None = None, near: str | None = None,
                 across_sites: bool | None = None, constraints: Mapping[str, Any] | None = None,
                 after: Sequence[str] | None = None, after_any: Sequence[str] | None = None,
                 after_failure: Sequence[str] | None = None, array: str | None = None,
                 preemptible: bool | None = None, setup_timeout: int | str | None = None,
                 processes: str | None = None, max_gpus: int | None = None,
                 image: str | None = None, hang_timeout: int | str | None = None,
                 diloco: bool | None = None, diloco_options: Mapping[str, Any] | None = None,
                 resume: str | None = None, resume_at: int | None = None) -> JobPlan:
        """Show where a job would run, its cost and why other sites lose, or why it would wait.
        Nothing is submitted.

        stale: Answer with what this master has, even if other masters know more.
        name: Lower-case letters, digits and dashes; begins with a letter.
        command: The program and its arguments. No shell looks at a list; one text is a command line
            of the shell.
        env: Environment variables. Viewers see *** in place of each value.
        workdir: Working directory; empty: one of the task's own.
        resources: What each rank needs.
        gang: How many ranks.
        priority: Higher goes first. A job that waits gains one point a minute, 100 at most.
        sites: Sites that may be used; empty: all.
        placement: Ranks on few workers or on many. A job that itself says spread is also spread
            over sites.
        restart: What happens when a rank fails.
        stop: How a rank is stopped.
        max_runtime: The job is stopped after running this long; 0: never. (ms)
        aggregation: Sharded gradient aggregation.
        checkpoint: Checkpoints.
        labels: Free text for users and programs. See also launch.
        files: Files and folders that travel with the job, relative to the job file. Each rank finds
            them in its working directory.
        bundle: The name of the stored files. `nexus job submit` sets it after it has sent the
            files. Viewers do not see it, because it is enough to read the files.
        outputs: Files, folders or shell patterns, relative to the working directory. They are
            stored on the masters when a rank ends. Empty: what rank 0 has written, at the end of
            the job. Not with workdir.
        launch: torchrun: the ranks get the variables of PyTorch's torchrun, and restart together.
            They run at one site, unless the label backend is nexus.
        requirements: A requirements.txt or pyproject.toml among the files. Each worker builds a
            virtual environment from it, in which the ranks run.
        setup: A command that each worker runs once before the ranks, for example a download.
            Written as command is.
        secrets: Names of secrets of the job's owner. Each becomes an environment variable.
        prefer: Which site the job gets: the one with the shortest round trips, or the one where its
            ranks cost least.
        near: A site. The job runs there, or else at the site with the shortest round trip to it. It
            counts before prefer.
        across_sites: true: the ranks are spread over sites, although they fit into one. It is true
            if the job itself says placement: spread and leaves this field out.
        constraints: Which workers and GPUs the job accepts.
        after: IDs of jobs or arrays. The job starts after all of them have succeeded, and is
            cancelled if one does not.
        after_any: IDs of jobs or arrays. The job starts after all of them have ended in any way.
        after_failure: IDs of jobs or arrays. The job starts after all of them have failed or timed
            out, and is cancelled if one ends in another way.
        array: Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the
            end, at most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX.
        preemptible: true: a job of a higher priority may stop it. It returns to the queue,
            continues from its checkpoints, and loses no attempt.
        setup_timeout: The set-up of a rank fails if its requirements and its setup command take
            longer than this; 0: never. (ms)
        processes: A number, or gpu for one for each GPU of the rank: the worker starts the command
            so many times in each rank, as torchrun --standalone does. Empty: once, without the
            variables of torchrun.
        max_gpus: In an elastic job: each rank takes the free GPUs of its worker, from
            resources.gpus up to this number. 0: it takes resources.gpus.
        image: An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime.
            The secret REGISTRY_LOGIN has USER:PASSWORD for its registry.
        hang_timeout: A rank is restarted if it does nothing for so long while the others wait for
            it; 0: never. (ms)
        diloco: true: the Trainer of Hugging Face or Lightning that the command makes trains one
            model on all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer
            joins.
        diloco_options: With diloco: the arguments of nexus.torch.diloco.
        resume: ID of an ended job. This job begins with its model and its checkpoints, and gets
            those of its variables that env lacks. `nexus job resume` sets it.
        resume_at: With resume: the progress of the model to begin with; -1: the newest.
        """
        return self._call(JobPlan.read, "POST", "/api/v1/jobs/plan", stale=stale, name=name,
                          command=command, env=env, workdir=workdir, resources=resources, gang=gang,
                          priority=priority, sites=sites, placement=placement, restart=restart,
                          stop=stop, max_runtime=max_runtime, aggregation=aggregation,
                          checkpoint=checkpoint, labels=labels, files=files, bundle=bundle,
                          outputs=outputs, launch=launch, requirements=requirements, setup=setup,
                          secrets=secrets, prefer=prefer, near=near, across_sites=across_sites,
                          constraints=constraints, after=after, after_any=after_any,
                          after_failure=after_failure, array=array, preemptible=preemptible,
                          setup_timeout=setup_timeout, processes=processes, max_gpus=max_gpus,
                          image=image, hang_timeout=hang_timeout, diloco=diloco,
                          diloco_options=diloco_options, resume=resume, resume_at=resume_at)

    def get_job(self, job_id: str, *, stale: bool | None = None, index: int | None = None,
                wait: int | str | None = None) -> JobDetail:
        """Show a job, its ranks and its aggregators; with wait: as soon as it has changed.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the job has changed since this index, or has ended. It comes
            from an earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return self._call(JobDetail.read, "GET", f"/api/v1/jobs/{quote(job_id)}", stale=stale,
                          index=index, wait=wait)

    def stop_job(self, job_id: str) -> JobInfo:
        """Stop a job: its ranks are asked to stop, then killed."""
        return self._call(JobInfo.read, "POST", f"/api/v1/jobs/{quote(job_id)}/stop")

    def resume_job(self, job_id: str, *, at: int | None = None, ranks: int | None = None,
                   max_ranks: int | None = None, sites: Sequence[str] | None = None) -> JobInfo:
        """Continue an ended job as a new one, from its model and its checkpoints. For other
        changes, submit a job with the field resume.

        at: The progress of one of its models; -1: the newest.
        ranks: Ranks of the new job, or with max_ranks the fewest; 0: as before.
        max_ranks: With ranks: the new job is elastic, and grows up to this number.
        sites: Sites that may be used; empty: as before.
        """
        return self._call(JobInfo.read, "POST", f"/api/v1/jobs/{quote(job_id)}/resume", at=at,
                          ranks=ranks, max_ranks=max_ranks, sites=sites)

    def list_job_models(self, job_id: str, *, stale: bool | None = None, index: int | None = None,
                        wait: int | str | None = None) -> ModelList:
        """List the models that the masters keep of a job; with wait: as soon as the job has
        changed, or a requested model has come.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the job has changed since this index, or has ended. It comes
            from an earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return self._call(ModelList.read, "GET", f"/api/v1/jobs/{quote(job_id)}/models",
                          stale=stale, index=index, wait=wait)

    def read_model_file(self, job_id: str, *, stale: bool | None = None, model: str | None = None,
                        offset: int | str | None = None, length: int | str | None = None,
                        file: str | None = None, average: bool | None = None) -> ModelFile:
        """Download a model of a job as a safetensors file, or a range of it. The ID of a model is
        its bundle in the list.

        stale: Answer with what this master has, even if other masters know more.
        model: The ID of one of its models; empty: the newest. An offset needs it, so that no file
            has parts of two models.
        offset: Where to begin. (bytes)
        length: How much at most; 0: the rest. Only HTTPS sends more than 1 MiB in one answer.
            (bytes)
        file: One of the files of the model's folder; empty: all tensors, under the model's own
            names.
        average: The tensors have the values of the script's moving average.
        """
        return self._call(ModelFile.read, "GET", f"/api/v1/jobs/{quote(job_id)}/model", stale=stale,
                          model=model, offset=offset, length=length, file=file, average=average)

    def read_model_contents(self, job_id: str, *, stale: bool | None = None,
                            model: str | None = None) -> ModelContents:
        """List the files of a model's folder, and say which tensors the model leaves out.

        stale: Answer with what this master has, even if other masters know more.
        model: The ID of one of its models; empty: the newest.
        """
        return self._call(ModelContents.read, "GET", f"/api/v1/jobs/{quote(job_id)}/model/contents",
                          stale=stale, model=model)

    def read_model_checksum(self, job_id: str, *, stale: bool | None = None,
                            model: str | None = None, file: str | None = None,
                            average: bool | None = None,
                            offset: int | str | None = None) -> ModelChecksum:
        """Compute the checksum of a range of a model's file, to check a download.

        stale: Answer with what this master has, even if other masters know more.
        model: As in the download.
        file: As in the download.
        average: As in the download.
        offset: Where the range begins. (bytes)
        """
        return self._call(ModelChecksum.read, "GET", f"/api/v1/jobs/{quote(job_id)}/model/checksum",
                          stale=stale, model=model, file=file, average=average, offset=offset)

    def refresh_job_model(self, job_id: str) -> ModelList:
        """Ask a running job for a fresh model. It is there when answered of the list has reached
        requested of this answer."""
        return self._call(ModelList.read, "POST", f"/api/v1/jobs/{quote(job_id)}/models/refresh")

    def get_job_array(self, array_id: str, *, stale: bool | None = None, index: int | None = None,
                      wait: int | str | None = None) -> JobArrayDetail:
        """Show how many jobs of an array wait, run and have ended; with wait: as soon as something
        has happened.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        """
        return self._call(JobArrayDetail.read, "GET", f"/api/v1/job-arrays/{quote(array_id)}",
                          stale=stale, index=index, wait=wait)

    def stop_job_array(self, array_id: str) -> JobArrayDetail:
        """Stop all jobs of an array."""
        return self._call(JobArrayDetail.read, "POST", f"/api/v1/job-arrays/{quote(array_id)}/stop")

    def exec_job(self, job_id: str, *, rank: int | None = None,
                 command: Sequence[str] | None = None, terminal: str | None = None,
                 rows: int | None = None, columns: int | None = None) -> SessionTicket:
        """Get a ticket for a session that runs a command in a rank. Only for the job's owner and
        admins.

        rank: The rank; -1: the first one that runs.
        command: The program and its arguments; none: bash, or else sh.
        terminal: The command gets a terminal, and this as TERM; empty: it gets pipes.
        rows: Height of the terminal.
        columns: Width of the terminal.
        """
        return self._call(SessionTicket.read, "POST", f"/api/v1/jobs/{quote(job_id)}/exec",
                          rank=rank, command=command, terminal=terminal, rows=rows, columns=columns)

    def forward_job(self, job_id: str, *, port: int, rank: int | None = None) -> SessionTicket:
        """Get a ticket for a session that connects to a port of a rank. Only for the job's owner
        and admins.

        port: A TCP port on which the rank listens.
        rank: The rank; -1: the first one that runs.
        """
        return self._call(SessionTicket.read, "POST", f"/api/v1/jobs/{quote(job_id)}/forward",
                          port=port, rank=rank)

    def purge_jobs(self, *, jobs: Sequence[str] | None = None, owner: str | None = None,
                   older_than: int | str | None = None, dry_run: bool | None = None,
                   cursor: int | None = None) -> PurgeResult:
        """Delete the files, outputs and checkpoints of ended jobs from the masters. Their records
        and logs stay.

        jobs: IDs of jobs and arrays. Without older_than, all of them must have ended.
        owner: Instead of jobs: the ended jobs of this user.
        older_than: Only jobs that ended at least this long ago. Without jobs and owner: all such
            jobs that you may stop. (ms)
        dry_run: Change nothing, and show what would be deleted.
        cursor: The field next of the previous answer.
        """
        return self._call(PurgeResult.read, "POST", "/api/v1/jobs/purge", jobs=jobs, owner=owner,
                          older_than=older_than, dry_run=dry_run, cursor=cursor)

    def read_job_logs(self, job_id: str, *, stale: bool | None = None, rank: int | None = None,
                      attempt: int | None = None, offset: int | str | None = None,
                      max: int | str | None = None, wait: int | str | None = None,
                      tail: int | None = None, since: int | None = None) -> JobLogs:
        """Read what a rank has written to stdout and stderr, by byte offset.

        stale: Answer with what this master has, even if other masters know more.
        rank: Which rank.
        attempt: Which run of it; -1: the newest.
        offset: Where to begin. (bytes)
        max: How much at most. (bytes)
        wait: How long to wait for more. (ms)
        tail: Begin at most this many lines before the end, not at offset. -1: no such limit.
        since: Begin with the first line from this time on, not at offset. 0: no such limit. (ms
            since 1970)
        """
        return self._call(JobLogs.read, "GET", f"/api/v1/jobs/{quote(job_id)}/logs", stale=stale,
                          rank=rank, attempt=attempt, offset=offset, max=max, wait=wait, tail=tail,
                          since=since)

    def read_job_lines(self, job_id: str, *, stale: bool | None = None, rank: int | None = None,
                       attempt: int | None = None, tail: int | None = None,
                       since: int | None = None, next: str | None = None,
                       max: int | str | None = None, wait: int | str | None = None) -> JobLines:
        """Read the output of all ranks as lines, in the order of time. Each line is: RANK.ATTEMPT
        TIME TEXT.

        stale: Answer with what this master has, even if other masters know more.
        rank: Only this rank; -1: all.
        attempt: Only this run of each rank; -1: the newest, and those after it.
        tail: Begin at most this many lines before the end of each rank's output. -1: no such limit.
        since: Begin with the first line from this time on. 0: no such limit. (ms since 1970)
        next: The X-Nexus-Next of the answer before; empty: from the beginning.
        max: How much at most. (bytes)
        wait: How long to wait for a line. Without it, the last line of a rank may be unfinished.
            (ms)
        """
        return self._call(JobLines.read, "GET", f"/api/v1/jobs/{quote(job_id)}/lines", stale=stale,
                          rank=rank, attempt=attempt, tail=tail, since=since, next=next, max=max,
                          wait=wait)

    def read_job_metrics(self, job_id: str, *, stale: bool | None = None, name: str | None = None,
                         from_step: int | None = None, limit: int | None = None) -> MetricList:
        """Read the values that a job has reported.

        stale: Answer with what this master has, even if other masters know more.
        name: Only this metric; empty: all.
        from_step: Only points of this step or later.
        limit: How many at most, for each metric: its newest.
        """
        return self._call(MetricList.read, "GET", f"/api/v1/jobs/{quote(job_id)}/metrics",
                          stale=stale, name=name, from_step=from_step, limit=limit)

    def get_job_usage(self, job_id: str, *, stale: bool | None = None, history: bool | None = None,
                      from_rank: int | None = None) -> UsageReport:
        """Show the cores, the memory and the GPUs that the ranks of a job use, now and over time.

        stale: Answer with what this master has, even if other masters know more.
        history: Also return the points, of at most 72 series.
        from_rank: With history: the first rank that gets points.
        """
        return self._call(UsageReport.read, "GET", f"/api/v1/jobs/{quote(job_id)}/usage",
                          stale=stale, history=history, from_rank=from_rank)

    def profile_job(self, job_id: str, *, stale: bool | None = None) -> JobProfile:
        """Measure where the time of a training goes: what each rank does in a round, and which one
        is the slowest.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(JobProfile.read, "GET", f"/api/v1/jobs/{quote(job_id)}/profile",
                          stale=stale)

    def read_job_stacks(self, job_id: str, *, stale: bool | None = None,
                        rank: int | None = None) -> JobStacks:
        """Read the stacks of all processes of a job, with equal ones grouped; for its owner and
        admins.

        stale: Answer with what this master has, even if other masters know more.
        rank: Only this rank; -1: all.
        """
        return self._call(JobStacks.read, "GET", f"/api/v1/jobs/{quote(job_id)}/stacks",
                          stale=stale, rank=rank)

    def list_workers(self, *, stale: bool | None = None, index: int | None = None,
                     wait: int | str | None = None) -> WorkerList:
        """List all workers; with wait: as soon as something has happened.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        """
        return self._call(WorkerList.read, "GET", "/api/v1/workers", stale=stale, index=index,
                          wait=wait)

    def get_worker(self, worker_id: str, *, stale: bool | None = None) -> WorkerStatus:
        """Show a worker.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(WorkerStatus.read, "GET", f"/api/v1/workers/{quote(worker_id)}",
                          stale=stale)

    def list_paths(self, *, stale: bool | None = None, worker: str | None = None,
                   job_id: str | None = None) -> WorkerPaths:
        """List how the workers of running jobs reach each other, and why better ways have failed.

        stale: Answer with what this master has, even if other masters know more.
        worker: Only paths from and to this worker.
        job_id: Only paths between the workers of this job.
        """
        return self._call(WorkerPaths.read, "GET", "/api/v1/paths", stale=stale, worker=worker,
                          job_id=job_id)

    def get_scaling(self, *, stale: bool | None = None, index: int | None = None,
                    wait: int | str | None = None) -> Scaling:
        """List what waits for which resources, and which workers are idle; with wait: as soon as
        that has changed.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the document has changed after this index. It comes from an
            earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return self._call(Scaling.read, "GET", "/api/v1/scaling", stale=stale, index=index,
                          wait=wait)

    def get_worker_usage(self, worker_id: str, *, stale: bool | None = None,
                         history: bool | None = None) -> UsageReport:
        """Show the use of the cores, the memory and the GPUs of a worker, now and over time.

        stale: Answer with what this master has, even if other masters know more.
        history: Also return the points.
        """
        return self._call(UsageReport.read, "GET", f"/api/v1/workers/{quote(worker_id)}/usage",
                          stale=stale, history=history)

    def get_worker_terms(self, worker_id: str, *, stale: bool | None = None) -> WorkerTerms:
        """Ask a worker which folders it shares, and whether it refuses sessions.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(WorkerTerms.read, "GET", f"/api/v1/workers/{quote(worker_id)}/terms",
                          stale=stale)

    def drain_worker(self, worker_id: str, *, reason: str | None = None, force: bool | None = None,
                     wait: bool | None = None, deadline: int | str | None = None) -> Worker:
        """Take a worker out of service: its work moves to other workers; with wait: its jobs may
        finish first.

        reason: The reason, as text for users.
        force: Drain it even if a job loses its training: without, that is refused with 409.
        wait: Let its jobs finish there instead of moving them. The answer comes at once.
        deadline: With wait: move the remaining work after this time. 0: an earlier deadline stays,
            or there is none. (ms)
        """
        return self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/drain",
                          reason=reason, force=force, wait=wait, deadline=deadline)

    def undrain_worker(self, worker_id: str) -> Worker:
        """Return a worker to service."""
        return self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/undrain")

    def trust_worker(self, worker_id: str) -> Worker:
        """Let a guest get your jobs with secrets."""
        return self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/trust")

    def restart_worker(self, worker_id: str) -> RestartResult:
        """Restart a worker with the program that is installed now, and keep its ranks; answers
        when it is back."""
        return self._call(RestartResult.read, "POST", f"/api/v1/workers/{quote(worker_id)}/restart")

    def rotate_worker(self, worker_id: str, *, key: str | None = None) -> Worker:
        """Ask a worker for a new key; it has one when rotations has reached this rotations_wanted.

        key: For a worker that the masters refuse: the public key that it has now (nexus key
            DIR/node.key). Only an admin may set it.
        """
        return self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/rotate",
                          key=key)

    def rotate_workers(self) -> RotationList:
        """Ask all workers of your sites for new keys."""
        return self._call(RotationList.read, "POST", "/api/v1/workers/rotate")

    def remove_worker(self, worker_id: str, *, force: bool | None = None) -> Worker:
        """Remove a worker and revoke its key: its work moves to other workers, its name becomes
        free.

        force: Remove it even if a job loses its training: without, that is refused with 409.
        """
        return self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/remove",
                          force=force)

    def list_sites(self, *, stale: bool | None = None, site: str | None = None) -> SiteList:
        """List the sites with their prices, and the round trips and rates between them.

        stale: Answer with what this master has, even if other masters know more.
        site: Only the paths from, to and within this site.
        """
        return self._call(SiteList.read, "GET", "/api/v1/sites", stale=stale, site=site)

    def set_site(self, name: str, *, price_hour: float | None = None, price_gb: float | None = None,
                 clear: bool | None = None) -> SiteInfo:
        """Change the given prices of a site.

        price_hour: Of one worker for an hour, 0 or more, in any currency. The default keeps the
            present price.
        price_gb: Of 10^9 bytes that leave the site, 0 or more. The default keeps the present price.
        clear: Remove both prices.
        """
        return self._call(SiteInfo.read, "POST", f"/api/v1/sites/{quote(name)}",
                          price_hour=price_hour, price_gb=price_gb, clear=clear)

    def list_users(self, *, stale: bool | None = None) -> UserList:
        """List the users with their shares, their quotas and what they use.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(UserList.read, "GET", "/api/v1/users", stale=stale)

    def get_accounting(self, *, stale: bool | None = None, since: int | None = None,
                       until: int | None = None) -> Accounting:
        """Sum the core hours, the GPU hours and the cost of a period for each user.

        stale: Answer with what this master has, even if other masters know more.
        since: The start of the period; 0: that of the cluster. (ms since 1970)
        until: Its end; 0: now. (ms since 1970)
        """
        return self._call(Accounting.read, "GET", "/api/v1/accounting", stale=stale, since=since,
                          until=until)

    def set_user(self, name: str, *, share: float | None = None, cpu: float | None = None,
                 memory: int | None = None, gpus: int | None = None,
                 max_priority: int | None = None, clear: bool | None = None) -> UserInfo:
        """Change the share, the quota or the highest priority of a user.

        share: Its weight, 0.001 to 1000000. The default keeps the present one.
        cpu: Quota of CPU cores; -1: unlimited. The default keeps the present one.
        memory: Quota of memory in bytes; -1: unlimited. The default keeps the present one.
        gpus: Quota of GPUs; -1: unlimited. The default keeps the present one.
        max_priority: The highest priority of its jobs, -1000 to 1000. The default keeps the present
            one.
        clear: Remove all its settings first.
        """
        return self._call(UserInfo.read, "POST", f"/api/v1/users/{quote(name)}", share=share,
                          cpu=cpu, memory=memory, gpus=gpus, max_priority=max_priority, clear=clear)

    def start_drill(self, *, site: str, duration: int | str | None = None,
                    timeout: int | str | None = None, force: bool | None = None) -> Drill:
        """Cut a site off from all others for a time. The cut begins 2 s later, and ends by itself.

        site: The site to cut off from all others.
        duration: How long the cut lasts. Nothing can end it earlier. (ms)
        timeout: How long to wait afterwards until all has recovered. (ms)
        force: Cut even if no side has a majority of the masters.
        """
        return self._call(Drill.read, "POST", "/api/v1/drills", site=site, duration=duration,
                          timeout=timeout, force=force)

    def list_drills(self, *, stale: bool | None = None) -> DrillList:
        """List the last drills with their reports.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(DrillList.read, "GET", "/api/v1/drills", stale=stale)

    def get_drill(self, drill_id: str, *, stale: bool | None = None,
                  wait: int | str | None = None) -> Drill:
        """Read the report of a drill, or wait for its next phase.

        stale: Answer with what this master has, even if other masters know more.
        wait: If the drill runs: how long to wait for its next phase. (ms)
        """
        return self._call(Drill.read, "GET", f"/api/v1/drills/{quote(drill_id)}", stale=stale,
                          wait=wait)

    def list_masters(self, *, stale: bool | None = None) -> MasterInfoList:
        """List all masters: which ones vote, which one leads, which ones lag.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(MasterInfoList.read, "GET", "/api/v1/masters", stale=stale)

    def add_master(self, *, name: str, key: str, endpoint: str, api: str | None = None) -> Master:
        """Add a master as a learner: it receives the Raft log and does not vote.

        name: Unique in the cluster.
        key: Its public key: nexus key DIR/node.key on its machine.
        endpoint: tcp://HOST:PORT of its link.
        api: https://HOST:PORT of its API.
        """
        return self._call(Master.read, "POST", "/api/v1/masters", name=name, key=key,
                          endpoint=endpoint, api=api)

    def invite_master(self, *, hash: str, name: str | None = None,
                      valid: int | str | None = None) -> InviteResult:
        """Let one machine become a master, and get the root key.

        hash: BLAKE2b-256 of the text `nexus invitation`, keyed with a secret of 32 random bytes.
        name: Name of the new master; empty: the first free one of m1, m2, ...
        valid: How long it is valid. (ms)
        """
        return self._call(InviteResult.read, "POST", "/api/v1/masters/invite", hash=hash, name=name,
                          valid=valid)

    def join_master(self, *, name: str, secret: str, key: str, endpoint: str,
                    api: str | None = None) -> MasterJoinResult:
        """Add the bearer of an invitation as a learner, and return the root key, encrypted for it.

        name: The name in the invitation.
        secret: The secret of the invitation.
        key: Public key of the new master.
        endpoint: tcp://HOST:PORT of its link. It must accept a TCP connection during this call.
        api: https://HOST:PORT of its API.
        """
        return self._call(MasterJoinResult.read, "POST", "/api/v1/masters/join", name=name,
                          secret=secret, key=key, endpoint=endpoint, api=api)

    def promote_master(self, name: str) -> Master:
        """Make a learner a voter; 409 while it lags, with the number of missing entries."""
        return self._call(Master.read, "POST", f"/api/v1/masters/{quote(name)}/promote")

    def remove_master(self, name: str) -> Master:
        """Remove a master and revoke its key; a leader transfers leadership first."""
        return self._call(Master.read, "POST", f"/api/v1/masters/{quote(name)}/remove")

    def transfer_leadership(self, *, to: str | None = None) -> TransferResult:
        """Make another master the leader.

        to: The new leader; empty: the voter with the longest log.
        """
        return self._call(TransferResult.read, "POST", "/api/v1/masters/transfer", to=to)

    def create_join_token(self, *, key: str, site: str | None = None, uses: int | None = None,
                          valid: int | str | None = None, guest: bool | None = None,
                          name: str | None = None) -> JoinTokenEntry:
        """Add a join token; with a client certificate for one worker, at most an hour.

        key: Public key of the token.
        site: Site that its bearers join; empty: any.
        uses: Nodes that may join with it.
        valid: How long it holds. (ms)
        guest: Its bearers join as guests, which get secrets only from users that trust them.
        name: The name of the worker that joins with it; empty: any.
        """
        return self._call(JoinTokenEntry.read, "POST", "/api/v1/workers/tokens", key=key, site=site,
                          uses=uses, valid=valid, guest=guest, name=name)

    def enrol_worker(self, *, key: str, nonce: str, name: str | None = None) -> Enrolment:
        """Return the masters and the cluster's root to the bearer of a join token, signed by the
        root.

        key: Public key of a join token, or of a worker that has joined.
        nonce: 32 random bytes. The signature covers them.
        name: With a join token: asks for a free name like this one.
        """
        return self._call(Enrolment.read, "POST", "/api/v1/workers/enrol", key=key, nonce=nonce,
                          name=name)

    def get_caller(self, *, stale: bool | None = None) -> CallerInfo:
        """Show the name and the role of your token, and what it may not do.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(CallerInfo.read, "GET", "/api/v1/caller", stale=stale)

    def get_authorities(self) -> str:
        """Read the certificates of the cluster's authority in PEM form; after a rotation of the
        root, also the new one."""
        return self._call(read_text, "GET", "/api/v1/authorities")

    def list_tokens(self, *, stale: bool | None = None, after: str | None = None,
                    limit: int | None = None) -> ApiTokenList:
        """List the tokens for the API, without their texts.

        stale: Answer with what this master has, even if other masters know more.
        after: Only names after this one: the value of next from the previous page.
        limit: How many at most.
        """
        return self._call(ApiTokenList.read, "GET", "/api/v1/tokens", stale=stale, after=after,
                          limit=limit)

    def create_token(self, *, name: str, role: CallerInfoRole | None = None,
                     sites: Sequence[str] | None = None, valid: int | str | None = None,
                     certificate: bool | None = None) -> NewApiToken:
        """Create a token for the API. Only this answer has its text.

        name: Unique in the cluster: letters, digits and . _ @ + -.
        role: What it may do.
        sites: It may submit jobs only for these sites, and manage only their workers; empty: all
            sites.
        valid: How long it is valid; 0: forever. (ms)
        certificate: Create no text: give the role to the client certificate of api.user_authority
            whose common name or e-mail address is this name.
        """
        return self._call(NewApiToken.read, "POST", "/api/v1/tokens", name=name, role=role,
                          sites=sites, valid=valid, certificate=certificate)

    def revoke_token(self, name: str) -> str:
        """Revoke a token on all masters, also for open connections, and delete the secrets of
        its user. Its jobs continue."""
        return self._call(read_text, "POST", f"/api/v1/tokens/{quote(name)}/revoke")

    def rotate_token(self, name: str, *, keep: int | str | None = None) -> NewApiToken:
        """Replace the text of a token. The old one stays valid for a while.

        keep: How long the old text stays valid; 0: it is revoked at once. (ms)
        """
        return self._call(NewApiToken.read, "POST", f"/api/v1/tokens/{quote(name)}/rotate",
                          keep=keep)

    def set_secret(self, name: str, *, value: str) -> SecretInfo:
        """Store a secret for your jobs, or replace its value. It is never shown again.

        value: The value. No answer contains it.
        """
        return self._call(SecretInfo.read, "PUT", f"/api/v1/secrets/{quote(name)}", value=value)

    def list_secrets(self, *, stale: bool | None = None, user: str | None = None) -> SecretList:
        """List your secrets, without their values.

        stale: Answer with what this master has, even if other masters know more.
        user: Whose secrets; empty: yours. Only an admin may name another user.
        """
        return self._call(SecretList.read, "GET", "/api/v1/secrets", stale=stale, user=user)

    def remove_secret(self, name: str, *, user: str | None = None) -> str:
        """Remove a secret. A job that needs it fails when one of its ranks must start.

        user: Whose secret; empty: yours. Only an admin may name another user.
        """
        return self._call(read_text, "POST", f"/api/v1/secrets/{quote(name)}/remove", user=user)

    def list_entries(self, *, stale: bool | None = None, prefix: str | None = None,
                     after: str | None = None, limit: int | None = None) -> KvList:
        """List entries of the key-value store, by key.

        stale: Answer with what this master has, even if other masters know more.
        prefix: What the keys begin with.
        after: Returns only keys after this one: the value of next from the previous page.
        limit: How many at most; 512 KiB of values end a page too.
        """
        return self._call(KvList.read, "GET", "/api/v1/kv", stale=stale, prefix=prefix, after=after,
                          limit=limit)

    def get_entry(self, key: str, *, stale: bool | None = None) -> Entry:
        """Read a value.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(Entry.read, "GET", f"/api/v1/kv/{quote(key)}", stale=stale)

    def put_entry(self, key: str, data: bytes, *, if_version: int | None = None) -> KvWritten:
        """Write a value; with If-Match only if the entry has that version, 0: if there is none
        (409).

        if_version: The version that the entry must have; 0: there must be no entry.
        """
        return self._call(KvWritten.read, "PUT", f"/api/v1/kv/{quote(key)}", if_version=if_version,
                          data=data)

    def delete_entry(self, key: str, *, if_version: int | None = None) -> KvWritten:
        """Delete an entry; with If-Match only if it has that version (409).

        if_version: The version that the entry must have; 0: there must be no entry.
        """
        return self._call(KvWritten.read, "DELETE", f"/api/v1/kv/{quote(key)}",
                          if_version=if_version)

    def get_storage(self, *, stale: bool | None = None, owner: str | None = None) -> StorageReport:
        """Measure how much space each user and the largest jobs take on the masters.

        stale: Answer with what this master has, even if other masters know more.
        owner: Only this user and its jobs.
        """
        return self._call(StorageReport.read, "GET", "/api/v1/storage", stale=stale, owner=owner)

    def find_missing_chunks(self, *, hashes: Sequence[str]) -> MissingChunks:
        """Find out which chunks of files must be sent before a job is submitted.

        hashes: Hashes of chunks: BLAKE2b-256, 64 hex digits each.
        """
        return self._call(MissingChunks.read, "POST", "/api/v1/chunks/missing", hashes=hashes)

    def put_chunk(self, hash: str, data: bytes) -> str:
        """Store a chunk of a file; done when a majority of the masters has it on disk."""
        return self._call(read_text, "PUT", f"/api/v1/chunks/{quote(hash)}", data=data)

    def get_chunk(self, hash: str, *, job: str | None = None, rank: int | None = None,
                  attempt: int | None = None) -> bytes:
        """Read a chunk of a file, or a list of files.

        job: For outputs that stay on a worker (kept of a run): the job. Empty: the masters have the
            chunk.
        rank: With job: the run's rank.
        attempt: With job: the run's attempt.
        """
        return self._call(read_bytes, "GET", f"/api/v1/chunks/{quote(hash)}", job=job, rank=rank,
                          attempt=attempt)

    def put_chunks(self, data: bytes) -> str:
        """Store several small chunks, as putChunk does."""
        return self._call(read_text, "POST", "/api/v1/chunks", data=data)

    def get_chunks(self, *, hashes: str | None = None) -> bytes:
        """Read several chunks, which the master does not check.

        hashes: Hashes of up to 32 chunks, with commas between them. The answer ends before the
            first chunk that does not fit or cannot be read. The caller must check each chunk, and
            asks getChunk for one that is wrong or missing.
        """
        return self._call(read_bytes, "GET", "/api/v1/chunks", hashes=hashes)

    def add_plugin(self, *, name: str, key: str) -> PluginAdmission:
        """Admit a process of a plugin, which serves endpoints of its own.

        name: The plugin: lower-case letters, digits and -.
        key: Public key of the process.
        """
        return self._call(PluginAdmission.read, "POST", "/api/v1/plugins", name=name, key=key)

    def list_plugins(self, *, stale: bool | None = None) -> PluginList:
        """List the processes of all plugins, as this master sees them.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(PluginList.read, "GET", "/api/v1/plugins", stale=stale)

    def remove_plugin(self, name: str, *, key: str | None = None) -> PluginKey:
        """Revoke a key of a plugin, or all its keys.

        key: Remove only this key. Not set: all keys of the plugin.
        """
        return self._call(PluginKey.read, "POST", f"/api/v1/plugins/{quote(name)}/remove", key=key)

    def create_backup(self, *, stale: bool | None = None) -> Backup:
        """Back up the ledger, with everything that was done before the call.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(Backup.read, "POST", "/api/v1/backups", stale=stale)

    def read_backup(self, backup_id: str, *, stale: bool | None = None,
                    offset: int | str | None = None) -> bytes:
        """Read up to 64 KiB of a backup; nothing after its end.

        stale: Answer with what this master has, even if other masters know more.
        offset: Where to begin. (bytes)
        """
        return self._call(read_bytes, "GET", f"/api/v1/backups/{quote(backup_id)}", stale=stale,
                          offset=offset)

    def livez(self) -> str:
        """Check that this master answers."""
        return self._call(read_text, "GET", "/livez")

    def readyz(self) -> str:
        """Check that this master knows a leader; 503 if it does not."""
        return self._call(read_text, "GET", "/readyz")

    def healthz(self) -> str:
        """The same as readyz."""
        return self._call(read_text, "GET", "/healthz")

    def read_metrics(self) -> str:
        """Read this master's metrics, in the text format of Prometheus."""
        return self._call(read_text, "GET", "/metrics")

    def read_worker_metrics(self, worker_id: str, *, stale: bool | None = None) -> str:
        """Read a worker's metrics, in the text format of Prometheus.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(read_text, "GET", f"/api/v1/workers/{quote(worker_id)}/metrics",
                          stale=stale)

    def list_scrape_targets(self, *, stale: bool | None = None) -> dict[str, Any]:
        """List where Prometheus finds the metrics of all nodes, for its http_sd_configs.

        stale: Answer with what this master has, even if other masters know more.
        """
        return self._call(read_json, "GET", "/api/v1/scrape-targets", stale=stale)

    def read_description(self) -> dict[str, Any]:
        """Read this description."""
        return self._call(read_json, "GET", "/openapi.json")


class AsyncOperations:
    """The operations of the API, for asyncio.

    An argument that is None is not sent: the default of the masters holds.
    """

    async def _call(self, read: Callable[[Response], T], method: str, path: str, /,
                    **values: Any) -> T:
        raise NotImplementedError

    async def get_cluster_status(self, *, stale: bool | None = None) -> ClusterStatus:
        """Show the leader, the masters, and how many workers and jobs there are.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(ClusterStatus.read, "GET", "/api/v1/cluster/status", stale=stale)

    async def get_raft(self, *, stale: bool | None = None) -> RaftOverview:
        """Show the Raft state of each master that answers within a second.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(RaftOverview.read, "GET", "/api/v1/raft", stale=stale)

    async def get_roots(self, *, stale: bool | None = None) -> RootStatus:
        """List the cluster's root keys, and what does not have the current one yet.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(RootStatus.read, "GET", "/api/v1/cluster/roots", stale=stale)

    async def rotate_root(self, *, force: bool | None = None) -> RootStatus:
        """Replace the root key. The former one stays trusted. Secrets and memberships follow after
        the answer.

        force: Also if this master lacks the secret of the current root, because it is lost. Workers
            cannot check such a root.
        """
        return await self._call(RootStatus.read, "POST", "/api/v1/cluster/roots/rotate",
                                force=force)

    async def retire_root(self, *, force: bool | None = None) -> RootStatus:
        """End the former root keys, with their join tokens and invitations; 409 while something has
        one.

        force: Also if something still needs a former root.
        """
        return await self._call(RootStatus.read, "POST", "/api/v1/cluster/roots/retire",
                                force=force)

    async def read_events(self, *, stale: bool | None = None, after: int | None = None,
                          tail: int | None = None, limit: int | None = None,
                          topic: str | None = None, name: str | None = None,
                          wait: int | str | None = None,
                          all_topics: bool | None = None) -> EventList:
        """Read what has happened to jobs, ranks, workers, masters and sites; with wait: as soon as
        something happens.

        stale: Answer with what this master has, even if other masters know more.
        after: Only events after this log index: the field next of the answer before. 410: some of
            them are not kept any more.
        tail: Begin at most this many events before the end, not with after. -1: no such limit.
        limit: How many at most. Events with the same index come together, so there can be more.
        topic: Only events with these topics, separated by commas.
        name: Only events of this job or worker.
        wait: If there are none, wait this long for one. (ms)
        all_topics: Only masters of 0.6.0 read it: without it and without topic, they leave out
            anomaly, site and scaling.
        """
        return await self._call(EventList.read, "GET", "/api/v1/events", stale=stale, after=after,
                                tail=tail, limit=limit, topic=topic, name=name, wait=wait,
                                all_topics=all_topics)

    async def list_anomalies(self, *, stale: bool | None = None, rule: str | None = None,
                             subject: str | None = None, since: int | str | None = None,
                             limit: int | None = None) -> AnomalyList:
        """List unusual traffic and connections, the newest first.

        stale: Answer with what this master has, even if other masters know more.
        rule: Only anomalies of this rule.
        subject: Only anomalies of this site, address or node.
        since: Only anomalies that are at most this old; 0: all. (ms)
        limit: How many at most.
        """
        return await self._call(AnomalyList.read, "GET", "/api/v1/anomalies", stale=stale,
                                rule=rule, subject=subject, since=since, limit=limit)

    async def read_audit(self, *, stale: bool | None = None, after: int | None = None,
                         tail: int | None = None, limit: int | None = None, user: str | None = None,
                         address: str | None = None, operation: str | None = None,
                         target: str | None = None, result: str | None = None,
                         master: str | None = None, wait: int | str | None = None) -> AuditList:
        """Read the audit: changes and refused requests, with user, address and result.

        stale: Answer with what this master has, even if other masters know more.
        after: Only entries after the one with this number: the field next of the answer before.
            410: some of them are not kept any more.
        tail: The last entries, at most this many; not with after. -1: no such limit.
        limit: How many at most.
        user: Only what this user has asked for.
        address: Only what came from this address.
        operation: Only this operation: submitJob.
        target: Only what is about this job, worker, master, key ...
        result: Only entries with this result: done, denied, conflict ...
        master: Read what this master has stored; empty: the master that answers.
        wait: If there are none, wait this long for one. (ms)
        """
        return await self._call(AuditList.read, "GET", "/api/v1/audit", stale=stale, after=after,
                                tail=tail, limit=limit, user=user, address=address,
                                operation=operation, target=target, result=result, master=master,
                                wait=wait)

    async def get_audit_checkpoints(self, *, stale: bool | None = None) -> AuditCheckpoints:
        """Show what masters and workers know of the audit: the number of entries and the root of
        their hash tree.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(AuditCheckpoints.read, "GET", "/api/v1/audit/checkpoints",
                                stale=stale)

    async def prove_audit(self, *, stale: bool | None = None, known: int | None = None,
                          size: int | None = None) -> AuditProof:
        """Prove that the audit continues an older one.

        stale: Answer with what this master has, even if other masters know more.
        known: Number of entries that the caller knows.
        size: Number of entries that the proof ends with; 0: all.
        """
        return await self._call(AuditProof.read, "GET", "/api/v1/audit/proof", stale=stale,
                                known=known, size=size)

    async def submit_job(self, *, name: str, command: Sequence[str],
                         env: Mapping[str, str] | None = None, workdir: str | None = None,
                         resources: Mapping[str, Any] | None = None,
                         gang: Mapping[str, Any] | None = None, priority: int | None = None,
                         sites: Sequence[str] | None = None,
                         placement: JobSpecPlacement | None = None,
                         restart: Mapping[str, Any] | None = None,
                         stop: Mapping[str, Any] | None = None,
                         max_runtime: int | str | None = None,
                         aggregation: Mapping[str, Any] | None = None,
                         checkpoint: Mapping[str, Any] | None = None,
                         labels: Mapping[str, str] | None = None,
                         files: Sequence[str] | None = None, bundle: str | None = None,
                         outputs: Sequence[str] | None = None, launch: JobSpecLaunch | None = None,
                         requirements: str | None = None, setup: Sequence[str] | None = None,
                         secrets: Sequence[str] | None = None, prefer: JobSpecPrefer | None = None,
                         near: str | None = None, across_sites: bool | None = None,
                         constraints: Mapping[str, Any] | None = None,
                         after: Sequence[str] | None = None, after_any: Sequence[str] | None = None,
                         after_failure: Sequence[str] | None = None, array: str | None = None,
                         preemptible: bool | None = None, setup_timeout: int | str | None = None,
                         processes: str | None = None, max_gpus: int | None = None,
                         image: str | None = None, hang_timeout: int | str | None = None,
                         diloco: bool | None = None,
                         diloco_options: Mapping[str, Any] | None = None, resume: str | None = None,
                         resume_at: int | None = None) -> JobInfo:
        """Submit a job; a repeated Idempotency-Key returns the same job.

        name: Lower-case letters, digits and dashes; begins with a letter.
        command: The program and its arguments. No shell looks at a list; one text is a command line
            of the shell.
        env: Environment variables. Viewers see *** in place of each value.
        workdir: Working directory; empty: one of the task's own.
        resources: What each rank needs.
        gang: How many ranks.
        priority: Higher goes first. A job that waits gains one point a minute, 100 at most.
        sites: Sites that may be used; empty: all.
        placement: Ranks on few workers or on many. A job that itself says spread is also spread
            over sites.
        restart: What happens when a rank fails.
        stop: How a rank is stopped.
        max_runtime: The job is stopped after running this long; 0: never. (ms)
        aggregation: Sharded gradient aggregation.
        checkpoint: Checkpoints.
        labels: Free text for users and programs. See also launch.
        files: Files and folders that travel with the job, relative to the job file. Each rank finds
            them in its working directory.
        bundle: The name of the stored files. `nexus job submit` sets it after it has sent the
            files. Viewers do not see it, because it is enough to read the files.
        outputs: Files, folders or shell patterns, relative to the working directory. They are
            stored on the masters when a rank ends. Empty: what rank 0 has written, at the end of
            the job. Not with workdir.
        launch: torchrun: the ranks get the variables of PyTorch's torchrun, and restart together.
            They run at one site, unless the label backend is nexus.
        requirements: A requirements.txt or pyproject.toml among the files. Each worker builds a
            virtual environment from it, in which the ranks run.
        setup: A command that each worker runs once before the ranks, for example a download.
            Written as command is.
        secrets: Names of secrets of the job's owner. Each becomes an environment variable.
        prefer: Which site the job gets: the one with the shortest round trips, or the one where its
            ranks cost least.
        near: A site. The job runs there, or else at the site with the shortest round trip to it. It
            counts before prefer.
        across_sites: true: the ranks are spread over sites, although they fit into one. It is true
            if the job itself says placement: spread and leaves this field out.
        constraints: Which workers and GPUs the job accepts.
        after: IDs of jobs or arrays. The job starts after all of them have succeeded, and is
            cancelled if one does not.
        after_any: IDs of jobs or arrays. The job starts after all of them have ended in any way.
        after_failure: IDs of jobs or arrays. The job starts after all of them have failed or timed
            out, and is cancelled if one ends in another way.
        array: Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the
            end, at most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX.
        preemptible: true: a job of a higher priority may stop it. It returns to the queue,
            continues from its checkpoints, and loses no attempt.
        setup_timeout: The set-up of a rank fails if its requirements and its setup command take
            longer than this; 0: never. (ms)
        processes: A number, or gpu for one for each GPU of the rank: the worker starts the command
            so many times in each rank, as torchrun --standalone does. Empty: once, without the
            variables of torchrun.
        max_gpus: In an elastic job: each rank takes the free GPUs of its worker, from
            resources.gpus up to this number. 0: it takes resources.gpus.
        image: An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime.
            The secret REGISTRY_LOGIN has USER:PASSWORD for its registry.
        hang_timeout: A rank is restarted if it does nothing for so long while the others wait for
            it; 0: never. (ms)
        diloco: true: the Trainer of Hugging Face or Lightning that the command makes trains one
            model on all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer
            joins.
        diloco_options: With diloco: the arguments of nexus.torch.diloco.
        resume: ID of an ended job. This job begins with its model and its checkpoints, and gets
            those of its variables that env lacks. `nexus job resume` sets it.
        resume_at: With resume: the progress of the model to begin with; -1: the newest.
        """
        return await self._call(JobInfo.read, "POST", "/api/v1/jobs", name=name, command=command,
                                env=env, workdir=workdir, resources=resources, gang=gang,
                                priority=priority, sites=sites, placement=placement,
                                restart=restart, stop=stop, max_runtime=max_runtime,
                                aggregation=aggregation, checkpoint=checkpoint, labels=labels,
                                files=files, bundle=bundle, outputs=outputs, launch=launch,
                                requirements=requirements, setup=setup, secrets=secrets,
                                prefer=prefer, near=near, across_sites=across_sites,
                                constraints=constraints, after=after, after_any=after_any,
                                after_failure=after_failure, array=array, preemptible=preemptible,
                                setup_timeout=setup_timeout, processes=processes, max_gpus=max_gpus,
                                image=image, hang_timeout=hang_timeout, diloco=diloco,
                                diloco_options=diloco_options, resume=resume, resume_at=resume_at)

    async def list_jobs(self, *, stale: bool | None = None, limit: int | None = None,
                        cursor: str | None = None, phase: str | None = None,
                        reverse: bool | None = None, search: str | None = None,
                        index: int | None = None, wait: int | str | None = None,
                        array: str | None = None, owner: str | None = None) -> JobList:
        """List jobs, one page at a time; with wait: as soon as something has happened.

        stale: Answer with what this master has, even if other masters know more.
        limit: How many at most.
        cursor: The next of the page before.
        phase: Only jobs in these phases, separated by commas.
        reverse: Newest first.
        search: Only jobs with this text in their id.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        array: Only members of the array with this id.
        owner: Only jobs of this user.
        """
        return await self._call(JobList.read, "GET", "/api/v1/jobs", stale=stale, limit=limit,
                                cursor=cursor, phase=phase, reverse=reverse, search=search,
                                index=index, wait=wait, array=array, owner=owner)

    async def plan_job(self, *, stale: bool | None = None, name: str, command: Sequence[str],
                       env: Mapping[str, str] | None = None, workdir: str | None = None,
                       resources: Mapping[str, Any] | None = None,
                       gang: Mapping[str, Any] | None = None, priority: int | None = None,
                       sites: Sequence[str] | None = None,
                       placement: JobSpecPlacement | None = None,
                       restart: Mapping[str, Any] | None = None,
                       stop: Mapping[str, Any] | None = None, max_runtime: int | str | None = None,
                       aggregation: Mapping[str, Any] | None = None,
                       checkpoint: Mapping[str, Any] | None = None,
                       labels: Mapping[str, str] | None = None, files: Sequence[str] | None = None,
                       bundle: str | None = None, outputs: Sequence[str] | None = None,
                       launch: JobSpecLaunch | None = None, requirements: str | None = None,
                       setup: Sequence[str] | None = None, secrets: Sequence[str] | None = None,
                       prefer: JobSpecPrefer | None = None, near: str | None = None,
                       across_sites: bool | None = None,
                       constraints: Mapping[str, Any] | None = None,
                       after: Sequence[str] | None = None, after_any: Sequence[str] | None = None,
                       after_failure: Sequence[str] | None = None, array: str | None = None,
                       preemptible: bool | None = None, setup_timeout: int | str | None = None,
                       processes: str | None = None, max_gpus: int | None = None,
                       image: str | None = None, hang_timeout: int | str | None = None,
                       diloco: bool | None = None, diloco_options: Mapping[str, Any] | None = None,
                       resume: str | None = None, resume_at: int | None = None) -> JobPlan:
        """Show where a job would run, its cost and why other sites lose, or why it would wait.
        Nothing is submitted.

        stale: Answer with what this master has, even if other masters know more.
        name: Lower-case letters, digits and dashes; begins with a letter.
        command: The program and its arguments. No shell looks at a list; one text is a command line
            of the shell.
        env: Environment variables. Viewers see *** in place of each value.
        workdir: Working directory; empty: one of the task's own.
        resources: What each rank needs.
        gang: How many ranks.
        priority: Higher goes first. A job that waits gains one point a minute, 100 at most.
        sites: Sites that may be used; empty: all.
        placement: Ranks on few workers or on many. A job that itself says spread is also spread
            over sites.
        restart: What happens when a rank fails.
        stop: How a rank is stopped.
        max_runtime: The job is stopped after running this long; 0: never. (ms)
        aggregation: Sharded gradient aggregation.
        checkpoint: Checkpoints.
        labels: Free text for users and programs. See also launch.
        files: Files and folders that travel with the job, relative to the job file. Each rank finds
            them in its working directory.
        bundle: The name of the stored files. `nexus job submit` sets it after it has sent the
            files. Viewers do not see it, because it is enough to read the files.
        outputs: Files, folders or shell patterns, relative to the working directory. They are
            stored on the masters when a rank ends. Empty: what rank 0 has written, at the end of
            the job. Not with workdir.
        launch: torchrun: the ranks get the variables of PyTorch's torchrun, and restart together.
            They run at one site, unless the label backend is nexus.
        requirements: A requirements.txt or pyproject.toml among the files. Each worker builds a
            virtual environment from it, in which the ranks run.
        setup: A command that each worker runs once before the ranks, for example a download.
            Written as command is.
        secrets: Names of secrets of the job's owner. Each becomes an environment variable.
        prefer: Which site the job gets: the one with the shortest round trips, or the one where its
            ranks cost least.
        near: A site. The job runs there, or else at the site with the shortest round trip to it. It
            counts before prefer.
        across_sites: true: the ranks are spread over sites, although they fit into one. It is true
            if the job itself says placement: spread and leaves this field out.
        constraints: Which workers and GPUs the job accepts.
        after: IDs of jobs or arrays. The job starts after all of them have succeeded, and is
            cancelled if one does not.
        after_any: IDs of jobs or arrays. The job starts after all of them have ended in any way.
        after_failure: IDs of jobs or arrays. The job starts after all of them have failed or timed
            out, and is cancelled if one ends in another way.
        array: Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the
            end, at most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX.
        preemptible: true: a job of a higher priority may stop it. It returns to the queue,
            continues from its checkpoints, and loses no attempt.
        setup_timeout: The set-up of a rank fails if its requirements and its setup command take
            longer than this; 0: never. (ms)
        processes: A number, or gpu for one for each GPU of the rank: the worker starts the command
            so many times in each rank, as torchrun --standalone does. Empty: once, without the
            variables of torchrun.
        max_gpus: In an elastic job: each rank takes the free GPUs of its worker, from
            resources.gpus up to this number. 0: it takes resources.gpus.
        image: An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime.
            The secret REGISTRY_LOGIN has USER:PASSWORD for its registry.
        hang_timeout: A rank is restarted if it does nothing for so long while the others wait for
            it; 0: never. (ms)
        diloco: true: the Trainer of Hugging Face or Lightning that the command makes trains one
            model on all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer
            joins.
        diloco_options: With diloco: the arguments of nexus.torch.diloco.
        resume: ID of an ended job. This job begins with its model and its checkpoints, and gets
            those of its variables that env lacks. `nexus job resume` sets it.
        resume_at: With resume: the progress of the model to begin with; -1: the newest.
        """
        return await self._call(JobPlan.read, "POST", "/api/v1/jobs/plan", stale=stale, name=name,
                                command=command, env=env, workdir=workdir, resources=resources,
                                gang=gang, priority=priority, sites=sites, placement=placement,
                                restart=restart, stop=stop, max_runtime=max_runtime,
                                aggregation=aggregation, checkpoint=checkpoint, labels=labels,
                                files=files, bundle=bundle, outputs=outputs, launch=launch,
                                requirements=requirements, setup=setup, secrets=secrets,
                                prefer=prefer, near=near, across_sites=across_sites,
                                constraints=constraints, after=after, after_any=after_any,
                                after_failure=after_failure, array=array, preemptible=preemptible,
                                setup_timeout=setup_timeout, processes=processes, max_gpus=max_gpus,
                                image=image, hang_timeout=hang_timeout, diloco=diloco,
                                diloco_options=diloco_options, resume=resume, resume_at=resume_at)

    async def get_job(self, job_id: str, *, stale: bool | None = None, index: int | None = None,
                      wait: int | str | None = None) -> JobDetail:
        """Show a job, its ranks and its aggregators; with wait: as soon as it has changed.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the job has changed since this index, or has ended. It comes
            from an earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return await self._call(JobDetail.read, "GET", f"/api/v1/jobs/{quote(job_id)}", stale=stale,
                                index=index, wait=wait)

    async def stop_job(self, job_id: str) -> JobInfo:
        """Stop a job: its ranks are asked to stop, then killed."""
        return await self._call(JobInfo.read, "POST", f"/api/v1/jobs/{quote(job_id)}/stop")

    async def resume_job(self, job_id: str, *, at: int | None = None, ranks: int | None = None,
                         max_ranks: int | None = None,
                         sites: Sequence[str] | None = None) -> JobInfo:
        """Continue an ended job as a new one, from its model and its checkpoints. For other
        changes, submit a job with the field resume.

        at: The progress of one of its models; -1: the newest.
        ranks: Ranks of the new job, or with max_ranks the fewest; 0: as before.
        max_ranks: With ranks: the new job is elastic, and grows up to this number.
        sites: Sites that may be used; empty: as before.
        """
        return await self._call(JobInfo.read, "POST", f"/api/v1/jobs/{quote(job_id)}/resume", at=at,
                                ranks=ranks, max_ranks=max_ranks, sites=sites)

    async def list_job_models(self, job_id: str, *, stale: bool | None = None,
                              index: int | None = None, wait: int | str | None = None) -> ModelList:
        """List the models that the masters keep of a job; with wait: as soon as the job has
        changed, or a requested model has come.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the job has changed since this index, or has ended. It comes
            from an earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return await self._call(ModelList.read, "GET", f"/api/v1/jobs/{quote(job_id)}/models",
                                stale=stale, index=index, wait=wait)

    async def read_model_file(self, job_id: str, *, stale: bool | None = None,
                              model: str | None = None, offset: int | str | None = None,
                              length: int | str | None = None, file: str | None = None,
                              average: bool | None = None) -> ModelFile:
        """Download a model of a job as a safetensors file, or a range of it. The ID of a model is
        its bundle in the list.

        stale: Answer with what this master has, even if other masters know more.
        model: The ID of one of its models; empty: the newest. An offset needs it, so that no file
            has parts of two models.
        offset: Where to begin. (bytes)
        length: How much at most; 0: the rest. Only HTTPS sends more than 1 MiB in one answer.
            (bytes)
        file: One of the files of the model's folder; empty: all tensors, under the model's own
            names.
        average: The tensors have the values of the script's moving average.
        """
        return await self._call(ModelFile.read, "GET", f"/api/v1/jobs/{quote(job_id)}/model",
                                stale=stale, model=model, offset=offset, length=length, file=file,
                                average=average)

    async def read_model_contents(self, job_id: str, *, stale: bool | None = None,
                                  model: str | None = None) -> ModelContents:
        """List the files of a model's folder, and say which tensors the model leaves out.

        stale: Answer with what this master has, even if other masters know more.
        model: The ID of one of its models; empty: the newest.
        """
        return await self._call(ModelContents.read, "GET",
                                f"/api/v1/jobs/{quote(job_id)}/model/contents", stale=stale,
                                model=model)

    async def read_model_checksum(self, job_id: str, *, stale: bool | None = None,
                                  model: str | None = None, file: str | None = None,
                                  average: bool | None = None,
                                  offset: int | str | None = None) -> ModelChecksum:
        """Compute the checksum of a range of a model's file, to check a download.

        stale: Answer with what this master has, even if other masters know more.
        model: As in the download.
        file: As in the download.
        average: As in the download.
        offset: Where the range begins. (bytes)
        """
        return await self._call(ModelChecksum.read, "GET",
                                f"/api/v1/jobs/{quote(job_id)}/model/checksum", stale=stale,
                                model=model, file=file, average=average, offset=offset)

    async def refresh_job_model(self, job_id: str) -> ModelList:
        """Ask a running job for a fresh model. It is there when answered of the list has reached
        requested of this answer."""
        return await self._call(ModelList.read, "POST",
                                f"/api/v1/jobs/{quote(job_id)}/models/refresh")

    async def get_job_array(self, array_id: str, *, stale: bool | None = None,
                            index: int | None = None,
                            wait: int | str | None = None) -> JobArrayDetail:
        """Show how many jobs of an array wait, run and have ended; with wait: as soon as something
        has happened.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        """
        return await self._call(JobArrayDetail.read, "GET", f"/api/v1/job-arrays/{quote(array_id)}",
                                stale=stale, index=index, wait=wait)

    async def stop_job_array(self, array_id: str) -> JobArrayDetail:
        """Stop all jobs of an array."""
        return await self._call(JobArrayDetail.read, "POST",
                                f"/api/v1/job-arrays/{quote(array_id)}/stop")

    async def exec_job(self, job_id: str, *, rank: int | None = None,
                       command: Sequence[str] | None = None, terminal: str | None = None,
                       rows: int | None = None, columns: int | None = None) -> SessionTicket:
        """Get a ticket for a session that runs a command in a rank. Only for the job's owner and
        admins.

        rank: The rank; -1: the first one that runs.
        command: The program and its arguments; none: bash, or else sh.
        terminal: The command gets a terminal, and this as TERM; empty: it gets pipes.
        rows: Height of the terminal.
        columns: Width of the terminal.
        """
        return await self._call(SessionTicket.read, "POST", f"/api/v1/jobs/{quote(job_id)}/exec",
                                rank=rank, command=command, terminal=terminal, rows=rows,
                                columns=columns)

    async def forward_job(self, job_id: str, *, port: int,
                          rank: int | None = None) -> SessionTicket:
        """Get a ticket for a session that connects to a port of a rank. Only for the job's owner
        and admins.

        port: A TCP port on which the rank listens.
        rank: The rank; -1: the first one that runs.
        """
        return await self._call(SessionTicket.read, "POST", f"/api/v1/jobs/{quote(job_id)}/forward",
                                port=port, rank=rank)

    async def purge_jobs(self, *, jobs: Sequence[str] | None = None, owner: str | None = None,
                         older_than: int | str | None = None, dry_run: bool | None = None,
                         cursor: int | None = None) -> PurgeResult:
        """Delete the files, outputs and checkpoints of ended jobs from the masters. Their records
        and logs stay.

        jobs: IDs of jobs and arrays. Without older_than, all of them must have ended.
        owner: Instead of jobs: the ended jobs of this user.
        older_than: Only jobs that ended at least this long ago. Without jobs and owner: all such
            jobs that you may stop. (ms)
        dry_run: Change nothing, and show what would be deleted.
        cursor: The field next of the previous answer.
        """
        return await self._call(PurgeResult.read, "POST", "/api/v1/jobs/purge", jobs=jobs,
                                owner=owner, older_than=older_than, dry_run=dry_run, cursor=cursor)

    async def read_job_logs(self, job_id: str, *, stale: bool | None = None,
                            rank: int | None = None, attempt: int | None = None,
                            offset: int | str | None = None, max: int | str | None = None,
                            wait: int | str | None = None, tail: int | None = None,
                            since: int | None = None) -> JobLogs:
        """Read what a rank has written to stdout and stderr, by byte offset.

        stale: Answer with what this master has, even if other masters know more.
        rank: Which rank.
        attempt: Which run of it; -1: the newest.
        offset: Where to begin. (bytes)
        max: How much at most. (bytes)
        wait: How long to wait for more. (ms)
        tail: Begin at most this many lines before the end, not at offset. -1: no such limit.
        since: Begin with the first line from this time on, not at offset. 0: no such limit. (ms
            since 1970)
        """
        return await self._call(JobLogs.read, "GET", f"/api/v1/jobs/{quote(job_id)}/logs",
                                stale=stale, rank=rank, attempt=attempt, offset=offset, max=max,
                                wait=wait, tail=tail, since=since)

    async def read_job_lines(self, job_id: str, *, stale: bool | None = None,
                             rank: int | None = None, attempt: int | None = None,
                             tail: int | None = None, since: int | None = None,
                             next: str | None = None, max: int | str | None = None,
                             wait: int | str | None = None) -> JobLines:
        """Read the output of all ranks as lines, in the order of time. Each line is: RANK.ATTEMPT
        TIME TEXT.

        stale: Answer with what this master has, even if other masters know more.
        rank: Only this rank; -1: all.
        attempt: Only this run of each rank; -1: the newest, and those after it.
        tail: Begin at most this many lines before the end of each rank's output. -1: no such limit.
        since: Begin with the first line from this time on. 0: no such limit. (ms since 1970)
        next: The X-Nexus-Next of the answer before; empty: from the beginning.
        max: How much at most. (bytes)
        wait: How long to wait for a line. Without it, the last line of a rank may be unfinished.
            (ms)
        """
        return await self._call(JobLines.read, "GET", f"/api/v1/jobs/{quote(job_id)}/lines",
                                stale=stale, rank=rank, attempt=attempt, tail=tail, since=since,
                                next=next, max=max, wait=wait)

    async def read_job_metrics(self, job_id: str, *, stale: bool | None = None,
                               name: str | None = None, from_step: int | None = None,
                               limit: int | None = None) -> MetricList:
        """Read the values that a job has reported.

        stale: Answer with what this master has, even if other masters know more.
        name: Only this metric; empty: all.
        from_step: Only points of this step or later.
        limit: How many at most, for each metric: its newest.
        """
        return await self._call(MetricList.read, "GET", f"/api/v1/jobs/{quote(job_id)}/metrics",
                                stale=stale, name=name, from_step=from_step, limit=limit)

    async def get_job_usage(self, job_id: str, *, stale: bool | None = None,
                            history: bool | None = None,
                            from_rank: int | None = None) -> UsageReport:
        """Show the cores, the memory and the GPUs that the ranks of a job use, now and over time.

        stale: Answer with what this master has, even if other masters know more.
        history: Also return the points, of at most 72 series.
        from_rank: With history: the first rank that gets points.
        """
        return await self._call(UsageReport.read, "GET", f"/api/v1/jobs/{quote(job_id)}/usage",
                                stale=stale, history=history, from_rank=from_rank)

    async def profile_job(self, job_id: str, *, stale: bool | None = None) -> JobProfile:
        """Measure where the time of a training goes: what each rank does in a round, and which one
        is the slowest.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(JobProfile.read, "GET", f"/api/v1/jobs/{quote(job_id)}/profile",
                                stale=stale)

    async def read_job_stacks(self, job_id: str, *, stale: bool | None = None,
                              rank: int | None = None) -> JobStacks:
        """Read the stacks of all processes of a job, with equal ones grouped; for its owner and
        admins.

        stale: Answer with what this master has, even if other masters know more.
        rank: Only this rank; -1: all.
        """
        return await self._call(JobStacks.read, "GET", f"/api/v1/jobs/{quote(job_id)}/stacks",
                                stale=stale, rank=rank)

    async def list_workers(self, *, stale: bool | None = None, index: int | None = None,
                           wait: int | str | None = None) -> WorkerList:
        """List all workers; with wait: as soon as something has happened.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when there is an event after this index. It comes from an earlier
            answer.
        wait: How long to wait for an event. (ms)
        """
        return await self._call(WorkerList.read, "GET", "/api/v1/workers", stale=stale, index=index,
                                wait=wait)

    async def get_worker(self, worker_id: str, *, stale: bool | None = None) -> WorkerStatus:
        """Show a worker.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(WorkerStatus.read, "GET", f"/api/v1/workers/{quote(worker_id)}",
                                stale=stale)

    async def list_paths(self, *, stale: bool | None = None, worker: str | None = None,
                         job_id: str | None = None) -> WorkerPaths:
        """List how the workers of running jobs reach each other, and why better ways have failed.

        stale: Answer with what this master has, even if other masters know more.
        worker: Only paths from and to this worker.
        job_id: Only paths between the workers of this job.
        """
        return await self._call(WorkerPaths.read, "GET", "/api/v1/paths", stale=stale,
                                worker=worker, job_id=job_id)

    async def get_scaling(self, *, stale: bool | None = None, index: int | None = None,
                          wait: int | str | None = None) -> Scaling:
        """List what waits for which resources, and which workers are idle; with wait: as soon as
        that has changed.

        stale: Answer with what this master has, even if other masters know more.
        index: With wait: answer when the document has changed after this index. It comes from an
            earlier answer.
        wait: How long to wait for a change. (ms)
        """
        return await self._call(Scaling.read, "GET", "/api/v1/scaling", stale=stale, index=index,
                                wait=wait)

    async def get_worker_usage(self, worker_id: str, *, stale: bool | None = None,
                               history: bool | None = None) -> UsageReport:
        """Show the use of the cores, the memory and the GPUs of a worker, now and over time.

        stale: Answer with what this master has, even if other masters know more.
        history: Also return the points.
        """
        return await self._call(UsageReport.read, "GET",
                                f"/api/v1/workers/{quote(worker_id)}/usage", stale=stale,
                                history=history)

    async def get_worker_terms(self, worker_id: str, *, stale: bool | None = None) -> WorkerTerms:
        """Ask a worker which folders it shares, and whether it refuses sessions.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(WorkerTerms.read, "GET",
                                f"/api/v1/workers/{quote(worker_id)}/terms", stale=stale)

    async def drain_worker(self, worker_id: str, *, reason: str | None = None,
                           force: bool | None = None, wait: bool | None = None,
                           deadline: int | str | None = None) -> Worker:
        """Take a worker out of service: its work moves to other workers; with wait: its jobs may
        finish first.

        reason: The reason, as text for users.
        force: Drain it even if a job loses its training: without, that is refused with 409.
        wait: Let its jobs finish there instead of moving them. The answer comes at once.
        deadline: With wait: move the remaining work after this time. 0: an earlier deadline stays,
            or there is none. (ms)
        """
        return await self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/drain",
                                reason=reason, force=force, wait=wait, deadline=deadline)

    async def undrain_worker(self, worker_id: str) -> Worker:
        """Return a worker to service."""
        return await self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/undrain")

    async def trust_worker(self, worker_id: str) -> Worker:
        """Let a guest get your jobs with secrets."""
        return await self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/trust")

    async def restart_worker(self, worker_id: str) -> RestartResult:
        """Restart a worker with the program that is installed now, and keep its ranks; answers
        when it is back."""
        return await self._call(RestartResult.read, "POST",
                                f"/api/v1/workers/{quote(worker_id)}/restart")

    async def rotate_worker(self, worker_id: str, *, key: str | None = None) -> Worker:
        """Ask a worker for a new key; it has one when rotations has reached this rotations_wanted.

        key: For a worker that the masters refuse: the public key that it has now (nexus key
            DIR/node.key). Only an admin may set it.
        """
        return await self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/rotate",
                                key=key)

    async def rotate_workers(self) -> RotationList:
        """Ask all workers of your sites for new keys."""
        return await self._call(RotationList.read, "POST", "/api/v1/workers/rotate")

    async def remove_worker(self, worker_id: str, *, force: bool | None = None) -> Worker:
        """Remove a worker and revoke its key: its work moves to other workers, its name becomes
        free.

        force: Remove it even if a job loses its training: without, that is refused with 409.
        """
        return await self._call(Worker.read, "POST", f"/api/v1/workers/{quote(worker_id)}/remove",
                                force=force)

    async def list_sites(self, *, stale: bool | None = None, site: str | None = None) -> SiteList:
        """List the sites with their prices, and the round trips and rates between them.

        stale: Answer with what this master has, even if other masters know more.
        site: Only the paths from, to and within this site.
        """
        return await self._call(SiteList.read, "GET", "/api/v1/sites", stale=stale, site=site)

    async def set_site(self, name: str, *, price_hour: float | None = None,
                       price_gb: float | None = None, clear: bool | None = None) -> SiteInfo:
        """Change the given prices of a site.

        price_hour: Of one worker for an hour, 0 or more, in any currency. The default keeps the
            present price.
        price_gb: Of 10^9 bytes that leave the site, 0 or more. The default keeps the present price.
        clear: Remove both prices.
        """
        return await self._call(SiteInfo.read, "POST", f"/api/v1/sites/{quote(name)}",
                                price_hour=price_hour, price_gb=price_gb, clear=clear)

    async def list_users(self, *, stale: bool | None = None) -> UserList:
        """List the users with their shares, their quotas and what they use.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(UserList.read, "GET", "/api/v1/users", stale=stale)

    async def get_accounting(self, *, stale: bool | None = None, since: int | None = None,
                             until: int | None = None) -> Accounting:
        """Sum the core hours, the GPU hours and the cost of a period for each user.

        stale: Answer with what this master has, even if other masters know more.
        since: The start of the period; 0: that of the cluster. (ms since 1970)
        until: Its end; 0: now. (ms since 1970)
        """
        return await self._call(Accounting.read, "GET", "/api/v1/accounting", stale=stale,
                                since=since, until=until)

    async def set_user(self, name: str, *, share: float | None = None, cpu: float | None = None,
                       memory: int | None = None, gpus: int | None = None,
                       max_priority: int | None = None, clear: bool | None = None) -> UserInfo:
        """Change the share, the quota or the highest priority of a user.

        share: Its weight, 0.001 to 1000000. The default keeps the present one.
        cpu: Quota of CPU cores; -1: unlimited. The default keeps the present one.
        memory: Quota of memory in bytes; -1: unlimited. The default keeps the present one.
        gpus: Quota of GPUs; -1: unlimited. The default keeps the present one.
        max_priority: The highest priority of its jobs, -1000 to 1000. The default keeps the present
            one.
        clear: Remove all its settings first.
        """
        return await self._call(UserInfo.read, "POST", f"/api/v1/users/{quote(name)}", share=share,
                                cpu=cpu, memory=memory, gpus=gpus, max_priority=max_priority,
                                clear=clear)

    async def start_drill(self, *, site: str, duration: int | str | None = None,
                          timeout: int | str | None = None, force: bool | None = None) -> Drill:
        """Cut a site off from all others for a time. The cut begins 2 s later, and ends by itself.

        site: The site to cut off from all others.
        duration: How long the cut lasts. Nothing can end it earlier. (ms)
        timeout: How long to wait afterwards until all has recovered. (ms)
        force: Cut even if no side has a majority of the masters.
        """
        return await self._call(Drill.read, "POST", "/api/v1/drills", site=site, duration=duration,
                                timeout=timeout, force=force)

    async def list_drills(self, *, stale: bool | None = None) -> DrillList:
        """List the last drills with their reports.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(DrillList.read, "GET", "/api/v1/drills", stale=stale)

    async def get_drill(self, drill_id: str, *, stale: bool | None = None,
                        wait: int | str | None = None) -> Drill:
        """Read the report of a drill, or wait for its next phase.

        stale: Answer with what this master has, even if other masters know more.
        wait: If the drill runs: how long to wait for its next phase. (ms)
        """
        return await self._call(Drill.read, "GET", f"/api/v1/drills/{quote(drill_id)}", stale=stale,
                                wait=wait)

    async def list_masters(self, *, stale: bool | None = None) -> MasterInfoList:
        """List all masters: which ones vote, which one leads, which ones lag.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(MasterInfoList.read, "GET", "/api/v1/masters", stale=stale)

    async def add_master(self, *, name: str, key: str, endpoint: str,
                         api: str | None = None) -> Master:
        """Add a master as a learner: it receives the Raft log and does not vote.

        name: Unique in the cluster.
        key: Its public key: nexus key DIR/node.key on its machine.
        endpoint: tcp://HOST:PORT of its link.
        api: https://HOST:PORT of its API.
        """
        return await self._call(Master.read, "POST", "/api/v1/masters", name=name, key=key,
                                endpoint=endpoint, api=api)

    async def invite_master(self, *, hash: str, name: str | None = None,
                            valid: int | str | None = None) -> InviteResult:
        """Let one machine become a master, and get the root key.

        hash: BLAKE2b-256 of the text `nexus invitation`, keyed with a secret of 32 random bytes.
        name: Name of the new master; empty: the first free one of m1, m2, ...
        valid: How long it is valid. (ms)
        """
        return await self._call(InviteResult.read, "POST", "/api/v1/masters/invite", hash=hash,
                                name=name, valid=valid)

    async def join_master(self, *, name: str, secret: str, key: str, endpoint: str,
                          api: str | None = None) -> MasterJoinResult:
        """Add the bearer of an invitation as a learner, and return the root key, encrypted for it.

        name: The name in the invitation.
        secret: The secret of the invitation.
        key: Public key of the new master.
        endpoint: tcp://HOST:PORT of its link. It must accept a TCP connection during this call.
        api: https://HOST:PORT of its API.
        """
        return await self._call(MasterJoinResult.read, "POST", "/api/v1/masters/join", name=name,
                                secret=secret, key=key, endpoint=endpoint, api=api)

    async def promote_master(self, name: str) -> Master:
        """Make a learner a voter; 409 while it lags, with the number of missing entries."""
        return await self._call(Master.read, "POST", f"/api/v1/masters/{quote(name)}/promote")

    async def remove_master(self, name: str) -> Master:
        """Remove a master and revoke its key; a leader transfers leadership first."""
        return await self._call(Master.read, "POST", f"/api/v1/masters/{quote(name)}/remove")

    async def transfer_leadership(self, *, to: str | None = None) -> TransferResult:
        """Make another master the leader.

        to: The new leader; empty: the voter with the longest log.
        """
        return await self._call(TransferResult.read, "POST", "/api/v1/masters/transfer", to=to)

    async def create_join_token(self, *, key: str, site: str | None = None, uses: int | None = None,
                                valid: int | str | None = None, guest: bool | None = None,
                                name: str | None = None) -> JoinTokenEntry:
        """Add a join token; with a client certificate for one worker, at most an hour.

        key: Public key of the token.
        site: Site that its bearers join; empty: any.
        uses: Nodes that may join with it.
        valid: How long it holds. (ms)
        guest: Its bearers join as guests, which get secrets only from users that trust them.
        name: The name of the worker that joins with it; empty: any.
        """
        return await self._call(JoinTokenEntry.read, "POST", "/api/v1/workers/tokens", key=key,
                                site=site, uses=uses, valid=valid, guest=guest, name=name)

    async def enrol_worker(self, *, key: str, nonce: str, name: str | None = None) -> Enrolment:
        """Return the masters and the cluster's root to the bearer of a join token, signed by the
        root.

        key: Public key of a join token, or of a worker that has joined.
        nonce: 32 random bytes. The signature covers them.
        name: With a join token: asks for a free name like this one.
        """
        return await self._call(Enrolment.read, "POST", "/api/v1/workers/enrol", key=key,
                                nonce=nonce, name=name)

    async def get_caller(self, *, stale: bool | None = None) -> CallerInfo:
        """Show the name and the role of your token, and what it may not do.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(CallerInfo.read, "GET", "/api/v1/caller", stale=stale)

    async def get_authorities(self) -> str:
        """Read the certificates of the cluster's authority in PEM form; after a rotation of the
        root, also the new one."""
        return await self._call(read_text, "GET", "/api/v1/authorities")

    async def list_tokens(self, *, stale: bool | None = None, after: str | None = None,
                          limit: int | None = None) -> ApiTokenList:
        """List the tokens for the API, without their texts.

        stale: Answer with what this master has, even if other masters know more.
        after: Only names after this one: the value of next from the previous page.
        limit: How many at most.
        """
        return await self._call(ApiTokenList.read, "GET", "/api/v1/tokens", stale=stale,
                                after=after, limit=limit)

    async def create_token(self, *, name: str, role: CallerInfoRole | None = None,
                           sites: Sequence[str] | None = None, valid: int | str | None = None,
                           certificate: bool | None = None) -> NewApiToken:
        """Create a token for the API. Only this answer has its text.

        name: Unique in the cluster: letters, digits and . _ @ + -.
        role: What it may do.
        sites: It may submit jobs only for these sites, and manage only their workers; empty: all
            sites.
        valid: How long it is valid; 0: forever. (ms)
        certificate: Create no text: give the role to the client certificate of api.user_authority
            whose common name or e-mail address is this name.
        """
        return await self._call(NewApiToken.read, "POST", "/api/v1/tokens", name=name, role=role,
                                sites=sites, valid=valid, certificate=certificate)

    async def revoke_token(self, name: str) -> str:
        """Revoke a token on all masters, also for open connections, and delete the secrets of
        its user. Its jobs continue."""
        return await self._call(read_text, "POST", f"/api/v1/tokens/{quote(name)}/revoke")

    async def rotate_token(self, name: str, *, keep: int | str | None = None) -> NewApiToken:
        """Replace the text of a token. The old one stays valid for a while.

        keep: How long the old text stays valid; 0: it is revoked at once. (ms)
        """
        return await self._call(NewApiToken.read, "POST", f"/api/v1/tokens/{quote(name)}/rotate",
                                keep=keep)

    async def set_secret(self, name: str, *, value: str) -> SecretInfo:
        """Store a secret for your jobs, or replace its value. It is never shown again.

        value: The value. No answer contains it.
        """
        return await self._call(SecretInfo.read, "PUT", f"/api/v1/secrets/{quote(name)}",
                                value=value)

    async def list_secrets(self, *, stale: bool | None = None,
                           user: str | None = None) -> SecretList:
        """List your secrets, without their values.

        stale: Answer with what this master has, even if other masters know more.
        user: Whose secrets; empty: yours. Only an admin may name another user.
        """
        return await self._call(SecretList.read, "GET", "/api/v1/secrets", stale=stale, user=user)

    async def remove_secret(self, name: str, *, user: str | None = None) -> str:
        """Remove a secret. A job that needs it fails when one of its ranks must start.

        user: Whose secret; empty: yours. Only an admin may name another user.
        """
        return await self._call(read_text, "POST", f"/api/v1/secrets/{quote(name)}/remove",
                                user=user)

    async def list_entries(self, *, stale: bool | None = None, prefix: str | None = None,
                           after: str | None = None, limit: int | None = None) -> KvList:
        """List entries of the key-value store, by key.

        stale: Answer with what this master has, even if other masters know more.
        prefix: What the keys begin with.
        after: Returns only keys after this one: the value of next from the previous page.
        limit: How many at most; 512 KiB of values end a page too.
        """
        return await self._call(KvList.read, "GET", "/api/v1/kv", stale=stale, prefix=prefix,
                                after=after, limit=limit)

    async def get_entry(self, key: str, *, stale: bool | None = None) -> Entry:
        """Read a value.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(Entry.read, "GET", f"/api/v1/kv/{quote(key)}", stale=stale)

    async def put_entry(self, key: str, data: bytes, *, if_version: int | None = None) -> KvWritten:
        """Write a value; with If-Match only if the entry has that version, 0: if there is none
        (409).

        if_version: The version that the entry must have; 0: there must be no entry.
        """
        return await self._call(KvWritten.read, "PUT", f"/api/v1/kv/{quote(key)}",
                                if_version=if_version, data=data)

    async def delete_entry(self, key: str, *, if_version: int | None = None) -> KvWritten:
        """Delete an entry; with If-Match only if it has that version (409).

        if_version: The version that the entry must have; 0: there must be no entry.
        """
        return await self._call(KvWritten.read, "DELETE", f"/api/v1/kv/{quote(key)}",
                                if_version=if_version)

    async def get_storage(self, *, stale: bool | None = None,
                          owner: str | None = None) -> StorageReport:
        """Measure how much space each user and the largest jobs take on the masters.

        stale: Answer with what this master has, even if other masters know more.
        owner: Only this user and its jobs.
        """
        return await self._call(StorageReport.read, "GET", "/api/v1/storage", stale=stale,
                                owner=owner)

    async def find_missing_chunks(self, *, hashes: Sequence[str]) -> MissingChunks:
        """Find out which chunks of files must be sent before a job is submitted.

        hashes: Hashes of chunks: BLAKE2b-256, 64 hex digits each.
        """
        return await self._call(MissingChunks.read, "POST", "/api/v1/chunks/missing", hashes=hashes)

    async def put_chunk(self, hash: str, data: bytes) -> str:
        """Store a chunk of a file; done when a majority of the masters has it on disk."""
        return await self._call(read_text, "PUT", f"/api/v1/chunks/{quote(hash)}", data=data)

    async def get_chunk(self, hash: str, *, job: str | None = None, rank: int | None = None,
                        attempt: int | None = None) -> bytes:
        """Read a chunk of a file, or a list of files.

        job: For outputs that stay on a worker (kept of a run): the job. Empty: the masters have the
            chunk.
        rank: With job: the run's rank.
        attempt: With job: the run's attempt.
        """
        return await self._call(read_bytes, "GET", f"/api/v1/chunks/{quote(hash)}", job=job,
                                rank=rank, attempt=attempt)

    async def put_chunks(self, data: bytes) -> str:
        """Store several small chunks, as putChunk does."""
        return await self._call(read_text, "POST", "/api/v1/chunks", data=data)

    async def get_chunks(self, *, hashes: str | None = None) -> bytes:
        """Read several chunks, which the master does not check.

        hashes: Hashes of up to 32 chunks, with commas between them. The answer ends before the
            first chunk that does not fit or cannot be read. The caller must check each chunk, and
            asks getChunk for one that is wrong or missing.
        """
        return await self._call(read_bytes, "GET", "/api/v1/chunks", hashes=hashes)

    async def add_plugin(self, *, name: str, key: str) -> PluginAdmission:
        """Admit a process of a plugin, which serves endpoints of its own.

        name: The plugin: lower-case letters, digits and -.
        key: Public key of the process.
        """
        return await self._call(PluginAdmission.read, "POST", "/api/v1/plugins", name=name, key=key)

    async def list_plugins(self, *, stale: bool | None = None) -> PluginList:
        """List the processes of all plugins, as this master sees them.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(PluginList.read, "GET", "/api/v1/plugins", stale=stale)

    async def remove_plugin(self, name: str, *, key: str | None = None) -> PluginKey:
        """Revoke a key of a plugin, or all its keys.

        key: Remove only this key. Not set: all keys of the plugin.
        """
        return await self._call(PluginKey.read, "POST", f"/api/v1/plugins/{quote(name)}/remove",
                                key=key)

    async def create_backup(self, *, stale: bool | None = None) -> Backup:
        """Back up the ledger, with everything that was done before the call.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(Backup.read, "POST", "/api/v1/backups", stale=stale)

    async def read_backup(self, backup_id: str, *, stale: bool | None = None,
                          offset: int | str | None = None) -> bytes:
        """Read up to 64 KiB of a backup; nothing after its end.

        stale: Answer with what this master has, even if other masters know more.
        offset: Where to begin. (bytes)
        """
        return await self._call(read_bytes, "GET", f"/api/v1/backups/{quote(backup_id)}",
                                stale=stale, offset=offset)

    async def livez(self) -> str:
        """Check that this master answers."""
        return await self._call(read_text, "GET", "/livez")

    async def readyz(self) -> str:
        """Check that this master knows a leader; 503 if it does not."""
        return await self._call(read_text, "GET", "/readyz")

    async def healthz(self) -> str:
        """The same as readyz."""
        return await self._call(read_text, "GET", "/healthz")

    async def read_metrics(self) -> str:
        """Read this master's metrics, in the text format of Prometheus."""
        return await self._call(read_text, "GET", "/metrics")

    async def read_worker_metrics(self, worker_id: str, *, stale: bool | None = None) -> str:
        """Read a worker's metrics, in the text format of Prometheus.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(read_text, "GET", f"/api/v1/workers/{quote(worker_id)}/metrics",
                                stale=stale)

    async def list_scrape_targets(self, *, stale: bool | None = None) -> dict[str, Any]:
        """List where Prometheus finds the metrics of all nodes, for its http_sd_configs.

        stale: Answer with what this master has, even if other masters know more.
        """
        return await self._call(read_json, "GET", "/api/v1/scrape-targets", stale=stale)

    async def read_description(self) -> dict[str, Any]:
        """Read this description."""
        return await self._call(read_json, "GET", "/openapi.json")
