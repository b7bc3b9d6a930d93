"""The records of the API: dataclasses with the fields that the masters send.

Made by bindings/python/generate from the description of the API. Do not edit.
"""

from __future__ import annotations

from base64 import b64decode
from dataclasses import dataclass, field
from typing import Literal

from nexus._client.records import Content, Record

MasterStatusRole = Literal["unknown", "follower", "leader", "refused"]
RaftPeerViewState = Literal["probe", "replicate", "snapshot"]
RaftViewRole = Literal["follower", "pre-candidate", "candidate", "leader"]
EventTopic = Literal["job", "rank", "worker", "master", "anomaly", "site", "scaling"]
AggregationCodec = Literal["auto", "none", "bfloat16", "float16", "int8", "int4", "top_k", "int2"]
AggregationOptimizer = Literal["sgd", "nesterov", "adam", "adamw"]
AggregationNonFinite = Literal["pass", "zero", "reject"]
DilocoOptionsBuffers = Literal["mean", "local"]
JobSpecPlacement = Literal["pack", "spread"]
JobSpecLaunch = Literal["plain", "torchrun"]
JobSpecPrefer = Literal["fast", "cheap"]
JobInfoPhase = Literal["queued", "running", "restarting", "recovering", "stopping", "succeeded",
                       "failed", "cancelled", "timed_out"]
TaskPhase = Literal["waiting", "assigned", "running", "succeeded", "failed", "stopped"]
ShardPhase = Literal["waiting", "assigned", "ready"]
WorkerRefState = Literal["active", "draining", "lost", "unreachable"]
HopTrafficHop = Literal["within_worker", "between_workers"]
HopTrafficCodec = Literal["auto", "none", "bfloat16", "float16", "int8", "int4", "top_k"]
ProtectionSandbox = Literal["unknown", "none", "landlock", "namespaces"]
WorkerPathKind = Literal["none", "direct", "proxy", "dialled_back", "via_worker", "via_master"]
DrillPhase = Literal["cutting", "recovering", "recovered", "failed"]
MasterInfoRole = Literal["voter", "learner"]
CallerInfoRole = Literal["none", "joiner", "viewer", "submitter", "operator", "admin"]


@dataclass
class MasterStatus(Record):
    """A master and how it is."""

    name: str = ""
    """Name."""
    role: MasterStatusRole = "unknown"
    """Whether it leads."""
    reachable: bool = False
    """The answering master has received a message from it within the last seconds."""
    applied: int = 0
    """Applied index of its ledger, as last reported."""
    endpoint: str = ""
    """tcp://ADDRESS:PORT of its link."""
    api: str = ""
    """https://ADDRESS:PORT of its API."""
    key: str = ""
    """Its public key."""
    grpc: str = ""
    """ADDRESS:PORT of its gRPC API; empty: not known yet."""


@dataclass
class WorkerCounts(Record):
    """Workers by state."""

    total: int = 0
    """Workers that have joined."""
    alive: int = 0
    """Workers that send heartbeats."""
    active: int = 0
    """In state active."""
    draining: int = 0
    """In state draining."""
    lost: int = 0
    """In state lost."""
    unreachable: int = 0
    """In state unreachable: they fell silent together, and the network is suspected."""


@dataclass
class JobCounts(Record):
    """Jobs by phase."""

    total: int = 0
    """All jobs."""
    queued: int = 0
    """In phase queued."""
    running: int = 0
    """In phase running."""
    restarting: int = 0
    """In phase restarting."""
    recovering: int = 0
    """In phase recovering."""
    stopping: int = 0
    """In phase stopping."""
    succeeded: int = 0
    """In phase succeeded."""
    failed: int = 0
    """In phase failed."""
    cancelled: int = 0
    """In phase cancelled."""
    timed_out: int = 0
    """In phase timed_out."""


@dataclass
class SiteResources(Record):
    """Resources of several workers together."""

    cpu: float = 0.0
    """CPU cores."""
    memory: int = 0
    """Memory. (bytes)"""
    gpus: int = 0
    """GPUs."""


@dataclass
class ClusterStatus(Record):
    """A summary of the cluster."""

    answered_by: str = ""
    """Name of the master that answers."""
    version: str = ""
    """Its version of Nexus."""
    leader: str = ""
    """Name of the leading master; empty: none is known."""
    message: str = ""
    """Why none is known; empty: one is."""
    term: int = 0
    """Raft term."""
    commit: int = 0
    """Raft commit index."""
    applied: int = 0
    """Applied index of the answering master's ledger."""
    masters: list[MasterStatus] = field(default_factory=list)
    """All masters."""
    workers: WorkerCounts = field(default_factory=WorkerCounts)
    """How many workers."""
    jobs: JobCounts = field(default_factory=JobCounts)
    """How many jobs."""
    resources: SiteResources = field(default_factory=SiteResources)
    """What the active workers offer."""
    free: SiteResources = field(default_factory=SiteResources)
    """What no rank claims of that."""
    refused: list[str] = field(default_factory=list)
    """One line for each node whose release does not work with that of the answering master; 64
    at most."""

    _converters = dict(masters=MasterStatus.from_json, workers=WorkerCounts.from_json,
                       jobs=JobCounts.from_json, resources=SiteResources.from_json,
                       free=SiteResources.from_json)


@dataclass
class RaftPeerView(Record):
    """A master, as the leader sees it."""

    key: str = ""
    """Which master."""
    name: str = ""
    """Its name, if the answer comes from the API."""
    state: RaftPeerViewState = "probe"
    """How it is supplied: probe, replicate, snapshot."""
    active: bool = False
    """Heard of lately: within a second, or two election timeouts."""
    learner: bool = False
    """Gets everything, decides nothing."""
    match: int = 0
    """Last log index on its disk."""
    lag: int = 0
    """Entries that it lacks."""
    next: int = 0
    """The next entry to send."""
    in_flight: int = 0
    """Messages that it has not answered."""
    in_flight_bytes: int = 0
    """Entries in them. (bytes)"""
    round_trip_us: int = 0
    """Of the last 256 measured heartbeats: p50. 0: not measured. None counts for more than the
    election timeout. (us)"""
    round_trip_p99_us: int = 0
    """p99. (us)"""
    last_contact_ms: int = 0
    """Since its last answer to a heartbeat; -1: never. (ms)"""
    refused: bool = False
    """Its log is not the one that the cluster knows, so its messages are ignored."""


@dataclass
class RaftView(Record):
    """The Raft state of a master."""

    role: RaftViewRole = "follower"
    """follower, pre-candidate, candidate, leader."""
    term: int = 0
    """Its term."""
    leader: str = ""
    """The leader that it knows; zero: none."""
    voter: bool = False
    """It votes."""
    first: int = 0
    """First entry of its log."""
    last: int = 0
    """Last entry of its log."""
    durable: int = 0
    """Last log index on disk."""
    commit: int = 0
    """The commit index that it knows."""
    applied: int = 0
    """The last applied log index."""
    snapshot: int = 0
    """What its durable copy of the ledger covers."""
    uncommitted_bytes: int = 0
    """Proposals that wait for a majority's disks. (bytes)"""
    waiting: int = 0
    """Commands and reads of other masters that wait on this one."""
    election_timeout_ms: int = 0
    """Silence after which it campaigns, up to twice that. (ms)"""
    heartbeat_ms: int = 0
    """Leader: between its heartbeats. (ms)"""
    flush_last_us: int = 0
    """Its disk's last flush. (us)"""
    flush_p50_us: int = 0
    """p50 of the last 256. (us)"""
    flush_p99_us: int = 0
    """p99 of them. (us)"""
    log_used_bytes: int = 0
    """Of the log's map. (bytes)"""
    log_limit_bytes: int = 0
    """At 80 % of it, proposals are refused. (bytes)"""
    ledger_used_bytes: int = 0
    """Of the ledger's map. (bytes)"""
    ledger_limit_bytes: int = 0
    """And its size. (bytes)"""
    incarnation: int = 0
    """Of its log, drawn when that was made."""
    refused: str = ""
    """Why the others refuse it, and what to do; empty: they don't."""
    refusals: int = 0
    """Messages of other masters that it dropped because their log is not the one that is known."""
    elections: int = 0
    """Its campaigns since its start."""
    anomalies: int = 0
    """Messages that made no sense."""
    disk_stalls: int = 0
    """Leaderships given up because its disk hung."""
    peers: list[RaftPeerView] = field(default_factory=list)
    """Leader: the others."""
    damaged: int = 0
    """Lowest entry of its log that can't be read, 0: none. Until that is fetched it doesn't vote
    or lead."""

    _converters = dict(peers=RaftPeerView.from_json)


@dataclass
class RaftMaster(Record):
    """Consensus, as one master sees it."""

    name: str = ""
    """Name."""
    key: str = ""
    """Its key."""
    leader: str = ""
    """The leader that it knows; empty: none."""
    answered: bool = False
    """It said how it sees the group; if not, view is empty."""
    view: RaftView = field(default_factory=RaftView)
    """What it said."""

    _converters = dict(view=RaftView.from_json)


@dataclass
class RaftOverview(Record):
    """Consensus, as all masters see it."""

    answered_by: str = ""
    """Name of the master that asked them all."""
    message: str = ""
    """Why it knows no leader; empty: it knows one."""
    masters: list[RaftMaster] = field(default_factory=list)
    """All masters."""

    _converters = dict(masters=RaftMaster.from_json)


@dataclass
class RootInfo(Record):
    """A root key, without its secret."""

    number: int = 0
    """1 for the cluster's first root."""
    state: str = ""
    """current, trusted or retired."""
    key: str = ""
    """Its public key."""
    created_ms: int = 0
    """When it was created; 0: with the cluster. (ms since 1970)"""
    retired_ms: int = 0
    """When it was retired; 0: it is not. (ms since 1970)"""


@dataclass
class RootNeed(Record):
    """Something that does not have the current root key yet."""

    kind: str = ""
    """master, worker, secrets, join tokens or invitation."""
    name: str = ""
    """Of a node; otherwise how many there are."""
    reason: str = ""
    """Why it still has a former root, and what a retirement means for it."""
    soon: bool = False
    """This should end by itself within seconds."""


@dataclass
class RootStatus(Record):
    """The root keys, and what still needs a former one."""

    roots: list[RootInfo] = field(default_factory=list)
    """Oldest first."""
    needs: list[RootNeed] = field(default_factory=list)
    """What does not have the current root yet; at most 1000."""
    need_count: int = 0
    """How many there are in all."""

    _converters = dict(roots=RootInfo.from_json, needs=RootNeed.from_json)


@dataclass
class RootPrepare(Record):
    """How to replace the root key."""

    force: bool = False
    """Also if this master lacks the secret of the current root, because it is lost. Workers
    cannot check such a root."""


@dataclass
class RootRetirement(Record):
    """How to retire former root keys."""

    force: bool = False
    """Also if something still needs a former root."""


@dataclass
class Event(Record):
    """What has happened."""

    index: int = 0
    """Log index. Several events can have the same one."""
    time_ms: int = 0
    """When."""
    topic: EventTopic = "job"
    """What the event is about."""
    name: str = ""
    """The job, the worker, the master or the site; of an anomaly, its subject."""
    rank: int = 0
    """The rank; -1: it is not about a rank."""
    state: str = ""
    """The new phase or state; of an anomaly, its rule."""
    message: str = ""
    """Why."""


@dataclass
class EventList(Record):
    """What has happened."""

    events: list[Event] = field(default_factory=list)
    """In the order in which they happened."""
    next: int = 0
    """Where to continue: the after of the next request."""

    _converters = dict(events=Event.from_json)


@dataclass
class Anomaly(Record):
    """Something unusual in the traffic or the connections of the cluster."""

    rule: str = ""
    """unexplained_traffic, guessing, new_place, worse_path or flapping. Later releases may have
    more."""
    subject: str = ""
    """The site that sends, the address that guesses, or the node."""
    time_ms: int = 0
    """When it was raised. (ms since 1970)"""
    message: str = ""
    """What was seen, and what to check."""


@dataclass
class AnomalyList(Record):
    """Anomalies."""

    anomalies: list[Anomaly] = field(default_factory=list)
    """The newest first."""
    note: str = ""
    """Always empty."""

    _converters = dict(anomalies=Anomaly.from_json)


@dataclass
class AuditEntry(Record):
    """A change or a refusal."""

    number: int = 0
    """1, 2, 3 ..."""
    index: int = 0
    """Log index."""
    time_ms: int = 0
    """When the master received the request. (ms since 1970)"""
    user: str = ""
    """Name of the token or of the certificate; empty: none was valid."""
    role: str = ""
    """Role of the user."""
    address: str = ""
    """Address of the client."""
    operation: str = ""
    """Name of the operation: submitJob."""
    target: str = ""
    """The job, worker, master, key ... that it is about."""
    result: str = ""
    """done, or the error: denied, conflict ..."""
    text: str = ""
    """What it returned, such as the id of a job; or the error."""
    count: int = 0
    """How many such requests. Refusals that repeat are one entry."""


@dataclass
class AuditList(Record):
    """Entries of the audit."""

    entries: list[AuditEntry] = field(default_factory=list)
    """By number."""
    next: int = 0
    """Where to continue: the after of the next request. Filters can make a page short, even
    empty, before the end."""

    _converters = dict(entries=AuditEntry.from_json)


