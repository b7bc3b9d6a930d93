"""Calls every method of the gRPC API with the official client.

    grpc_client.py TARGET CERTIFICATES TOKEN          runs all tests
    grpc_client.py TARGET CERTIFICATES TOKEN watch    prints the health of the master, each time it changes
"""
import sys
import time

import grpc
import nexus_pb2 as pb
import nexus_pb2_grpc
from test_client import CASES

target, certificates, token = sys.argv[1:4]
with open(certificates, "rb") as file:
    credentials = grpc.ssl_channel_credentials(file.read())
channel = grpc.secure_channel(target, credentials)
nexus = nexus_pb2_grpc.NexusStub(channel)
admin = [("authorization", f"Bearer {token}")]
service = pb.DESCRIPTOR.services_by_name["Nexus"]
PATIENCE = 60  # seconds


def call(method, request, **options):
    options.setdefault("metadata", admin)
    options.setdefault("timeout", PATIENCE)
    end = time.monotonic() + PATIENCE
    while True:
        try:
            return getattr(nexus, method)(request, **options)
        except grpc.RpcError as error:  # the leader may change at any time
            if error.code() is not grpc.StatusCode.UNAVAILABLE or time.monotonic() > end:
                raise
            print(f"{method} is repeated: {error.details()}", flush=True)
        time.sleep(0.1)


def fails(code, text, method, request, **options):
    try:
        answer = call(method, request, **options)
        if not isinstance(answer, (pb.Empty, pb.Job)):
            list(answer)
    except grpc.RpcError as error:
        assert error.code() is code and text in error.details(), (method, error)
        return error
    raise AssertionError(f"{method} should fail with {code}")


def test_jobs():
    spec = pb.JobSpec(name="count", command=["sh", "-c", "for i in 1 2 3; do echo line $i; sleep 0.2; done"])
    job = call("SubmitJob", spec, metadata=[*admin, ("idempotency-key", "one")])
    assert job.spec.gang.min == 1 and job.spec.restart.attempts == 3, job  # the defaults
    assert call("SubmitJob", spec, metadata=[*admin, ("idempotency-key", "one")]).id == job.id
    lines = b"".join(part.text for part in call("FollowJobLines", pb.LinesQuery(job_id=job.id)))
    assert [line.split()[-1] for line in lines.splitlines()] == [b"1", b"2", b"3"], lines
    phases = [detail.job.phase for detail in call("FollowJob", pb.JobQuery(job_id=job.id))]
    assert phases[-1] == pb.JOB_PHASE_SUCCEEDED, phases
    events = call("FollowEvents", pb.EventQuery(name=job.id))
    indexes = [next(events).index, next(events).index]
    events.cancel()
    again = call("FollowEvents", pb.EventQuery(name=job.id, after=indexes[0]))
    assert next(again).index == indexes[1]
    again.cancel()


def test_data():
    value = bytes(range(256)) * 200
    written = call("PutEntry", pb.KvPut(key="a/b", value=value))
    assert call("GetEntry", pb.KvName(key="a/b")) == pb.KvValue(value=value, version=written.version)
    fails(grpc.StatusCode.ABORTED, "version", "PutEntry", pb.KvPut(key="a/b", compare=True, version=1))


def test_errors():
    code = grpc.StatusCode
    fails(code.UNAUTHENTICATED, "a token is needed", "ListJobs", pb.JobListQuery(), metadata=[])
    fails(code.UNAUTHENTICATED, "does not know", "ListJobs", pb.JobListQuery(),
          metadata=[("authorization", "Bearer x")])
    error = fails(code.INVALID_ARGUMENT, "3 errors: gang.min: expected an integer from 1", "SubmitJob",
                  pb.JobSpec(gang={"min": 0}))
    details = dict(error.trailing_metadata())["grpc-status-details-bin"]
    assert b"google.rpc.BadRequest" in details and b"command" in details, details
    fails(code.NOT_FOUND, "no job", "GetJob", pb.JobQuery(job_id="none"))
    fails(code.RESOURCE_EXHAUSTED, "1048576 are allowed", "PutChunk", pb.ChunkUpload(data=bytes(1 << 21)))
    begin = time.monotonic()
    fails(code.DEADLINE_EXCEEDED, "", "ReadEvents", pb.EventQuery(after=10 ** 9, wait=30000), timeout=0.3)
    assert time.monotonic() - begin < 20


PROPER = {grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND, grpc.StatusCode.ABORTED,
          grpc.StatusCode.ALREADY_EXISTS, grpc.StatusCode.PERMISSION_DENIED}
UNITS = {"h": 3600000, "m": 60000, "s": 1000}


