"""Two ranks exchange numpy arrays through aggregators and through a communicator."""

import numpy

import nexus


def full(value):
    return numpy.full(100, value, numpy.float32)


group = nexus.join()
x = full(group.rank + 1)
group.all_reduce(x)
y = full(group.rank + 1)
group.all_reduce(y, op="sum", name="y", async_op=True).wait()
z = full(group.rank)
group.broadcast(z, root=1)
print("mean", x[0], "sum", y[0], "broadcast", z[0], "gathered", group.all_gather(full(group.rank)).sum())

parameters = full(10 + group.rank)
group.parameters(parameters)
group.push_pull(full(2 * group.rank + 1), parameters, learning_rate=0.5, momentum=0)
base = full(0)
group.base(base, name="model")
merged = group.merge(base, full(2 * group.rank + 2), name="model", learning_rate=1, momentum=0).wait()
print("parameters", parameters[0], "base", base[0], "version", merged.version)
group.report(1, loss=0.5)
group.barrier()

with nexus.Communicator([1, 0]) as pair:
    x = full(pair.rank + 2)
    pair.all_reduce(x, "product")
    if pair.rank == 0:
        pair.send(full(7), 1)
    else:
        pair.receive(y, 0)
    print("member", pair.rank, "product", x[0], "received", y[0])