@dataclass
class AuditCheckpoint(Record):
    """What a node knows of the audit."""

    node: str = ""
    """master or worker."""
    name: str = ""
    """Its name."""
    answers: bool = False
    """It has answered within 2 seconds."""
    size: int = 0
    """Number of entries that it knows."""
    root: str = ""
    """The root of the hash tree of these entries."""
    restored: int = 0
    """The log index at which the masters were restored from a backup; 0: never."""
    fault: str = ""
    """Which master has another audit, as a worker has found out; empty: none."""


@dataclass
class AuditCheckpoints(Record):
    """What the nodes know of the audit."""

    checkpoints: list[AuditCheckpoint] = field(default_factory=list)
    """Of all masters, and of 256 workers at most."""

    _converters = dict(checkpoints=AuditCheckpoint.from_json)


@dataclass
class AuditProof(Record):
    """A proof that the audit continues an older one."""

    known: int = 0
    """Number of entries that the proof begins with: as asked for, or the multiple of 64 below if
    the entries after that are not kept any more."""
    size: int = 0
    """Number of entries that it ends with."""
    root: str = ""
    """The root of the hash tree of these entries."""
    hashes: bytes = b""
    """Hashes of the subtrees between both, from left to right: 32 bytes each."""
    restored: int = 0
    """The log index at which the masters were restored from a backup; 0: never."""

    _converters = dict(hashes=b64decode)


@dataclass
class Resources(Record):
    """CPU, memory and GPUs."""

    cpu: float = 0.0
    """CPU cores. (cores)"""
    memory: int = 0
    """Memory; 0: no claim. (bytes)"""
    gpus: int = 0
    """GPUs."""


@dataclass
class Gang(Record):
    """How many ranks run together."""

    min: int = 0
    """Ranks that must run together: all of them or none. An elastic job waits while it has
    fewer."""
    max: int = 0
    """Ranks at most; 0: as many as min. An elastic job needs it."""
    elastic: bool = False
    """true: the job grows and shrinks between min and max while it runs; with launch: torchrun,
    all ranks restart for that. false: its size is fixed when it starts."""


@dataclass
class RestartPolicy(Record):
    """What happens when a rank fails."""

    attempts: int = 0
    """Failures of the application that are forgiven, per rank; with launch: torchrun, for all
    ranks together. The loss of a worker or of a path costs none."""
    delay: int = 0
    """Wait before the first restart, at least 100 ms. It doubles with each failure, up to a
    minute, and starts again after a run of 10 minutes. (ms)"""
    replace_lost: bool = False
    """true: when a worker is lost, its ranks and aggregators start again on other workers with
    free resources. false: they wait until the worker returns, and a rank that keeps failing
    stays on its worker."""


@dataclass
class StopPolicy(Record):
    """How a rank is stopped."""

    signal: str = ""
    """Signal that asks every process of a rank to stop: TERM, INT, HUP, USR1, USR2."""
    grace: int = 0
    """Time that they have until the last one has ended; then they are killed. (ms)"""


@dataclass
class Aggregation(Record):
    """Sharded gradient aggregation."""

    shards: int = 0
    """Aggregators that share the parameters; 0: the job needs none."""
    chunk_size: int = 0
    """Size of the pieces that travel. (bytes)"""
    learning_rate: float = 0.0
    """Of the aggregators' SGD, unless the program says otherwise."""
    momentum: float = 0.0
    """Of the aggregators' SGD."""
    weight_decay: float = 0.0
    """Of the aggregators' SGD."""
    replicas: int = 0
    """Copies of each aggregator, on different workers if there are enough. With 2, the loss of
    any worker costs neither parameters nor the optimizer's state."""
    codec: AggregationCodec = "auto"
    """How gradients are encoded on connections between workers. auto: without loss, unless the
    link is too slow for that. Tensors under 64 KiB are sent as they are, unless a call names a
    codec. With int2, all calls but merges use int4."""
    exact: bool = False
    """true: the sums have the same bits on whatever workers the ranks run. Costs traffic,
    because the sums of each worker are not formed there."""
    quorum: int = 0
    """Ranks that complete an update of the parameters; the others contribute to a later one.
    Collectives wait for all ranks. 0: all."""
    grace: int = 0
    """How long an update with a quorum waits for the other ranks. (ms)"""
    optimizer: AggregationOptimizer = "sgd"
    """What the aggregators do with the mean gradient, unless the program says otherwise."""
    non_finite: AggregationNonFinite = "pass"
    """What happens with NaN and infinity in a gradient."""
    verify: int = 0
    """Compare the parameters of all ranks after every so many updates, and fail if they differ.
    0: never."""
    int2: bool = False
    """With the codec int4: the codec is int2. gRPC and stored jobs say it in this way. JSON
    names int2 in codec instead."""


@dataclass
class CheckpointPolicy(Record):
    """Checkpoints."""

    dir: str = ""
    """Directory in which the job gets a folder for its checkpoints; empty: checkpoints/ in the
    rank's own directory."""
    keep: int = 0
    """Checkpoints of each series that are copied at least, and files of nexus_checkpoint_save
    that are kept per rank."""
    copy: list[str] = field(default_factory=list)
    """Files, folders or shell patterns in the rank's own directory. They are copied to the
    masters, and a restarted rank finds them as if all ranks had shared a disk. Empty:
    checkpoints, if the job has no checkpoint.dir."""


@dataclass
class Constraints(Record):
    """Which workers and GPUs a job accepts."""

    labels: dict[str, str] = field(default_factory=dict)
    """Ranks and aggregators run only on workers that have all these labels with these values."""
    gpu_models: list[str] = field(default_factory=list)
    """Each GPU of a rank has one of these models. A part of the name is enough, in any case:
    A100."""
    gpu_memory: int = 0
    """Each GPU of a rank has at least this much memory. (bytes)"""
    workers: list[str] = field(default_factory=list)
    """Names of the workers that the job trusts. No other one gets its ranks, aggregators or
    secrets; empty: all."""


@dataclass
class DilocoOptions(Record):
    """The options of DiLoCo."""

    every: int = 0
    """Steps of the optimizer between two exchanges; 0: Nexus chooses them from measured times."""
    overlap: int = 0
    """Steps that the ranks train while an exchange runs in the background; -1: Nexus chooses."""
    outer_lr: float = 0.0
    """Constant rate of the outer optimizer; 0: Nexus chooses."""
    outer_momentum: float = 0.0
    """Its constant momentum, at least 0 and less than 1; -1: Nexus chooses."""
    codec: AggregationCodec = "auto"
    """How parameters are encoded on the way to other workers. auto: as aggregation.codec says."""
    buffers: DilocoOptionsBuffers = "mean"
    """mean: floating-point buffers are averaged in each exchange. local: each rank keeps its
    own."""
    int2: bool = False
    """With the codec int4: the codec is int2. gRPC and stored jobs say it in this way. JSON
    names int2 in codec instead."""


@dataclass
class JobSpec(Record):
    """A job as its user submits it."""

    name: str = ""
    """Lower-case letters, digits and dashes; begins with a letter."""
    command: list[str] = field(default_factory=list)
    """The program and its arguments. No shell looks at a list; one text is a command line of the
    shell."""
    env: dict[str, str] = field(default_factory=dict)
    """Environment variables. Viewers see *** in place of each value."""
    workdir: str = ""
    """Working directory; empty: one of the task's own."""
    resources: Resources = field(default_factory=Resources)
    """What each rank needs."""
    gang: Gang = field(default_factory=Gang)
    """How many ranks."""
    priority: int = 0
    """Higher goes first. A job that waits gains one point a minute, 100 at most."""
    sites: list[str] = field(default_factory=list)
    """Sites that may be used; empty: all."""
    placement: JobSpecPlacement = "spread"
    """Ranks on few workers or on many. A job that itself says spread is also spread over sites."""
    restart: RestartPolicy = field(default_factory=RestartPolicy)
    """What happens when a rank fails."""
    stop: StopPolicy = field(default_factory=StopPolicy)
    """How a rank is stopped."""
    max_runtime: int = 0
    """The job is stopped after running this long; 0: never. (ms)"""
    aggregation: Aggregation = field(default_factory=Aggregation)
    """Sharded gradient aggregation."""
    checkpoint: CheckpointPolicy = field(default_factory=CheckpointPolicy)
    """Checkpoints."""
    labels: dict[str, str] = field(default_factory=dict)
    """Free text for users and programs. See also launch."""
    files: list[str] = field(default_factory=list)
    """Files and folders that travel with the job, relative to the job file. Each rank finds them
    in its working directory."""
    bundle: str = ""
    """The name of the stored files. `nexus job submit` sets it after it has sent the files.
    Viewers do not see it, because it is enough to read the files."""
    outputs: list[str] = field(default_factory=list)
    """Files, folders or shell patterns, relative to the working directory. They are stored on
    the masters when a rank ends. Empty: what rank 0 has written, at the end of the job. Not with
    workdir."""
    launch: JobSpecLaunch = "plain"
    """torchrun: the ranks get the variables of PyTorch's torchrun, and restart together. They
    run at one site, unless the label backend is nexus."""
    requirements: str = ""
    """A requirements.txt or pyproject.toml among the files. Each worker builds a virtual
    environment from it, in which the ranks run."""
    setup: list[str] = field(default_factory=list)
    """A command that each worker runs once before the ranks, for example a download. Written as
    command is."""
    secrets: list[str] = field(default_factory=list)
    """Names of secrets of the job's owner. Each becomes an environment variable."""
    prefer: JobSpecPrefer = "fast"
    """Which site the job gets: the one with the shortest round trips, or the one where its ranks
    cost least."""
    near: str = ""
    """A site. The job runs there, or else at the site with the shortest round trip to it. It
    counts before prefer."""
    across_sites: bool = False
    """true: the ranks are spread over sites, although they fit into one. It is true if the job
    itself says placement: spread and leaves this field out."""
    constraints: Constraints = field(default_factory=Constraints)
    """Which workers and GPUs the job accepts."""
    after: list[str] = field(default_factory=list)
    """IDs of jobs or arrays. The job starts after all of them have succeeded, and is cancelled
    if one does not."""
    after_any: list[str] = field(default_factory=list)
    """IDs of jobs or arrays. The job starts after all of them have ended in any way."""
    after_failure: list[str] = field(default_factory=list)
    """IDs of jobs or arrays. The job starts after all of them have failed or timed out, and is
    cancelled if one ends in another way."""
    array: str = ""
    """Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the end, at
    most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX."""
    preemptible: bool = False
    """true: a job of a higher priority may stop it. It returns to the queue, continues from its
    checkpoints, and loses no attempt."""
    setup_timeout: int = 0
    """The set-up of a rank fails if its requirements and its setup command take longer than
    this; 0: never. (ms)"""
    processes: str = ""
    """A number, or gpu for one for each GPU of the rank: the worker starts the command so many
    times in each rank, as torchrun --standalone does. Empty: once, without the variables of
    torchrun."""
    max_gpus: int = 0
    """In an elastic job: each rank takes the free GPUs of its worker, from resources.gpus up to
    this number. 0: it takes resources.gpus."""
    image: str = ""
    """An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime. The
    secret REGISTRY_LOGIN has USER:PASSWORD for its registry."""
    hang_timeout: int = 0
    """A rank is restarted if it does nothing for so long while the others wait for it; 0: never.
    (ms)"""
    diloco: bool = False
    """true: the Trainer of Hugging Face or Lightning that the command makes trains one model on
    all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer joins."""
    diloco_options: DilocoOptions = field(default_factory=DilocoOptions)
    """With diloco: the arguments of nexus.torch.diloco."""
    resume: str = ""
    """ID of an ended job. This job begins with its model and its checkpoints, and gets those of
    its variables that env lacks. `nexus job resume` sets it."""
    resume_at: int = 0
    """With resume: the progress of the model to begin with; -1: the newest."""

    _converters = dict(resources=Resources.from_json, gang=Gang.from_json,
                       restart=RestartPolicy.from_json, stop=StopPolicy.from_json,
                       aggregation=Aggregation.from_json, checkpoint=CheckpointPolicy.from_json,
                       constraints=Constraints.from_json, diloco_options=DilocoOptions.from_json)


@dataclass
class JobStall(Record):
    """What a job waits for."""

    reason: str = ""
    """NoPath or WorkerUnreachable; empty: the job does not wait for the network."""
    message: str = ""
    """Who cannot reach whom, and what to do."""


@dataclass
class ModelSize(Record):
    """The size of the model that a job trains."""

    parameters: int = 0
    """Elements that the ranks exchange; 0: not known, or few."""
    merges: bool = False
    """true: the aggregators keep them, and merge the ranks' models. false: they add gradients."""
    is_pinned: bool = False
    """true: the aggregators of a fixed job do not move to better workers, because that would
    change the bits of its result."""


@dataclass
class FormerCopy(Record):
    """The checkpoints of a rank of a former job."""

    rank: int = 0
    """The rank that has written them."""
    bundle: str = ""
    """The bundle with its checkpoints."""
    age: int = 0
    """1: of the job that was resumed, or of this job's last size. 2: of the job or size before
    that, and so on."""


@dataclass
class JobOrigin(Record):
    """What a resumed job begins with."""

    progress: int = 0
    """Of the model; -1: it has none."""
    saved_ms: int = 0
    """When that model was saved, or else the newest checkpoint. (ms since 1970)"""
    copies: list[FormerCopy] = field(default_factory=list)
    """The checkpoints of former jobs and sizes, the oldest first."""

    _converters = dict(copies=FormerCopy.from_json)