def convert(field, value):
    """Returns a value of the JSON API as the type of a field: choices, times and keys are texts there."""
    if isinstance(value, dict):
        return message_of(field.message_type, value)
    if isinstance(value, list):
        return [convert(field, item) for item in value]
    if field.enum_type and isinstance(value, str):
        return next(one.number for one in field.enum_type.values if one.name.endswith("_" + value.upper()))
    if field.type == field.TYPE_BYTES and isinstance(value, str):
        return bytes.fromhex(value)
    if field.type == field.TYPE_UINT64 and isinstance(value, str):
        return int(value[:-1]) * UNITS[value[-1]]
    return value


def message_of(kind, values):
    return getattr(pb, kind.name)(**{name: convert(kind.fields_by_name[name], value)
                                     for name, value in values.items()})


def test_valid_requests():
    """Each method accepts what the HTTPS API accepts."""
    job = call("SubmitJob", pb.JobSpec(name="talk", command=["echo", "hello"], gang={"min": 2}))
    list(call("FollowJob", pb.JobQuery(job_id=job.id)))  # until it ends
    seen = {"talk": job.id}
    called = set()
    methods = {method.name: method for method in service.methods if not method.name.startswith("Follow")}
    for name, arguments, check in CASES:
        method = "".join(word.capitalize() for word in name.split("_"))
        if method == "ReadDescription":  # OpenAPI; test_reflection is its counterpart
            continue
        values = arguments(seen)
        if name.endswith("_entry"):  # over HTTPS, the value is the body, and the version is a header
            renamed = {"data": "value", "if_version": "version"}
            values = {renamed.get(key, key): value for key, value in values.items()}
            values |= {"compare": True} if "version" in values else {}
        try:
            seen[name] = call(method, message_of(methods[method].input_type, values))
            assert not isinstance(check, type), f"{method} should fail"
        except grpc.RpcError as error:
            assert isinstance(check, type) and error.code() in PROPER, (method, values, error)
        called.add(method)
    assert called == methods.keys(), methods.keys() - called


def test_every_method():
    """Each method answers an empty request, and one with an unknown job, worker ... with a proper status."""
    for method in service.methods:
        if method.name == "TransferLeadership":
            continue
        follows = method.name.startswith("Follow")  # some of these streams never end
        request = getattr(pb, method.input_type.name)
        names = {field.name: "none" for field in method.input_type.fields
                 if field.type == field.TYPE_STRING and field.label != field.LABEL_REPEATED}
        for message in (request(), request(**names)):
            try:
                answer = call(method.name, message, timeout=0.3 if follows else PATIENCE)
                assert answer.DESCRIPTOR is method.output_type if hasattr(answer, "DESCRIPTOR") else list(answer)
            except grpc.RpcError as error:
                ended = follows and error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
                assert ended or error.code() in PROPER and error.details(), (method.name, message, error)


def field(number, data):
    return bytes([number << 3 | 2, len(data)]) + data


def test_health():
    path = "/grpc.health.v1.Health/"
    check, watch = channel.unary_unary(path + "Check"), channel.unary_stream(path + "Watch")
    end = time.monotonic() + PATIENCE
    for request in (b"", field(1, b"nexus.v1.Nexus")):
        while (status := check(request, timeout=PATIENCE)) != b"\x08\x01":
            assert status == b"\x08\x02" and time.monotonic() < end, status  # during an election
            time.sleep(0.1)
    updates = watch(b"", timeout=PATIENCE)
    assert b"\x08\x01" in updates
    updates.cancel()


def test_reflection():
    """The server describes the same file that protoc has read."""
    for version in ("v1", "v1alpha"):
        ask = channel.stream_stream(f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo")
        requests = [field(7, b""), field(4, b"nexus.v1.Nexus.SubmitJob"), field(3, b"no.proto")]
        services, file, error = ask(iter(requests), metadata=admin, timeout=PATIENCE)
        assert b"nexus.v1.Nexus" in services and b"grpc.health.v1.Health" in services
        assert pb.DESCRIPTOR.serialized_pb in file
        assert b"there is no file" in error


def test_many_at_once():
    calls = [nexus.GetClusterStatus.future(pb.Empty(), metadata=admin, timeout=PATIENCE) for _ in range(500)]
    assert all(len(one.result().masters) == 3 for one in calls)


if sys.argv[4:] == ["watch"]:
    for update in channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", metadata=admin):
        print({b"\x08\x01": "serving", b"\x08\x02": "not serving"}[update], flush=True)

for name, test in list(globals().items()):
    if name.startswith("test_"):
        begin = time.monotonic()
        test()
        print(f"{name}: {time.monotonic() - begin:.2f} s", flush=True)

# The tests have replaced the root, so the next connection needs the new authority.
with open(certificates, "wb") as file:
    file.write(call("GetAuthorities", pb.Empty()).pem)