@dataclass
class JobResizing(Record):
    """The size of a job that changes it by restarts."""

    size: int = 0
    """Its ranks now; 0: it has not started."""
    change: str = ""
    """How and why the size has last changed; empty: never."""
    room: int = 0
    """How many ranks would fit; 0: no more than it has."""
    room_clock_ms: int = 0
    """With room: since when more ranks fit. (ms of the cluster clock)"""
    delay: str = ""
    """With room: why it does not grow yet."""
    opens: bool = False
    """When all ranks have stopped, it is placed again."""
    begun_clock_ms: int = 0
    """When its last start began. (ms of the cluster clock)"""
    first_saved_clock_ms: int = 0
    """When the masters got the first checkpoint of rank 0 since then; 0: not yet. (ms of the
    cluster clock)"""
    saved_clock_ms: int = 0
    """When they got the newest one. (ms of the cluster clock)"""
    interval_ms: int = 0
    """Time between the last two; 0: unknown. (ms)"""
    grown_from: int = 0
    """Its size before it last restarted to grow."""
    setbacks: int = 0
    """Such restarts in a row after which no larger size has lasted for 10 minutes."""


@dataclass
class Trained(Record):
    """How far a training has got."""

    progress: int = 0
    """As run.progress counts; 0: not known."""
    common: int = 0
    """The model of the last exchange has at least this progress; 0: not known."""
    step_ms: int = 0
    """When that step was: in a job on the cluster clock, in a report the time since then. (ms)"""


@dataclass
class JobInfo(Record):
    """A job as the cluster keeps it."""

    id: str = ""
    """NAME-NUMBER, after a restore NAME-TAG-NUMBER. Numbers grow with the cluster's jobs."""
    spec: JobSpec = field(default_factory=JobSpec)
    """As submitted."""
    phase: JobInfoPhase = "queued"
    """Where it is in its life."""
    reason: str = ""
    """The reason for the phase: one word, for programs."""
    message: str = ""
    """The reason as a sentence with figures, for users."""
    ending: JobInfoPhase = "queued"
    """While stopping: the phase that it will end in."""
    epoch: int = 0
    """Membership epoch. Grows when a rank or an aggregator gets another worker."""
    number: int = 0
    """Order of submission."""
    submitted_ms: int = 0
    """When it was submitted. (ms since 1970)"""
    started_ms: int = 0
    """When it was first placed; 0: never. (ms since 1970)"""
    ended_ms: int = 0
    """When it ended; 0: it has not. (ms since 1970)"""
    started_clock_ms: int = 0
    """When it was first placed; 0: never. (ms of the cluster clock)"""
    waiting_clock_ms: int = 0
    """Since when it waits for a place; 0: it does not wait. (ms of the cluster clock)"""
    restarts: int = 0
    """With launch: torchrun: how many times all ranks were started again. It is the attempt of
    each rank that is not stopping."""
    rendezvous_port: int = 0
    """With launch: torchrun: the port at rank 0 where the ranks find each other; 0: none now."""
    ended_clock_ms: int = 0
    """When it ended; 0: it has not. (ms of the cluster clock)"""
    owner: str = ""
    """Name of the token with which it was submitted; empty: unknown. A submitter may stop its
    own jobs."""
    stall: JobStall = field(default_factory=JobStall)
    """Why it waits for the network. Meanwhile it is recovering."""
    preparing_clock_ms: int = 0
    """Since when a rank of it is preparing; 0: none is. (ms of the cluster clock)"""
    preparation_ms: int = 0
    """How long ranks were preparing before that. max_runtime does not count this time. (ms)"""
    blocked: bool = False
    """It waits for other jobs (after) or for the limit of its array. Meanwhile it is queued, but
    asks for no resources."""
    array_id: str = ""
    """The array that it is a member of; empty: none."""
    array_index: int = 0
    """Its index in that array."""
    yields_to: str = ""
    """The job for which it was preempted, or the word aggregators if its model needs other ones,
    until it starts again; else empty."""
    preemptions: int = 0
    """How many times it was preempted."""
    preempted_ms: int = 0
    """How long it was queued after preemptions. max_runtime does not count this time. (ms)"""
    waited_ms: int = 0
    """How long it was queued before its starts. If it must wait again, it keeps that age. (ms)"""
    counted_ranks: int = 0
    """Its ranks that count for its owner's quota; 0 until a user has got a setting."""
    purged_ms: int = 0
    """When its files, outputs and checkpoints were deleted by a purge; 0: they were not. (ms
    since 1970)"""
    purged_by: str = ""
    """The user that has purged it."""
    counted_extra_gpus: int = 0
    """The GPUs that its counted_ranks have above resources.gpus."""
    model: ModelSize = field(default_factory=ModelSize)
    """The largest model that a rank has announced."""
    shard_memory: int = 0
    """What each aggregator and each second copy claims of its worker for that model; 0: nothing.
    (bytes)"""
    moved_clock_ms: int = 0
    """When an aggregator last began to move to a worker that has joined; 0: never. (ms of the
    cluster clock)"""
    image_digest: str = ""
    """sha256:... of its image, as the first worker has pulled it. All ranks get this one."""
    keeps_models: bool = False
    """When it was submitted, all masters had a release that keeps models."""
    model_wanted: int = 0
    """Number of the request for a fresh model that waits; 0: none does."""
    origin: JobOrigin = field(default_factory=JobOrigin)
    """With resume, or after a change of its size: what it begins with."""
    resizing: JobResizing = field(default_factory=JobResizing)
    """With launch: torchrun and gang.elastic: its size."""
    oldest_release: int = 0
    """With several ranks and aggregators: the oldest release of the cluster's workers at its
    start. 5 is 0.5.0; 4 also stands for earlier ones."""
    trained: Trained = field(default_factory=Trained)
    """As its ranks have reported last. While they run, it lags by some seconds."""
    release: int = 0
    """With several ranks and aggregators: the release that its ranks run, and that their workers
    need. 7 is 0.7.0; 0: as oldest_release."""

    _converters = dict(spec=JobSpec.from_json, stall=JobStall.from_json, model=ModelSize.from_json,
                       origin=JobOrigin.from_json, resizing=JobResizing.from_json,
                       trained=Trained.from_json)


@dataclass
class PlannedSite(Record):
    """What a site would get of a job, or why it would get nothing."""

    name: str = ""
    """The site."""
    ranks: int = 0
    """Ranks that it gets."""
    room: int = 0
    """Ranks of the job that fit there now."""
    priced: bool = False
    """It has a price; else it costs 0."""
    cost_hour: float = 0.0
    """Of the ranks that it gets, for an hour. If it gets none: of as many of the job's ranks as
    fit there."""
    inside_ms: float = 0.0
    """Round trip between its workers; 0: unknown. (ms)"""
    master_ms: float = 0.0
    """Round trip to its nearest master; 0: unknown. (ms)"""
    near_ms: float = 0.0
    """Round trip to the job's site near; 0: unknown, or it is that site. (ms)"""
    reason: str = ""
    """Why it gets no ranks: NotAllowed, NoWorker, TooSmall, Busy, Near, Uplink, Distance,
    Inside, Master, Cost, Load or Name. Empty: it gets some, or nothing speaks against it."""
    message: str = ""
    """The reason with figures, for users."""


@dataclass
class PlannedWorker(Record):
    """What a worker would get of a job."""

    name: str = ""
    """The worker."""
    site: str = ""
    """Its site."""
    ranks: int = 0
    """Ranks that it gets."""
    aggregators: int = 0
    """First copies of aggregators that it gets."""
    copies: int = 0
    """Second copies that it gets."""
    gpus: int = 0
    """GPUs that these ranks get."""


@dataclass
class JobPlan(Record):
    """Where a job would run if it were submitted now."""

    starts: bool = False
    """The job would start now."""
    reason: str = ""
    """Else why it would wait, as the reason of a queued job."""
    message: str = ""
    """The reason with figures, for users."""
    ranks: int = 0
    """Ranks with which it would start."""
    cost_hour: float = 0.0
    """Of these ranks for an hour, without traffic."""
    sites: list[PlannedSite] = field(default_factory=list)
    """The sites of workers: first those that get ranks, then by name."""
    workers: list[PlannedWorker] = field(default_factory=list)
    """The workers that it would use, by site."""
    warnings: list[str] = field(default_factory=list)
    """What makes it slower, more expensive or less safe than its user may expect."""

    _converters = dict(sites=PlannedSite.from_json, workers=PlannedWorker.from_json)


@dataclass
class JobList(Record):
    """Jobs, a page at a time."""

    jobs: list[JobInfo] = field(default_factory=list)
    """In order of submission."""
    next: str = ""
    """Cursor of the next page; empty: this is the last."""
    index: int = 0
    """Log index of this state."""

    _converters = dict(jobs=JobInfo.from_json)


@dataclass
class KeptOutputs(Record):
    """Outputs that stay on their worker."""

    bundle: str = ""
    """The bundle with these files; zero: there are none. Only the worker has its chunks."""
    files: int = 0
    """Number of files."""
    bytes: int = 0
    """Their size. (bytes)"""
    until_ms: int = 0
    """How long the worker keeps them. (ms since 1970)"""
    names: str = ""
    """Their paths, the largest file first, as far as they fit into a line."""
    why: str = ""
    """The limit that they exceed."""


@dataclass
class TaskRun(Record):
    """A run of a rank on a worker."""

    attempt: int = 0
    """0 at first."""
    worker: str = ""
    """Where."""
    worker_name: str = ""
    """Its name."""
    ending: str = ""
    """Why it ended; empty: it has not."""
    not_started: bool = False
    """The worker could not start it: the program never ran."""
    outputs: str = ""
    """The bundle with its outputs; zero: none is stored."""
    counted: bool = False
    """It failed, and restart.attempts counts that."""
    kept: KeptOutputs = field(default_factory=KeptOutputs)
    """The outputs that stay on its worker."""
    memory_peak: int = 0
    """The most memory that its processes have used together; 0: not measured. While it runs,
    this lags behind by some seconds and by up to an eighth. (bytes)"""
    out_of_memory: bool = False
    """It was killed because it has exceeded resources.memory."""
    unrunnable: bool = False
    """Its program has reported a wrong argument, a syntax error, a missing module or command, or
    GPUs that it cannot use."""
    moved: bool = False
    """After this failure the rank gave up its worker, to try another one."""
    missed_gpus: bool = False
    """It has loaded PyTorch on a machine with GPUs, and its job has asked for none."""
    gpus: int = 0
    """How many GPUs it got, if the job has a range (max_gpus); else 0."""
    awaits_sizing: bool = False
    """If it announces its model, it waits until the aggregators fit."""
    gpu_fault: str = ""
    """Why its PyTorch cannot use its GPUs; empty: no such fault is known."""

    _converters = dict(kept=KeptOutputs.from_json)


@dataclass
class CheckpointCopy(Record):
    """A copy of a checkpoint on the masters."""

    bundle: str = ""
    """The bundle with its files; zero: there is no copy."""
    bytes: int = 0
    """Size of the files. (bytes)"""
    saved_ms: int = 0
    """When the rank wrote the newest file; 0: it has written none. (ms since 1970)"""
    left_out: str = ""
    """What is not copied, and why."""


@dataclass
class Standstill(Record):
    """How a rank stands still."""

    waits: bool = False
    """It has waited in a call for some time."""
    inactive: bool = False
    """It is in no call, and has done nothing for some time while other ranks wait."""
    overdue: bool = False
    """With inactive: for hang_timeout."""
    place: str = ""
    """With inactive: its innermost frames, on one line."""
    stack: str = ""
    """With inactive: the main threads of its processes. Only the job's owner and admins see it."""
    work: str = ""
    """What it does while other ranks wait, for example: computes. Empty: nothing, or unknown."""


@dataclass
class Hang(Record):
    """A rank that has kept the others waiting, and has done nothing."""

    found: bool = False
    """The rank hangs, or was killed for that."""
    killed: bool = False
    """It has reached hang_timeout."""
    attempt: int = 0
    """In which run."""
    place: str = ""
    """As of a standstill."""
    stack: str = ""
    """As of a standstill."""


@dataclass
class Task(Record):
    """A rank of a job."""

    job_id: str = ""
    """Its job."""
    rank: int = 0
    """Its rank, stable over restarts."""
    phase: TaskPhase = "waiting"
    """Where it is in its life."""
    worker: str = ""
    """Its worker's key; zero: none."""
    attempt: int = 0
    """How many times it was placed or started before."""
    key: str = ""
    """The key of its running process; zero: not running."""
    failures: int = 0
    """Failures of the application so far."""
    not_before_ms: int = 0
    """Back-off: not started again before. (ms of the cluster clock)"""
    exit_code: int = 0
    """Of its last run; 128 + n: killed by signal n."""
    reason: str = ""
    """What happened last."""
    runs: list[TaskRun] = field(default_factory=list)
    """Its runs, oldest first; the last 64."""
    bytes_pushed: int = 0
    """To the aggregators, in all runs that have ended. (bytes)"""
    bytes_pulled: int = 0
    """From the aggregators, in all runs that have ended. (bytes)"""
    consecutive_failures: int = 0
    """Failures since its last run of 10 minutes: they decide about the back-off."""
    running_clock_ms: int = 0
    """When its present run was first reported as running; 0: it was not. (ms of the cluster
    clock)"""
    lost: bool = False
    """Its worker is lost. The task may still run there, and continues if the worker returns
    before it is replaced."""
    outputs_lost: bool = False
    """The masters could not store all outputs of its last run; reason says why. The run's kept
    names those that stay on the worker."""
    gpus: list[int] = field(default_factory=list)
    """Numbers of the GPUs that it uses on its worker."""
    checkpoint: CheckpointCopy = field(default_factory=CheckpointCopy)
    """Its newest checkpoint on the masters."""
    leaving: bool = False
    """Its worker is drained, or it makes room (yields_to). The rank stops there, and its last
    checkpoint is copied. Then another worker gets it."""
    finishing: bool = False
    """Its program has succeeded, and its outputs are on their way to the masters."""
    preparing: bool = False
    """Its worker gets its files or sets up its environment; reason says which."""
    prepared: bool = False
    """It starts as soon as the other ranks are prepared, too."""
    vacant: bool = False
    """It is a rank of an elastic job that has no place now. Its phase is waiting; failed if it
    has no restart left; stopped when the job ends."""
    yields_to: str = ""
    """With leaving: the job of a higher priority that gets its resources, or its own job if rank
    0 gets them; the words aggregators or upgrade if all ranks start again. Empty: its worker is
    drained."""
    changed_clock_ms: int = 0
    """In an elastic job: when it last joined, was lost, returned or ended; 0: never. (ms of the
    cluster clock)"""
    local_rank: int = 0
    """In an elastic job: the lowest number that no other rank on its worker had when it was
    placed."""
    strikes: int = 0
    """Failures in a row that its present worker may have caused."""
    suspect: str = ""
    """The worker that it has left after such failures, until it fails again or runs well; else
    zero."""
    idle_since_ms: int = 0
    """Since when its training has made no progress, if that is unusually long; else 0. (ms since
    1970)"""
    blocked: bool = False
    """With idle_since_ms: it waits in a call, for other ranks or for aggregators."""
    standstill: Standstill = field(default_factory=Standstill)
    """Whether it waits, or does nothing."""
    hang: Hang = field(default_factory=Hang)
    """Its last hang."""
    retired: bool = False
    """Its number is beyond the present size of a job with launch: torchrun and gang.elastic. It
    is vacant, too."""

    _converters = dict(runs=TaskRun.from_json, checkpoint=CheckpointCopy.from_json,
                       standstill=Standstill.from_json, hang=Hang.from_json)


@dataclass
class Shard(Record):
    """An aggregator of a job."""

    job_id: str = ""
    """Its job."""
    index: int = 0
    """Which part of the parameters: every chunk c with c modulo aggregation.shards = index
    modulo aggregation.shards."""
    phase: ShardPhase = "waiting"
    """Where it is in its life."""
    worker: str = ""
    """Its worker's key; zero: none."""
    generation: int = 0
    """Grows each time it is placed; a new generation starts empty."""
    lost: bool = False
    """Its worker is lost. The shard may still run there, and continues if the worker returns
    before it is replaced."""
    last_worker: str = ""
    """The worker that it was placed on last: its state may be stored there."""
    leaving: bool = False
    """Its worker is drained. The shard stays there until the other copy of its part is ready."""
    preferred: bool = False
    """Of a second copy: while it is ready, the ranks use it instead of the first one."""


@dataclass
class WorkerRef(Record):
    """A worker that is named by key."""

    key: str = ""
    """Its key."""
    name: str = ""
    """Its name."""
    site: str = ""
    """Its site."""
    state: WorkerRefState = "active"
    """Its state."""
    alive: bool = False
    """It sends heartbeats."""
    removed: bool = False
    """It has left the cluster. Then it has only a key and a name, and its state is lost."""


@dataclass
class ModelTransfer(Record):
    """A rank gets the model, catches up with it, or gives it to the aggregators."""

    bytes_done: int = 0
    """So much of the model has arrived, counted without encoding. (bytes)"""
    bytes_total: int = 0
    """So much must arrive; 0: there is no transfer. (bytes)"""
    left_ms: int = 0
    """The time for the rest, at the rate so far; 0: not known yet. (ms)"""


@dataclass
class TaskTraffic(Record):
    """Bytes between a task and the aggregators."""

    rank: int = 0
    """Rank."""
    attempt: int = 0
    """Which run of it."""
    bytes_pushed: int = 0
    """To the aggregators so far. (bytes)"""
    bytes_pulled: int = 0
    """From the aggregators so far. (bytes)"""
    transfer: ModelTransfer = field(default_factory=ModelTransfer)
    """How far it is while it gets the model, catches up with it, or gives it to the aggregators."""

    _converters = dict(transfer=ModelTransfer.from_json)


@dataclass
class RankShare(Record):
    """What a rank of an elastic job has trained."""

    rank: int = 0
    """Rank."""
    worker: str = ""
    """Its worker, or the last one that it had."""
    running: bool = False
    """It runs now."""
    batches: int = 0
    """That it has trained in all its runs, with repeated ones. It reports them every 5 seconds."""
    percent: float = 0.0
    """Its part of the batches of all ranks. (%)"""
    batches_per_s: float = 0.0
    """Its speed now."""


@dataclass
class JobMembership(Record):
    """The size of an elastic job, and the shares of its ranks."""

    running: int = 0
    """Ranks that run now, on workers that are not lost."""
    min: int = 0
    """gang.min; 0: the job is not elastic."""
    max: int = 0
    """gang.max."""
    batches: int = 0
    """Of all ranks."""
    batches_per_s: float = 0.0
    """Of all ranks."""
    shares: list[RankShare] = field(default_factory=list)
    """Of the ranks that run or have trained, by rank."""

    _converters = dict(shares=RankShare.from_json)


@dataclass
class CostInfo(Record):
    """What a job has cost so far, at the prices of each moment."""

    priced: bool = False
    """The job has used a site with a price. Otherwise all costs are 0."""
    total: float = 0.0
    """The sum of ranks and traffic."""
    ranks: float = 0.0
    """The cost of the time in which its ranks had workers."""
    traffic: float = 0.0
    """The cost of its bytes between sites."""
    bytes: int = 0
    """What it has sent between sites. (bytes)"""
    per_hour: float = 0.0
    """What its ranks cost now."""


@dataclass
class SavedModel(Record):
    """A model of a training on the masters."""

    progress: int = 0
    """How far the training was, as run.progress counts."""
    saved_ms: int = 0
    """When a rank saved it. (ms since 1970)"""
    has_loss: bool = False
    """The training has told a finite loss."""
    loss: float = 0.0
    """That loss."""
    final: bool = False
    """The training had ended."""
    kind: str = ""
    """Of the training: fixed, elastic or synchronous."""
    ranks: int = 0
    """Ranks of the training."""
    bytes: int = 0
    """Size of its tensors, as they are downloaded. (bytes)"""
    stored_bytes: int = 0
    """Size of the checkpoint that contains it. (bytes)"""
    bundle: str = ""
    """The copy on the masters that has this checkpoint."""
    path: str = ""
    """Its path in that copy."""
    from_job: str = ""
    """The job that has saved it, if this job was resumed from it; else empty."""
    held_clock_ms: int = 0
    """Until when a download keeps it in the list; 0: none has. (ms of the cluster clock)"""


@dataclass
class ModelList(Record):
    """The models of a job."""

    models: list[SavedModel] = field(default_factory=list)
    """The models that the masters have, the newest last."""
    dropped: list[SavedModel] = field(default_factory=list)
    """The last ones that were dropped to make room."""
    why_dropped: str = ""
    """When and why that last happened; empty: never."""
    note: str = ""
    """Why the job has no model, or gets no newer one; else empty."""
    ended: bool = False
    """The job has ended, so no model follows."""
    requested: int = 0
    """Number of the last request for a fresh model; 0: there was none."""
    answered: int = 0
    """The newest model was saved after the requests up to this number."""
    index: int = 0
    """Log index of this state."""
    is_behind: bool = False
    """The training has got further than any model, and none is on its way. The note says how
    far, and why."""

    _converters = dict(models=SavedModel.from_json, dropped=SavedModel.from_json)


@dataclass
class JobDetail(Record):
    """A job with its ranks and aggregators."""

    job: JobInfo = field(default_factory=JobInfo)
    """The job."""
    tasks: list[Task] = field(default_factory=list)
    """By rank."""
    shards: list[Shard] = field(default_factory=list)
    """By index."""
    workers: list[WorkerRef] = field(default_factory=list)
    """The workers that tasks and shards are on."""
    traffic: list[TaskTraffic] = field(default_factory=list)
    """Bytes between running tasks and aggregators, as last reported."""
    bytes_pushed: int = 0
    """Sum of the traffic to the aggregators. (bytes)"""
    bytes_pulled: int = 0
    """Sum of the traffic from the aggregators. (bytes)"""
    index: int = 0
    """Log index of this state. To wait for the next one, ask again with this index and wait."""
    membership: JobMembership = field(default_factory=JobMembership)
    """Of an elastic job. The events of its ranks tell who joined and who left."""
    cost: CostInfo = field(default_factory=CostInfo)
    """What it has cost so far."""
    models: ModelList = field(default_factory=ModelList)
    """Its models on the masters."""
    retired: list[Task] = field(default_factory=list)
    """With launch: torchrun and gang.elastic: the ranks beyond its present size."""

    _converters = dict(job=JobInfo.from_json, tasks=Task.from_json, shards=Shard.from_json,
                       workers=WorkerRef.from_json, traffic=TaskTraffic.from_json,
                       membership=JobMembership.from_json, cost=CostInfo.from_json,
                       models=ModelList.from_json, retired=Task.from_json)


@dataclass
class ResumeRequest(Record):
    """Which job continues, and with how many ranks."""

    at: int = 0
    """The progress of one of its models; -1: the newest."""
    ranks: int = 0
    """Ranks of the new job, or with max_ranks the fewest; 0: as before."""
    max_ranks: int = 0
    """With ranks: the new job is elastic, and grows up to this number."""
    sites: list[str] = field(default_factory=list)
    """Sites that may be used; empty: as before."""


@dataclass
class ModelContents(Record):
    """What a model has, and what it lacks."""

    model: str = ""
    """The ID of the model."""
    files: list[str] = field(default_factory=list)
    """The names of the files of its folder."""
    left_out: str = ""
    """Which frozen tensors it lacks, and where they come from; empty: none."""
    folder_note: str = ""
    """What its folder lacks, and why; empty: nothing."""
    average: str = ""
    """The name of the moving average that it has; empty: none."""


@dataclass
class ModelChecksum(Record):
    """The checksum of a range of a model's file."""

    checksum: str = ""
    """The BLAKE2b-256 of the bytes from the offset."""
    length: int = 0
    """How many it covers: at most 16 MiB, and fewer if the master reads slowly. (bytes)"""


@dataclass
class JobArray(Record):
    """An array of jobs as the cluster keeps it."""

    id: str = ""
    """The ID of its first member, and -array."""
    indexes: str = ""
    """The field array of the job file."""
    first_number: int = 0
    """The number of its first member. The others follow without a gap."""
    size: int = 0
    """Number of members."""
    limit: int = 0
    """Members that may run at once; 0: all."""
    blocked: bool = False
    """It waits for other jobs (after)."""
    next: int = 0
    """This many members, from the first, are no longer blocked."""
    active: int = 0
    """Members that are not blocked and have not ended."""
    succeeded: int = 0
    """Members that have succeeded."""
    failed: int = 0
    """Members that have failed or timed out."""
    cancelled: int = 0
    """Members that were cancelled."""


@dataclass
class ArrayMember(Record):
    """A job of an array."""

    index: int = 0
    """Its index."""
    id: str = ""
    """The job's id."""
    phase: JobInfoPhase = "queued"
    """Where it is in its life."""
    reason: str = ""
    """The reason for the phase: one word."""
    message: str = ""
    """The reason as a sentence."""


@dataclass
class JobArrayDetail(Record):
    """An array of jobs and its progress."""

    array: JobArray = field(default_factory=JobArray)
    """The array."""
    phase: JobInfoPhase = "queued"
    """queued or running until all members have ended. Then succeeded if all have; else failed if
    one has failed or timed out; else cancelled."""
    owner: str = ""
    """Name of the token with which it was submitted."""
    queued: int = 0
    """Members that wait for their start."""
    running: int = 0
    """Members that have started and not ended."""
    members: list[ArrayMember] = field(default_factory=list)
    """Some members of each phase. listJobs with array lists all."""
    index: int = 0
    """Log index of this state."""

    _converters = dict(array=JobArray.from_json, members=ArrayMember.from_json)


@dataclass
class ExecRequest(Record):
    """A command to run in a rank."""

    rank: int = 0
    """The rank; -1: the first one that runs."""
    command: list[str] = field(default_factory=list)
    """The program and its arguments; none: bash, or else sh."""
    terminal: str = ""
    """The command gets a terminal, and this as TERM; empty: it gets pipes."""
    rows: int = 0
    """Height of the terminal."""
    columns: int = 0
    """Width of the terminal."""


@dataclass
class SessionTicket(Record):
    """Lets a client connect to a rank."""

    ticket: str = ""
    """Valid once, for 30 s, at the WebSocket /api/v1/tunnel of the master that has answered."""
    rank: int = 0
    """The rank."""
    attempt: int = 0
    """Its attempt."""
    worker: str = ""
    """Its worker."""


@dataclass
class ForwardRequest(Record):
    """A port of a rank."""

    rank: int = 0
    """The rank; -1: the first one that runs."""
    port: int = 0
    """A TCP port on which the rank listens."""


@dataclass
class PurgeRequest(Record):
    """Which jobs lose their files, outputs and checkpoints."""

    jobs: list[str] = field(default_factory=list)
    """IDs of jobs and arrays. Without older_than, all of them must have ended."""
    owner: str = ""
    """Instead of jobs: the ended jobs of this user."""
    older_than: int = 0
    """Only jobs that ended at least this long ago. Without jobs and owner: all such jobs that
    you may stop. (ms)"""
    dry_run: bool = False
    """Change nothing, and show what would be deleted."""
    cursor: int = 0
    """The field next of the previous answer."""


@dataclass
class PurgeResult(Record):
    """What a purge has deleted."""

    jobs: list[str] = field(default_factory=list)
    """The jobs that this request has purged."""
    bytes: int = 0
    """What the answering master has freed; the others do the same. Chunks that other jobs need
    stay. In a dry run: what getStorage counts for these jobs. (bytes)"""
    pending: bool = False
    """The master has not finished, so bytes is too low. It continues by itself."""
    purged_before: int = 0
    """Chosen jobs that were purged already."""
    unfinished: int = 0
    """Chosen jobs that are left out, because they have not ended."""
    on_workers: list[str] = field(default_factory=list)
    """Some of the outputs that did not fit on the masters. They can no longer be fetched, but
    stay on the disks of their workers."""
    next: int = 0
    """More jobs may match: repeat the request with this cursor. 0: there are none."""


@dataclass
class MetricPoint(Record):
    """A reported value."""

    name: str = ""
    """One line of text, for example train/loss."""
    step: int = 0
    """The program's step."""
    value: float = 0.0
    """The value."""
    time_ms: int = 0
    """When it was reported. (ms since 1970)"""


@dataclass
class MetricList(Record):
    """Values that a job reported."""

    job_id: str = ""
    """The job."""
    points: list[MetricPoint] = field(default_factory=list)
    """By name, then by step."""

    _converters = dict(points=MetricPoint.from_json)


@dataclass
class UsageFigures(Record):
    """What is in use of a machine or a GPU."""

    cores: float = 0.0
    """Busy CPU cores; -1: unknown, or a GPU."""
    memory: int = 0
    """Bytes of memory in use; -1: unknown."""
    busy_percent: float = 0.0
    """The part of the time in which a GPU has run a kernel; -1: unknown, or no GPU."""
    celsius: float = 0.0
    """The temperature of a GPU; -1: unknown, or no GPU."""
    steps_per_s: float = 0.0
    """Steps that a rank makes in a second; -1: unknown, or no rank."""
    exchange_percent: float = 0.0
    """The part of its time in which it waits or works for exchanges; -1: unknown, or no rank."""


@dataclass
class UsagePoint(Record):
    """The mean of some samples."""

    first_ms: int = 0
    """The time of its first sample. (ms since 1970)"""
    last_ms: int = 0
    """The time of its last sample. (ms since 1970)"""
    samples: int = 0
    """How many there were. A worker sends one every 5 seconds."""
    mean: UsageFigures = field(default_factory=UsageFigures)
    """Of these samples."""

    _converters = dict(mean=UsageFigures.from_json)


@dataclass
class UsageSeries(Record):
    """The use of a machine or a GPU over time, as a whole or by a rank."""

    job_id: str = ""
    """The job; empty: the series is about a worker's machine."""
    rank: int = 0
    """With job_id: the rank."""
    gpu: int = 0
    """Which of the rank's GPUs, from 0; or the number of a worker's GPU. -1: cores and main
    memory."""
    worker: str = ""
    """The worker that has sent the last sample."""
    gpu_index: int = 0
    """The number of the GPU on that worker; -1: no GPU."""
    memory_total: int = 0
    """Of the GPU or the machine; 0: unknown, or a rank. (bytes)"""
    now: UsageFigures = field(default_factory=UsageFigures)
    """The last sample; unknown if it is older than 30 seconds."""
    mean: UsageFigures = field(default_factory=UsageFigures)
    """Over all runs of the rank, or over a worker's last week."""
    samples: int = 0
    """How many that mean has."""
    idle_ms: int = 0
    """For how long the GPU has been less than 5 % busy, until its last sample. (ms)"""
    points: list[UsagePoint] = field(default_factory=list)
    """With history: oldest first. Older points have more samples."""
    of_ranks: bool = False
    """Without job_id: it is the sum of the ranks on the worker, not the whole machine."""

    _converters = dict(now=UsageFigures.from_json, mean=UsageFigures.from_json,
                       points=UsagePoint.from_json)


@dataclass
class UsageReport(Record):
    """What a job or a worker has used."""

    series: list[UsageSeries] = field(default_factory=list)
    """By rank and GPU. None: no sample has come, or they have expired."""
    workers: list[UsageSeries] = field(default_factory=list)
    """Of a job: the machines on which it runs now, without points."""
    idle_gpus: str = ""
    """Says that the job leaves GPUs idle; else empty."""
    sums: list[UsageSeries] = field(default_factory=list)
    """Of a worker: the cores and the memory of all its ranks together."""

    _converters = dict(series=UsageSeries.from_json, workers=UsageSeries.from_json,
                       sums=UsageSeries.from_json)


@dataclass
class RankProfile(Record):
    """What a rank does in a round."""

    rank: int = 0
    """Rank."""
    worker: str = ""
    """Its worker."""
    round_ms: float = 0.0
    """Time from one round to the next: the sum of computing, waiting and transfer. (ms)"""
    computing_ms: float = 0.0
    """Its program runs. (ms)"""
    waiting_ms: float = 0.0
    """Its program waits for the gradients of other ranks. (ms)"""
    transfer_ms: float = 0.0
    """Its program waits for the exchange itself. (ms)"""
    encoding_ms: float = 0.0
    """Processor time to prepare gradients. Can overlap with computing. (ms)"""
    decoding_ms: float = 0.0
    """Processor time to read results. Can overlap with computing. (ms)"""
    stalled_ms: int = 0
    """How long its calls have made no progress; 0: they do. (ms)"""
    waits_for: str = ""
    """With stalled_ms: whom a call of a communicator waits for, and which call; empty: none is
    open."""
    measured_ms: float = 0.0
    """The time that the next three figures cover. They also exist for communicators, which have
    no rounds. 0: none yet. (ms)"""
    blocked_percent: float = 0.0
    """Part of that time in which its program waited for calls. (%)"""
    sent_per_s: int = 0
    """What it sends each second. (bytes)"""
    received_per_s: int = 0
    """What it receives each second. (bytes)"""


@dataclass
class WorkerProfile(Record):
    """What the aggregators of a worker do in a round, and its traffic."""

    worker: str = ""
    """The worker."""
    summing_ms: float = 0.0
    """Processor time of its aggregators for sums and the optimizer. (ms)"""
    encoding_ms: float = 0.0
    """Their processor time to encode. (ms)"""
    decoding_ms: float = 0.0
    """Their processor time to decode. (ms)"""
    sent: int = 0
    """Sent to other workers, by its ranks and aggregators. (bytes)"""
    received: int = 0
    """Received from other workers. (bytes)"""
    nccl_fault: str = ""
    """Why its GPUs do not add their gradients with NCCL. Empty: they do, or it has no GPUs that
    could."""
    files_per_s: int = 0
    """Checkpoints and outputs of all its jobs that it sends to the masters each second. (bytes)"""
    logs_per_s: int = 0
    """The same for logs. (bytes)"""


@dataclass
class HopTraffic(Record):
    """Bytes of one way and codec."""

    hop: HopTrafficHop = "within_worker"
    """Which way the data took."""
    codec: HopTrafficCodec = "auto"
    """How it was encoded. auto stands for int2: read codec_name instead."""
    sent: int = 0
    """How much was sent. (bytes)"""
    received: int = 0
    """How much was received. (bytes)"""
    codec_name: str = ""
    """The name of the codec, such as int2. Later releases may have others."""


@dataclass
class PathProfile(Record):
    """Transfers between two workers."""

    worker: str = ""
    """A worker ..."""
    other: str = ""
    """... and another one."""
    chunks: int = 0
    """Chunks that were measured."""
    transfer_ms: float = 0.0
    """Mean time of a chunk on the way there and of its result on the way back. (ms)"""


@dataclass
class RankThroughput(Record):
    """The steps of a rank, and the rest of its time."""

    rank: int = 0
    """Rank."""
    worker: str = ""
    """Its worker."""
    measured_ms: float = 0.0
    """The time that its figures cover: about five minutes, or since the ranks have changed. (ms)"""
    steps_per_s: float = 0.0
    """Its steps in a second. Each of its processes counts."""
    alone_steps_per_s: float = 0.0
    """The same without the next four parts of its time, and without skipping."""
    waiting_percent: float = 0.0
    """It waits for other ranks. (%)"""
    transfer_percent: float = 0.0
    """It waits for its data on the way to the aggregators and back. (%)"""
    work_percent: float = 0.0
    """It copies, checks and saves for Nexus. (%)"""
    between_percent: float = 0.0
    """Its script does other things than steps, such as tests between epochs. (%)"""
    unmerged_percent: float = 0.0
    """The part of its steps that does not reach the common model, because its link is too slow.
    (%)"""
    needed_rate: int = 0
    """With an uplink of so many bytes a second, all its steps would count; 0: they do, or it is
    not known. (bytes)"""
    skipping_percent: float = 0.0
    """The part of its time in which it skips the steps of other ranks. (%)"""


@dataclass
class JobThroughput(Record):
    """The steps of a training, and its progress."""

    statement: str = ""
    """Whether further machines help, and what takes the rest of the time. Empty: the job does
    not run, or counts no steps."""
    progress: str = ""
    """How far it is, and the time that is left. Without a known length: its epoch and step, or
    empty."""
    machines: int = 0
    """Workers with measured ranks."""
    steps_per_s: float = 0.0
    """Of all measured ranks, without the steps that do not reach the common model."""
    factor: float = 0.0
    """These steps, divided by alone_steps_per_s of the ranks of the fastest machine; 0: the
    statement has none."""
    progress_percent: float = 0.0
    """How far it is; -1: not known. (%)"""
    end_ms: int = 0
    """When it ends at the measured speed; 0: not known. (ms since 1970)"""
    ranks: list[RankThroughput] = field(default_factory=list)
    """Those that run and are measured, by worker."""

    _converters = dict(ranks=RankThroughput.from_json)


@dataclass
class JobProfile(Record):
    """Where the time of a training goes."""

    job_id: str = ""
    """The job."""
    phase: JobInfoPhase = "queued"
    """Its phase."""
    summary: str = ""
    """What the time of a round depends on, in a sentence."""
    round_ms: float = 0.0
    """Time of a round; 0: none was measured yet. (ms)"""
    ranks: list[RankProfile] = field(default_factory=list)
    """Ranks that were measured. Those that wait least for others come first."""
    workers: list[WorkerProfile] = field(default_factory=list)
    """Their workers, and those of the aggregators."""
    traffic: list[HopTraffic] = field(default_factory=list)
    """What all of them sent, by hop and codec."""
    paths: list[PathProfile] = field(default_factory=list)
    """Pairs of workers that exchange data."""
    encoding: str = ""
    """With aggregation.codec: auto: how gradients are encoded between workers, and why. Empty:
    they are not."""
    membership: JobMembership = field(default_factory=JobMembership)
    """Of an elastic job."""
    throughput: JobThroughput = field(default_factory=JobThroughput)
    """Of a training that counts its steps, as nexus.torch does."""

    _converters = dict(ranks=RankProfile.from_json, workers=WorkerProfile.from_json,
                       traffic=HopTraffic.from_json, paths=PathProfile.from_json,
                       membership=JobMembership.from_json, throughput=JobThroughput.from_json)


@dataclass
class StackProcess(Record):
    """A process of a rank."""

    rank: int = 0
    """Its rank."""
    worker: str = ""
    """Name of its worker."""
    pid: int = 0
    """Its ID, as the job and nexus job exec see it."""
    command: str = ""
    """Its command line."""
    state: str = ""
    """State and wait channel of its main thread: sleeping in futex_wait."""
    source: str = ""
    """What has read its stack: py-spy or faulthandler; empty: nothing could."""


@dataclass
class StackGroup(Record):
    """Processes with the same stack."""

    stack: str = ""
    """Its Python threads, the main one first, each with its innermost frame first. Empty: the
    processes have the same command and state."""
    processes: list[StackProcess] = field(default_factory=list)
    """The processes with this stack, by rank."""

    _converters = dict(processes=StackProcess.from_json)


@dataclass
class StackGap(Record):
    """A rank whose stacks are missing."""

    rank: int = 0
    """Rank."""
    reason: str = ""
    """Why its processes, or some of them, are missing."""


@dataclass
class JobStacks(Record):
    """The stacks of a job."""

    groups: list[StackGroup] = field(default_factory=list)
    """Those with a stack first, and of these the smallest first."""
    missing: list[StackGap] = field(default_factory=list)
    """The ranks that are not shown whole."""

    _converters = dict(groups=StackGroup.from_json, missing=StackGap.from_json)


@dataclass
class Gpu(Record):
    """A GPU of a worker."""

    index: int = 0
    """Its number on the worker, as nvidia-smi shows it."""
    name: str = ""
    """Its model; empty: the worker has no driver, and only its configuration names the GPU."""
    memory: int = 0
    """Its memory. (bytes)"""
    fault: str = ""
    """Why it gets no ranks; empty: it works."""
    lacks: str = ""
    """What its machine lacks so that ranks can exchange tensors that are on it; empty: nothing."""


@dataclass
class DrainWait(Record):
    """How long a drain lets jobs finish."""

    active: bool = False
    """The drain lets jobs finish on the worker."""
    deadline_ms: int = 0
    """When the remaining work moves to other workers; 0: never. (ms since 1970)"""
    due_clock_ms: int = 0
    """When the masters try that next; 0: never. (ms of the cluster clock)"""
    force: bool = False
    """The work moves even if a job loses its training."""
    blocked: str = ""
    """Why the work stays although the deadline has passed; else empty."""


@dataclass
class WorkerMark(Record):
    """Why a worker may be broken."""

    reason: str = ""
    """Which rank kept failing there, and ran well on another worker; empty: the worker is not
    marked."""
    until_ms: int = 0
    """When the mark expires. (ms since 1970)"""
    due_clock_ms: int = 0
    """The same; 0: the worker is not marked. (ms of the cluster clock)"""


@dataclass
class Protection(Record):
    """How a worker protects jobs and its machine."""

    sandbox: ProtectionSandbox = "unknown"
    """What keeps its jobs from each other, and from the files of nodes."""
    isolated: bool = False
    """Jobs see only the system, the worker's Python, and the folders that its owner shares."""
    gaps: str = ""
    """What jobs can reach in spite of that, and the remedy; empty: nothing unusual."""
    no_images: str = ""
    """Why it cannot run images; empty: it can, or its release has none."""
    one_user: bool = False
    """It has the work of only one user at a time."""
    users: list[str] = field(default_factory=list)
    """It accepts only the jobs of these users; empty: of all."""
    paused: bool = False
    """Its owner has paused it."""


@dataclass
class Worker(Record):
    """A worker, as the ledger keeps it."""

    key: str = ""
    """Its identity: its first CURVE public key."""
    name: str = ""
    """Unique in the cluster."""
    site: str = ""
    """The site of this node."""
    state: WorkerRefState = "active"
    """Its state."""
    reason: str = ""
    """Why it is in that state."""
    resources: Resources = field(default_factory=Resources)
    """What it offers."""
    lane: str = ""
    """Endpoint of its data lane, tcp://ADDRESS:PORT; empty: it hosts no aggregators."""
    labels: dict[str, str] = field(default_factory=dict)
    """As its configuration says."""
    certificate: bytes = b""
    """Its membership, signed by the cluster's root."""
    joined_ms: int = 0
    """When it joined. (ms since 1970)"""
    session: int = 0
    """Of its present run, chosen by it at random; another one means that it was started anew and
    has lost what it ran."""
    drain: bool = False
    """An operator has taken it out of service; kept while it is lost."""
    address: str = ""
    """Address at which ranks on other workers reach those on this one."""
    gpus: list[Gpu] = field(default_factory=list)
    """Its GPUs, also broken ones, which resources does not count."""
    addresses: list[str] = field(default_factory=list)
    """Each tcp://HOST:PORT at which its data lane may answer."""
    door: int = 0
    """Port at which it hosts tunnels, on the same hosts; 0: none."""
    features: int = 0
    """What its version can do, as a sum. 1: requirements and setup. 2: secrets. 4: parcels
    between ranks. 8: merges and elastic jobs. 16: new keys. 32: drills. 64: a meter of traffic.
    512: restarts that keep its ranks. 1024: setup_timeout. 4096: sizes of models. 8192:
    processes. 32768: images. 262144: stacks and hangs. 524288: jobs with diloco. 1048576: models
    and resumed jobs."""
    credential: str = ""
    """The public key with which it authenticates; zero: its first one."""
    next_credential: str = ""
    """During a rotation: the key that replaces that one, and is accepted too; else zero."""
    rotated_ms: int = 0
    """When its key was last replaced; 0: never. (ms since 1970)"""
    rotations: int = 0
    """How often its key was replaced."""
    rotations_wanted: int = 0
    """A rotation is pending while this is above rotations."""
    rotation_waits: str = ""
    """Why a pending rotation waits; empty: it does not."""
    drain_wait: DrainWait = field(default_factory=DrainWait)
    """With drain: whether and how long its jobs may finish."""
    mark: WorkerMark = field(default_factory=WorkerMark)
    """Why it may be broken. Other workers get new work first."""
    ephemeral: bool = False
    """The masters drain it when it ends, and remove it when it is gone."""
    idle_timeout_ms: int = 0
    """With ephemeral: they also remove it when it has been idle for so long; 0: they do not.
    (ms)"""
    protection: Protection = field(default_factory=Protection)
    """How it protects jobs and its machine, and whose jobs it accepts."""
    first_job: int = 0
    """Number of the first job that was submitted after it joined. Earlier jobs do not trust it
    by its name."""
    took_name: bool = False
    """It has the name of a worker that no operator has removed. No job trusts it by that name."""
    release: int = 0
    """Its release: 5 for 0.5.0. 4 also stands for earlier ones."""
    guest: bool = False
    """It has joined by an invitation. It gets a job with secrets only if the job names it, or
    its owner is in trusted_by."""
    trusted_by: list[str] = field(default_factory=list)
    """With guest: the users that trust it with their secrets."""

    _converters = dict(resources=Resources.from_json, certificate=b64decode, gpus=Gpu.from_json,
                       drain_wait=DrainWait.from_json, mark=WorkerMark.from_json,
                       protection=Protection.from_json)


@dataclass
class WorkerStatus(Record):
    """A worker and how it is."""

    worker: Worker = field(default_factory=Worker)
    """The worker."""
    alive: bool = False
    """It sends heartbeats."""
    last_contact_ms: int = 0
    """Time since the last heartbeat. 0 with alive false: there was none. (ms)"""
    load: float = 0.0
    """Its load average over a minute, as last reported."""
    tasks: int = 0
    """Ranks that are placed on it."""
    shards: int = 0
    """Aggregators that are placed on it."""
    suspended: str = ""
    """Why it gets no new ranks at the moment: it could not start the last ones. Empty: it gets
    them."""
    round_trip_ms: int = 0
    """Between it and the answering master, as last measured. (ms)"""
    lost_after_ms: int = 0
    """Silence after which it is lost: follows its round trips. (ms)"""
    keeps: list[str] = field(default_factory=list)
    """The outputs that only this worker has, one line for each run; 64 at most."""
    jobs: list[str] = field(default_factory=list)
    """The jobs that have ranks or aggregators on it; 16 at most."""
    free: SiteResources = field(default_factory=SiteResources)
    """What no rank claims of its resources; nothing if it is not active."""
    unsent_logs: int = 0
    """Logs whose end the masters do not have yet, those of running ranks included."""

    _converters = dict(worker=Worker.from_json, free=SiteResources.from_json)


@dataclass
class WorkerList(Record):
    """All workers."""

    workers: list[WorkerStatus] = field(default_factory=list)
    """By name."""
    index: int = 0
    """Log index of this state."""

    _converters = dict(workers=WorkerStatus.from_json)


@dataclass
class WorkerPath(Record):
    """The way from a worker to another one."""

    worker: str = ""
    """The worker that connects, also for its ranks."""
    other: str = ""
    """The worker that it connects to."""
    kind: WorkerPathKind = "none"
    """How; with several connections, the worst way. none: it cannot."""
    via: str = ""
    """The address that is used, or the name of the host of the tunnel."""
    round_trip_ms: float = 0.0
    """There and back; 0: unknown. (ms)"""
    bytes_per_s: int = 0
    """What it has carried lately, each second. (bytes)"""
    flows: int = 0
    """Open connections."""
    down_ms: int = 0
    """With the kind none: for how long. (ms)"""
    failures: str = ""
    """Why better ways have failed, separated by semicolons."""
    tls_flows: int = 0
    """How many of the flows use TLS."""


@dataclass
class WorkerPaths(Record):
    """Paths between workers."""

    paths: list[WorkerPath] = field(default_factory=list)
    """Missing ones first, then by the names of the workers."""
    unanswered: list[str] = field(default_factory=list)
    """Workers with work whose paths are not listed: they are silent, or did not answer within a
    second."""
    note: str = ""
    """Why the list is empty or cut; else empty."""

    _converters = dict(paths=WorkerPath.from_json)


@dataclass
class Demand(Record):
    """Waiting jobs that need the same."""

    resources: Resources = field(default_factory=Resources)
    """What each rank needs."""
    gang: int = 0
    """Ranks of each job that must start together. 0: the jobs wait only for aggregators."""
    jobs: int = 0
    """Number of jobs."""
    ranks: int = 0
    """Ranks that all these jobs wait for."""
    aggregators: bool = False
    """The jobs also wait for a worker that hosts aggregators. These claim no resources."""
    optional: bool = False
    """These are elastic jobs that can run without these ranks."""
    sites: list[str] = field(default_factory=list)
    """Sites that the jobs may use; empty: all."""
    one_site: bool = False
    """The ranks of a job must be at one site."""
    labels: dict[str, str] = field(default_factory=dict)
    """Labels that a worker must have."""
    gpu_models: list[str] = field(default_factory=list)
    """The name of each GPU must contain one of these, in any case; empty: any model."""
    gpu_memory: int = 0
    """Memory that each GPU must have. (bytes)"""
    priority: int = 0
    """The highest priority of these jobs."""
    oldest_job: str = ""
    """The job that has waited longest."""
    since_ms: int = 0
    """Since when that job waits. (ms since 1970)"""
    waited_ms: int = 0
    """How long that is. (ms)"""
    images: bool = False
    """A worker must be able to run images."""
    user: str = ""
    """The owner of the jobs. Empty if all workers accept all users at any time."""

    _converters = dict(resources=Resources.from_json)


@dataclass
class IdleWorker(Record):
    """A worker without work."""

    name: str = ""
    """The worker."""
    site: str = ""
    """Its site."""
    state: WorkerRefState = "active"
    """Its state. A worker that is idle and draining stays idle."""
    resources: Resources = field(default_factory=Resources)
    """What it offers."""
    since_ms: int = 0
    """Since when it is idle. A new leader begins to count again. (ms since 1970)"""
    idle_ms: int = 0
    """How long that is. (ms)"""

    _converters = dict(resources=Resources.from_json)


@dataclass
class Scaling(Record):
    """What waits for which resources, and which workers are idle."""

    index: int = 0
    """Log index of the newest event of the topic scaling."""
    demand: list[Demand] = field(default_factory=list)
    """Jobs that more workers would help, grouped by what they need. Optional demand is last;
    otherwise by priority, then by age."""
    omitted_jobs: int = 0
    """Jobs of further groups, for which demand has no room."""
    idle: list[IdleWorker] = field(default_factory=list)
    """Workers that have no rank, no aggregator and no kept outputs, the longest idle first."""
    omitted_workers: int = 0
    """Further idle workers, for which idle has no room."""

    _converters = dict(demand=Demand.from_json, idle=IdleWorker.from_json)


@dataclass
class WorkerTerms(Record):
    """What the owner of a worker permits."""

    known: bool = False
    """The worker has answered. False: it is silent, and only unknown_users is set."""
    shares: list[str] = field(default_factory=list)
    """The paths that isolated jobs may read. With :rw at its end, they may also write there."""
    shares_hidden: bool = False
    """It has shares, but the caller may run no job there, and is no admin."""
    no_exec: bool = False
    """It refuses nexus job exec."""
    no_forward: bool = False
    """It refuses nexus job forward."""
    unknown_users: list[str] = field(default_factory=list)
    """The names in its tasks.users that no token of the cluster has."""


@dataclass
class DrainRequest(Record):
    """Take a worker out of service."""

    reason: str = ""
    """The reason, as text for users."""
    force: bool = False
    """Drain it even if a job loses its training: without, that is refused with 409."""
    wait: bool = False
    """Let its jobs finish there instead of moving them. The answer comes at once."""
    deadline: int = 0
    """With wait: move the remaining work after this time. 0: an earlier deadline stays, or there
    is none. (ms)"""


@dataclass
class RestartResult(Record):
    """The process of a worker, and how it has started."""

    name: str = ""
    """The worker's name."""
    version: str = ""
    """The version of the program that it runs."""
    start: int = 0
    """A random number that changes with each restart."""
    ranks: int = 0
    """How many running ranks it has adopted."""
    failure: str = ""
    """What has gone wrong in its last restart; empty: nothing."""
    has_adopted: bool = False
    """It continues the work of its former process. False: it was started anew."""


@dataclass
class RotationRequest(Record):
    """Asks for a new key of a worker."""

    key: str = ""
    """For a worker that the masters refuse: the public key that it has now (nexus key
    DIR/node.key). Only an admin may set it."""


@dataclass
class RotationList(Record):
    """Workers that were asked for new keys."""

    workers: list[Worker] = field(default_factory=list)
    """By name. Each has its new key when rotations has reached this rotations_wanted."""

    _converters = dict(workers=Worker.from_json)


@dataclass
class RemoveRequest(Record):
    """Remove a worker."""

    force: bool = False
    """Remove it even if a job loses its training: without, that is refused with 409."""


@dataclass
class SiteInfo(Record):
    """A site, with its prices and its nodes."""

    name: str = ""
    """The site."""
    priced: bool = False
    """It has prices. Without them, it costs 0."""
    price_hour: float = 0.0
    """Of one worker for an hour. A rank costs its largest share of the worker's cores, memory
    and GPUs."""
    price_gb: float = 0.0
    """Of 10^9 bytes that leave the site."""
    workers: int = 0
    """Its workers, in any state."""
    active: int = 0
    """Those that can get ranks."""
    masters: list[str] = field(default_factory=list)
    """Names of its masters."""
    resources: SiteResources = field(default_factory=SiteResources)
    """What its active workers offer."""
    free: SiteResources = field(default_factory=SiteResources)
    """What no rank claims of that."""
    nearest_master: str = ""
    """The master with the shortest round trip; empty: unknown."""
    master_round_trip_us: int = 0
    """That round trip; 0: unknown. (us)"""
    warning: str = ""
    """Of setSite: the site was not known before, so its name may be misspelt. Else empty."""
    uplink: int = 0
    """What it can send to other sites in a second, at least; 0: unknown. (bytes)"""
    downlink: int = 0
    """The same for what it can receive. (bytes)"""

    _converters = dict(resources=SiteResources.from_json, free=SiteResources.from_json)


@dataclass
class SitePath(Record):
    """The path from one site to another, or within a site."""

    source: str = ""
    """The site that sends."""
    target: str = ""
    """The site that receives; the same one for the path between its own workers."""
    round_trip_us: int = 0
    """There and back; 0: unknown. (us)"""
    estimated: bool = False
    """The round trip is not measured: it is the sum of both sites' round trips to a master."""
    bytes_per_s: int = 0
    """The rate that transfers of jobs have reached in this direction; 0: unknown. (bytes)"""
    kind: WorkerPathKind = "none"
    """The worst way that the last job or test has used; none: unknown."""
    tunnels: int = 0
    """Pairs of workers that use a tunnel now."""
    via: str = ""
    """The host of such a tunnel, or the master of an estimate."""


@dataclass
class SiteList(Record):
    """The sites, and the paths between them."""

    sites: list[SiteInfo] = field(default_factory=list)
    """Each site that a worker, a master, a join token or a price names, by name."""
    paths: list[SitePath] = field(default_factory=list)
    """Each path of which something is known, in both directions, by source and target."""
    note: str = ""
    """Why paths are missing; else empty."""

    _converters = dict(sites=SiteInfo.from_json, paths=SitePath.from_json)


@dataclass
class SiteRequest(Record):
    """New prices of a site."""

    price_hour: float = 0.0
    """Of one worker for an hour, 0 or more, in any currency. The default keeps the present
    price."""
    price_gb: float = 0.0
    """Of 10^9 bytes that leave the site, 0 or more. The default keeps the present price."""
    clear: bool = False
    """Remove both prices."""


@dataclass
class UserLimits(Record):
    """The share, the quota and the highest priority of a user."""

    share: float = 0.0
    """Its weight. With 2, it gets twice as much of a full cluster as a user with 1."""
    cpu: float = 0.0
    """Quota of CPU cores; -1: unlimited."""
    memory: int = 0
    """Quota of memory in bytes; -1: unlimited."""
    gpus: int = 0
    """Quota of GPUs; -1: unlimited."""
    max_priority: int = 0
    """The highest priority that its jobs may have."""


@dataclass
class UserInfo(Record):
    """A user with its settings and its use of the cluster."""

    name: str = ""
    """Name of its token; default: the settings of all users that lack their own; "-": jobs
    without an owner."""
    limits: UserLimits = field(default_factory=UserLimits)
    """The settings in force."""
    own: list[str] = field(default_factory=list)
    """Those of them that are set for this user."""
    used: SiteResources = field(default_factory=SiteResources)
    """What counts for its quota now."""
    dominant_share: float = 0.0
    """The largest of its shares of the cores, the memory and the GPUs of the active workers."""
    running: int = 0
    """Its jobs that have started and not ended."""
    queued: int = 0
    """Its jobs in the queue."""

    _converters = dict(limits=UserLimits.from_json, used=SiteResources.from_json)


@dataclass
class UserList(Record):
    """The users of the cluster."""

    users: list[UserInfo] = field(default_factory=list)
    """By name: default, and each user with settings or with jobs that have not ended."""

    _converters = dict(users=UserInfo.from_json)


@dataclass
class AccountTotals(Record):
    """Hours and cost."""

    core_hours: float = 0.0
    """The cores that ranks have claimed, times the hours in which they had a worker."""
    gpu_hours: float = 0.0
    """The same for GPUs."""
    cost: float = 0.0
    """Of ranks and traffic, at sites with a price."""


@dataclass
class UserAccount(Record):
    """The hours and the cost of a user."""

    name: str = ""
    """Name of its token; "-": jobs without an owner."""
    jobs: int = 0
    """Its jobs that have run in the period."""
    totals: AccountTotals = field(default_factory=AccountTotals)
    """The part of them that lies in the period."""
    estimated_jobs: int = 0
    """How many of these ran before all masters had version 0.3.0. For that time, their smallest
    size counts, and their cost is spread evenly."""

    _converters = dict(totals=AccountTotals.from_json)


@dataclass
class Accounting(Record):
    """The hours and the cost of a period."""

    since_ms: int = 0
    """The start of the period. (ms since 1970)"""
    until_ms: int = 0
    """Its end; not after now. (ms since 1970)"""
    users: list[UserAccount] = field(default_factory=list)
    """By name: each user with a job in it."""

    _converters = dict(users=UserAccount.from_json)


@dataclass
class UserRequest(Record):
    """New settings of a user."""

    share: float = 0.0
    """Its weight, 0.001 to 1000000. The default keeps the present one."""
    cpu: float = 0.0
    """Quota of CPU cores; -1: unlimited. The default keeps the present one."""
    memory: int = 0
    """Quota of memory in bytes; -1: unlimited. The default keeps the present one."""
    gpus: int = 0
    """Quota of GPUs; -1: unlimited. The default keeps the present one."""
    max_priority: int = 0
    """The highest priority of its jobs, -1000 to 1000. The default keeps the present one."""
    clear: bool = False
    """Remove all its settings first."""


@dataclass
class DrillRequest(Record):
    """Which site to cut off, and for how long."""

    site: str = ""
    """The site to cut off from all others."""
    duration: int = 0
    """How long the cut lasts. Nothing can end it earlier. (ms)"""
    timeout: int = 0
    """How long to wait afterwards until all has recovered. (ms)"""
    force: bool = False
    """Cut even if no side has a majority of the masters."""


@dataclass
class DrillJob(Record):
    """What a drill has done to a job."""

    id: str = ""
    """The job."""
    phase: JobInfoPhase = "queued"
    """Its phase at the end of the drill; until then, at the start."""
    measured: bool = False
    """Its ranks exchange data through Nexus, so its pause is known."""
    pause_ms: int = 0
    """How long the calls of one rank made no progress, for the rank that waited longest. Waits
    of under 3 s do not count. (ms)"""
    paused_ranks: int = 0
    """How many ranks have waited."""
    restarts: int = 0
    """How many times one of its ranks was started again."""


@dataclass
class Drill(Record):
    """A drill, and its report."""

    id: str = ""
    """Its number, from 1."""
    site: str = ""
    """The site that is cut off."""
    phase: DrillPhase = "cutting"
    """With recovered and failed, the drill has ended and its figures are set."""
    user: str = ""
    """The user that started it."""
    duration_ms: int = 0
    """Of the cut. (ms)"""
    timeout_ms: int = 0
    """How long the recovery may take. (ms)"""
    started_ms: int = 0
    """When the cut begins. (ms since 1970)"""
    ended_ms: int = 0
    """When the report was written; 0: not yet. (ms since 1970)"""
    leader_before: str = ""
    """The master that led at the start."""
    leader_after: str = ""
    """The master that led at the end."""
    leaderless_ms: int = 0
    """How long no master had a leader with a majority; -1: not measured. (ms)"""
    recovery_ms: int = 0
    """With recovered: the time from the end of the cut until all worked again. (ms)"""
    restarts: int = 0
    """Of the ranks of all jobs."""
    jobs: list[DrillJob] = field(default_factory=list)
    """The jobs that had workers at the start, by id."""
    problems: list[str] = field(default_factory=list)
    """What has not recovered."""
    notes: list[str] = field(default_factory=list)
    """What the figures do not cover."""

    _converters = dict(jobs=DrillJob.from_json)


@dataclass
class DrillList(Record):
    """The last drills."""

    drills: list[Drill] = field(default_factory=list)
    """The last 32, newest first."""

    _converters = dict(drills=Drill.from_json)


@dataclass
class MasterInfo(Record):
    """A master, as the leader sees it."""

    name: str = ""
    """Name."""
    role: MasterInfoRole = "voter"
    """voter or learner."""
    state: MasterStatusRole = "unknown"
    """leader or follower. unknown: the leader has no contact to it, or there is no leader."""
    match: int = 0
    """Last log index on its disk, as known by the leader."""
    lag: int = 0
    """Entries that it lacks."""
    last_contact_ms: int = 0
    """Since its last answer to the leader; -1: none. (ms)"""
    leaving: bool = False
    """It votes until the change that is under way is done."""
    endpoint: str = ""
    """tcp://ADDRESS:PORT of its link."""
    api: str = ""
    """https://ADDRESS:PORT of its API."""
    key: str = ""
    """Its public key."""
    incarnation: int = 0
    """Identifies its Raft log; 0: unknown."""


@dataclass
class MasterInfoList(Record):
    """The masters."""

    leader: str = ""
    """The leader; empty: unknown."""
    index: int = 0
    """Log index of the last change."""
    joint: bool = False
    """A change is under way: decisions need a majority of the old voters and one of the new."""
    masters: list[MasterInfo] = field(default_factory=list)
    """By name."""

    _converters = dict(masters=MasterInfo.from_json)


@dataclass
class MasterRequest(Record):
    """A new master."""

    name: str = ""
    """Unique in the cluster."""
    key: str = ""
    """Its public key: nexus key DIR/node.key on its machine."""
    endpoint: str = ""
    """tcp://HOST:PORT of its link."""
    api: str = ""
    """https://HOST:PORT of its API."""


@dataclass
class Master(Record):
    """A master, as the ledger keeps it."""

    key: str = ""
    """Its CURVE public key: its identity."""
    name: str = ""
    """Unique in the cluster."""
    endpoint: str = ""
    """tcp://ADDRESS:PORT of its link."""
    api: str = ""
    """https://ADDRESS:PORT of its API."""
    role: MasterInfoRole = "voter"
    """Whether it votes."""
    incarnation: int = 0
    """Identifies its Raft log: a random number, drawn when the log was created. Another number
    means another disk. 0: unknown."""
    site: str = ""
    """Its site; empty: it has not said so yet."""


@dataclass
class InviteRequest(Record):
    """Invites a machine to become a master."""

    hash: str = ""
    """BLAKE2b-256 of the text `nexus invitation`, keyed with a secret of 32 random bytes."""
    name: str = ""
    """Name of the new master; empty: the first free one of m1, m2, ..."""
    valid: int = 0
    """How long it is valid. (ms)"""


@dataclass
class PeerConfig(Record):
    """A master, as other nodes know it."""

    name: str = ""
    """The master's name."""
    key: str = ""
    """Its public key: nexus key FILE."""
    endpoint: str = ""
    """tcp://HOST:PORT of its link."""
    api: str = ""
    """https://HOST:PORT of its API."""


@dataclass
class InviteResult(Record):
    """An invitation, without its secret."""

    name: str = ""
    """Name of the new master."""
    root: str = ""
    """Public key of the cluster's root."""
    masters: list[PeerConfig] = field(default_factory=list)
    """The masters that it can ask."""

    _converters = dict(masters=PeerConfig.from_json)


@dataclass
class MasterJoinRequest(Record):
    """Asks to become a master, with an invitation."""

    name: str = ""
    """The name in the invitation."""
    secret: str = ""
    """The secret of the invitation."""
    key: str = ""
    """Public key of the new master."""
    endpoint: str = ""
    """tcp://HOST:PORT of its link. It must accept a TCP connection during this call."""
    api: str = ""
    """https://HOST:PORT of its API."""


@dataclass
class MasterJoinResult(Record):
    """What a new master needs to start."""

    masters: list[PeerConfig] = field(default_factory=list)
    """The masters, with their keys and endpoints."""
    names: list[str] = field(default_factory=list)
    """api.names of the master that answers."""
    sealed_root: bytes = b""
    """The seed of the root key, in a sealed box of libsodium for the key of the new master."""

    _converters = dict(masters=PeerConfig.from_json, sealed_root=b64decode)


@dataclass
class TransferRequest(Record):
    """The master that becomes the leader."""

    to: str = ""
    """The new leader; empty: the voter with the longest log."""


@dataclass
class TransferResult(Record):
    """The current leader."""

    term: int = 0
    """The new term."""


@dataclass
class JoinTokenRequest(Record):
    """Let nodes join."""

    key: str = ""
    """Public key of the token."""
    site: str = ""
    """Site that its bearers join; empty: any."""
    uses: int = 0
    """Nodes that may join with it."""
    valid: int = 0
    """How long it holds. (ms)"""
    guest: bool = False
    """Its bearers join as guests, which get secrets only from users that trust them."""
    name: str = ""
    """The name of the worker that joins with it; empty: any."""


@dataclass
class JoinTokenEntry(Record):
    """A join token, as the ledger keeps it."""

    key: str = ""
    """Public key of the token."""
    site: str = ""
    """Site that its bearer joins; empty: any."""
    uses: int = 0
    """Nodes that may still join with it."""
    not_after_ms: int = 0
    """When it expires, as time of day for users. (ms since 1970)"""
    not_after_clock_ms: int = 0
    """When it expires; 0: never. (ms of the cluster clock)"""
    root: str = ""
    """Public key of the root that the token's text must have; zero: the cluster's first one."""
    guest: bool = False
    """Its bearers join as guests."""
    name: str = ""
    """The name that its bearer must have; empty: any."""


@dataclass
class EnrolRequest(Record):
    """Asks for the masters, with a join token."""

    key: str = ""
    """Public key of a join token, or of a worker that has joined."""
    nonce: str = ""
    """32 random bytes. The signature covers them."""
    name: str = ""
    """With a join token: asks for a free name like this one."""


@dataclass
class Neighbour(Record):
    """A node to which a joining worker measures its distance."""

    site: str = ""
    """Its site."""
    host: str = ""
    """Its address, or its name."""
    port: int = 0
    """A port at which it listens."""


@dataclass
class SiteHint(Record):
    """How a joining worker finds its site."""

    site: str = ""
    """The site of the worker's public address; empty: it has none."""
    neighbours: list[Neighbour] = field(default_factory=list)
    """The worker takes the site of the first of these that is under 2 ms away instead."""
    machine: str = ""
    """If the request has come over loopback: identifies the master's machine. A worker on
    another one was forwarded, as by ssh."""

    _converters = dict(neighbours=Neighbour.from_json)


@dataclass
class Enrolment(Record):
    """What a worker needs to join."""

    masters: list[PeerConfig] = field(default_factory=list)
    """The masters, with their keys and endpoints."""
    site: str = ""
    """Site that the token is for; empty: any."""
    root: str = ""
    """Public key of the cluster's root."""
    signature: bytes = b""
    """The root's Ed25519 signature of key, nonce, site and masters."""
    hint: SiteHint = field(default_factory=SiteHint)
    """For a token without a site. The signature does not cover it."""
    name: str = ""
    """The name of the request, with a number if a worker has it. The signature does not cover
    it."""

    _converters = dict(masters=PeerConfig.from_json, signature=b64decode, hint=SiteHint.from_json)


@dataclass
class CallerInfo(Record):
    """The caller of the API."""

    name: str = ""
    """Name of the token, or in the client certificate."""
    role: CallerInfoRole = "none"
    """What it may do."""
    sites: list[str] = field(default_factory=list)
    """Sites to which it is limited; empty: all."""
    forbidden: list[str] = field(default_factory=list)
    """Operations that it may not call, because of its role or its sites. Those of plugins are
    not listed."""
    not_after_ms: int = 0
    """When its token or its role expires; 0: never. (ms since 1970)"""


@dataclass
class ApiToken(Record):
    """A token for the API."""

    name: str = ""
    """Its name, which is also the name of its user."""
    role: CallerInfoRole = "none"
    """What it may do."""
    sites: list[str] = field(default_factory=list)
    """It may submit jobs only for these sites, and manage only their workers; empty: all sites."""
    created_by: str = ""
    """Name of the token that created it."""
    created_ms: int = 0
    """When it was created. (ms since 1970)"""
    rotated_ms: int = 0
    """When its secret was last replaced; 0: never. (ms since 1970)"""
    used_ms: int = 0
    """When it was last used, to a day; 0: never. (ms since 1970)"""
    valid_ms: int = 0
    """How long it is valid after its creation and after each rotation; 0: forever. (ms)"""
    not_after_ms: int = 0
    """When it expires, as time of day for users; 0: never. (ms since 1970)"""
    not_after_clock_ms: int = 0
    """When it expires; 0: never. (ms of the cluster clock)"""
    hash: str = ""
    """BLAKE2b-256 of its text. Not in answers of the API."""
    old_hash: str = ""
    """The same of the text before the last rotation."""
    old_not_after_clock_ms: int = 0
    """When that text expires. (ms of the cluster clock)"""
    certificate: bool = False
    """It has no text: its user logs in with a client certificate that has this name."""


@dataclass
class ApiTokenList(Record):
    """The tokens of a cluster."""

    tokens: list[ApiToken] = field(default_factory=list)
    """By name."""
    next: str = ""
    """after of the next page; empty: this is the last."""

    _converters = dict(tokens=ApiToken.from_json)


@dataclass
class ApiTokenRequest(Record):
    """Create a token for the API."""

    name: str = ""
    """Unique in the cluster: letters, digits and . _ @ + -."""
    role: CallerInfoRole = "viewer"
    """What it may do."""
    sites: list[str] = field(default_factory=list)
    """It may submit jobs only for these sites, and manage only their workers; empty: all sites."""
    valid: int = 0
    """How long it is valid; 0: forever. (ms)"""
    certificate: bool = False
    """Create no text: give the role to the client certificate of api.user_authority whose common
    name or e-mail address is this name."""


@dataclass
class NewApiToken(Record):
    """A token that was created or rotated."""

    name: str = ""
    """Its name."""
    token: str = ""
    """The token. The cluster does not store it, and never shows it again. Empty: its user has a
    client certificate."""
    not_after_ms: int = 0
    """When it expires; 0: never. (ms since 1970)"""


@dataclass
class RotateRequest(Record):
    """Replace the secret of a token."""

    keep: int = 0
    """How long the old text stays valid; 0: it is revoked at once. (ms)"""


@dataclass
class SecretRequest(Record):
    """The value of a secret."""

    value: str = ""
    """The value. No answer contains it."""


@dataclass
class SecretInfo(Record):
    """A secret, without its value."""

    name: str = ""
    """Name of its environment variable."""
    user: str = ""
    """Only jobs of this user get it."""
    updated_ms: int = 0
    """When its value was last set. (ms since 1970)"""


@dataclass
class SecretList(Record):
    """The secrets of a user, without their values."""

    secrets: list[SecretInfo] = field(default_factory=list)
    """By name."""

    _converters = dict(secrets=SecretInfo.from_json)


@dataclass
class SecretRemoval(Record):
    """Which secret to remove."""

    user: str = ""
    """Whose secret; empty: yours. Only an admin may name another user."""


@dataclass
class KvEntry(Record):
    """An entry of the key-value store."""

    key: str = ""
    """Key."""
    value: bytes = b""
    """Value."""
    version: int = 0
    """Log index of the last write."""
    created: int = 0
    """Log index of the write that created the entry."""

    _converters = dict(value=b64decode)


@dataclass
class KvList(Record):
    """A page of entries."""

    entries: list[KvEntry] = field(default_factory=list)
    """By key."""
    next: str = ""
    """after of the next page; empty: this is the last."""

    _converters = dict(entries=KvEntry.from_json)


@dataclass
class KvWritten(Record):
    """A write of the key-value store."""

    key: str = ""
    """Key."""
    version: int = 0
    """Version of the entry. After a deletion: the deleted version; 0: there was none."""


@dataclass
class StorageSpace(Record):
    """How full a store of a master is."""

    used: int = 0
    """All that is stored. (bytes)"""
    unclaimed: int = 0
    """The part that belongs to no job: uploads, and what will be deleted soon. (bytes)"""
    room: int = 0
    """How much more fits, by the limit and the disk. (bytes)"""


@dataclass
class StorageUser(Record):
    """The space that the jobs of a user take on a master."""

    name: str = ""
    """The user; "-": jobs without an owner."""
    ended_jobs: int = 0
    """Its ended jobs that take space."""
    ended: int = 0
    """Their files and outputs, which a purge deletes. (bytes)"""
    active: int = 0
    """The files and outputs of its jobs that have not ended. (bytes)"""
    checkpoints: int = 0
    """The copies of its checkpoints. (bytes)"""


@dataclass
class StorageJob(Record):
    """The space that a job takes on a master."""

    id: str = ""
    """The job."""
    owner: str = ""
    """Its user."""
    phase: JobInfoPhase = "queued"
    """Its phase."""
    ended_ms: int = 0
    """When it ended; 0: it has not. (ms since 1970)"""
    bytes: int = 0
    """Its files, outputs and checkpoints. (bytes)"""


@dataclass
class StorageReport(Record):
    """Who uses the space of the masters."""

    master: str = ""
    """The master that has measured. Each master stores the same."""
    files: StorageSpace = field(default_factory=StorageSpace)
    """Its store of files and outputs."""
    checkpoints: StorageSpace = field(default_factory=StorageSpace)
    """Its store of checkpoints."""
    users: list[StorageUser] = field(default_factory=list)
    """Users that take space, the largest first. A chunk that several jobs share counts for one
    of them."""
    jobs: list[StorageJob] = field(default_factory=list)
    """The largest jobs."""

    _converters = dict(files=StorageSpace.from_json, checkpoints=StorageSpace.from_json,
                       users=StorageUser.from_json, jobs=StorageJob.from_json)


@dataclass
class ChunkNames(Record):
    """Chunks of files."""

    hashes: list[str] = field(default_factory=list)
    """Hashes of chunks: BLAKE2b-256, 64 hex digits each."""


@dataclass
class MissingChunks(Record):
    """Chunks that the masters do not have."""

    missing: list[str] = field(default_factory=list)
    """The hashes of the chunks that must be sent, in the order of the request. The other ones
    stay for a day."""
    job_size: int = 0
    """Limit for the files that travel with one job. (bytes)"""


@dataclass
class PluginRequest(Record):
    """A new key of a plugin."""

    name: str = ""
    """The plugin: lower-case letters, digits and -."""
    key: str = ""
    """Public key of the process."""


@dataclass
class PluginAdmission(Record):
    """What a process of a plugin needs to connect."""

    name: str = ""
    """The plugin."""
    key: str = ""
    """Public key of the process."""
    masters: list[PeerConfig] = field(default_factory=list)
    """The masters that it connects to."""

    _converters = dict(masters=PeerConfig.from_json)


@dataclass
class PluginProcess(Record):
    """A process of a plugin."""

    name: str = ""
    """The plugin."""
    connected: bool = False
    """The answering master passes calls on to this process."""
    operations: int = 0
    """Operations that it has registered there."""
    calls: int = 0
    """Calls that it works on there."""
    key: str = ""
    """Public key of the process."""
    problem: str = ""
    """Why this master has refused its operations; empty: it has not."""


@dataclass
class PluginList(Record):
    """The processes of all plugins."""

    plugins: list[PluginProcess] = field(default_factory=list)
    """The processes of all plugins, by name."""

    _converters = dict(plugins=PluginProcess.from_json)


@dataclass
class PluginRemoval(Record):
    """Which keys of a plugin to remove."""

    key: str = ""
    """Remove only this key. Not set: all keys of the plugin."""


@dataclass
class PluginKey(Record):
    """A key of a plugin."""

    key: str = ""
    """Public key of a process."""
    name: str = ""
    """The plugin that it belongs to."""
    time_ms: int = 0
    """When it was added. (ms since 1970)"""


@dataclass
class Backup(Record):
    """A copy of the whole ledger."""

    id: str = ""
    """Its name in paths; known to the master that made it, until it has made some more."""
    master: str = ""
    """That master."""
    index: int = 0
    """Log index up to which it holds everything."""
    term: int = 0
    """The term of that entry."""
    size: int = 0
    """How large it is. (bytes)"""
    hash: str = ""
    """BLAKE2b-256 of all but its last 32 bytes, which are the same."""


@dataclass
class ProblemFault(Record):
    """A fault of a document."""

    path: str = ""
    """The field: gang.min; empty: the whole document."""
    line: int = 0
    """Line in a YAML document; 0: not known."""
    message: str = ""
    """What was expected, what was found."""


@dataclass
class Problem(Record):
    """What went wrong (RFC 9457)."""

    type: str = ""
    """What kind of problem: a URI reference, stable, for programs."""
    title: str = ""
    """The kind, in words."""
    status: int = 0
    """The HTTP status."""
    detail: str = ""
    """What was wrong, where, what to do."""
    code: str = ""
    """invalid, not_found, unavailable ..."""
    errors: list[ProblemFault] = field(default_factory=list)
    """Every fault of the document."""

    _converters = dict(errors=ProblemFault.from_json)


@dataclass
class ModelFile(Content):
    """The answer of read_model_file."""

    model: str = ""
    """The ID of the model."""
    size: int = 0
    """Bytes of the whole file."""

    _headers = dict(model="X-Nexus-Model", size="X-Nexus-Size")


@dataclass
class JobLogs(Content):
    """The answer of read_job_logs."""

    next_offset: int = 0
    """Where to continue."""
    end: bool = False
    """true: the run has ended, and this is the end of its output."""
    missing: str = ""
    """Which output the copy of a worker that is gone lacks here, and why; empty: none."""

    _headers = dict(next_offset="X-Nexus-Next-Offset", end="X-Nexus-End", missing="X-Nexus-Missing")


@dataclass
class JobLines(Content):
    """The answer of read_job_lines."""

    next: str = ""
    """Where to continue; empty: the job has ended, and this is the end of its output."""
    more: bool = False
    """true: there are more lines now."""
    missing: str = ""
    """Which output cannot be read now, and why; empty: none."""

    _headers = dict(next="X-Nexus-Next", more="X-Nexus-More", missing="X-Nexus-Missing")


@dataclass
class Entry(Content):
    """The answer of get_entry."""

    version: int = 0
    """Its version."""

    _headers = dict(version="ETag")
