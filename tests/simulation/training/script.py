"""The program of each rank: one tiny model, in each kind of loop. It uses only the public interface of nexus.torch."""

from types import SimpleNamespace

import torch
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset

from training.scenario import SLOTS, UNIT


class Counters(torch.nn.Module):
    def __init__(self, scenario, observer):
        super().__init__()
        self._observer = observer
        self.counts = torch.nn.Parameter(torch.zeros(scenario.fragments, SLOTS))
        self.thawed = torch.nn.Parameter(torch.zeros(SLOTS), requires_grad=False) if scenario.thaws else None
        self.register_buffer("mean", torch.zeros(1))

    def forward(self, epoch, batch, place):
        slot = self._observer().step(self, epoch, torch.as_tensor(batch).unique().tolist(), place)
        self.mean.add_(slot / SLOTS).div_(2)
        counts, thawed = self._share("counts"), self._share("thawed")
        return counts[:, slot].sum() + (0 if thawed is None else thawed[slot])

    def _share(self, name):
        """Returns a parameter whose gradient the processes of the rank add up."""
        parameter, process = getattr(self, name), self._observer()
        if process.size == 1 or parameter is None or not parameter.requires_grad:
            return parameter
        view = parameter.view_as(parameter)
        view.register_hook(lambda gradient: process.add_gradients(name, gradient))
        return view


class Adder(torch.optim.Optimizer):
    """Ignores its learning rate, which Nexus lowers for a new rank. Its state counts its steps."""

    def __init__(self, parameters):
        super().__init__(parameters, {"lr": 1.0})

    @torch.no_grad()
    def step(self):
        for parameter in self.param_groups[0]["params"]:
            if parameter.grad is not None:
                parameter.add_(parameter.grad, alpha=UNIT)
                self.state[parameter]["steps"] = self.state[parameter].get("steps", 0) + 1


class Schedule(torch.optim.lr_scheduler.ExponentialLR):
    """Each process has its own class, because Nexus patches it."""

    def __init__(self, optimizer):
        super().__init__(optimizer, 0.999)


class Stream(IterableDataset):
    def __init__(self, samples):
        self._samples = samples

    def __iter__(self):
        return iter(self._samples)


class Reader:
    """A script's own reader of data, as in llm.c."""

    def __init__(self, length):
        self._length = length
        self.position = 0

    def read(self):
        self.position += 1
        return divmod(self.position - 1, self._length)


#: Stands for nexus.torch in the run on one machine, which is the judge.
WITHOUT_NEXUS = SimpleNamespace(diloco=lambda *_, **__: SimpleNamespace(merge=lambda: None))


class Script:
    """observer: returns a ``RankProcess`` of training.py, in which the time passes."""

    def __init__(self, scenario, observer, package):
        self.package = package
        torch.manual_seed(0)
        self.scenario, self.observer = scenario, observer
        self.model = Counters(scenario, observer)
        self.optimizer = Adder(self.model.parameters())
        self.schedule = Schedule(self.optimizer)
        samples = list(range(scenario.batches))
        if scenario.is_elastic and scenario.loop == "stream" and scenario.seed % 3:
            samples = [torch.full((16,), sample) for sample in samples]  # some streams have tensors as samples
        if scenario.loop == "stream":
            self.loader = DataLoader(Stream(samples))
        elif observer().size > 1:
            self.loader = DataLoader(samples, sampler=DistributedSampler(samples, observer().size, observer().number))
        else:
            self.loader = DataLoader(samples, observer().batch_size, shuffle=True)

    def train(self, epoch, batch, count=None, ends_step=True):
        if self.scenario.thaws and epoch >= 1:
            self.model.thawed.requires_grad_()
        self.model(epoch, batch, (count, self.schedule.last_epoch)).backward()
        if ends_step:
            self.optimizer.step()
            self.schedule.step()
            self.optimizer.zero_grad(set_to_none=True)

    def two_lines(self):
        run = self.package.diloco(self.model, self.optimizer, self.loader, **self.scenario.options)
        count = 0
        for epoch in range(self.scenario.epochs):
            for index, batch in enumerate(self.loader):
                self.train(epoch, batch, count, (index + 1) % self.scenario.accumulated == 0)
                count += 1
            self.observer().test()
        return run, count

    stream = two_lines

    def explicit(self):
        state = {"schedule": self.schedule}
        run = self.package.DiLoCo(self.model, self.optimizer, state=state, **self.scenario.options)
        batches = run.batches(self.loader)
        with run:
            for epoch in run.epochs(self.scenario.epochs):
                for sample in batches:
                    self.train(epoch, sample)
                    run.step()
                self.observer().test()
        return run, None

    def framework(self):
        run = self.package.DiLoCo(state={"schedule": self.schedule}, **self.scenario.options)
        epochs = self.scenario.epochs
        where = {"epoch": 0, "batch": 0}
        where.update(run.attach(self.model, self.optimizer, read_loop=where.copy))
        share = run.divide(self.loader)
        run.start()
        where["epoch"] = epochs if where.get("ended") else max(where["epoch"], run.epoch)
        while where["epoch"] < epochs:
            batches = self.loader
            if run.is_elastic:
                batches = (step[0] for step in iter(run.lease(self.loader, where["epoch"]).next_step, []))
            elif share:
                share.begin(where["epoch"])
                share.skipped = where["batch"]
            for sample in batches:
                run.begin_step()
                self.train(where["epoch"], sample)
                run.step()
                where["batch"] += 1
            where.update(epoch=where["epoch"] + 1, batch=0)
            self.observer().test()
        run.finish()
        return run, None

    def steps(self):
        run = self.package.diloco(self.model, self.optimizer, **self.scenario.options)
        count = getattr(self, self.scenario.style.replace(" ", "_"))(run)
        run.merge()
        return run, count

    def own_steps(self, run):
        for step in range(run.steps, self.scenario.total // run.world):
            self.train(*divmod(step * run.world + run.rank, self.scenario.batches))

    def progress(self, run):
        while run.progress < self.scenario.total:
            self.train(*divmod(run.progress, self.scenario.batches))

    def counter(self, _):
        count = 0
        while count < self.scenario.total:
            self.train(*divmod(count, self.scenario.batches), count)
            count += 1
        return count

    def reader(self, _):
        reader = Reader(self.scenario.batches)
        for step in range(self.scenario.total):
            self.train(*reader.read(), step)
        return reader.position

    def loop(self):
        """Returns the run, and the script's own count of its batches if it has one."""
        return getattr(self, self.scenario.loop.replace(" ", "_"))()

    def main(self):
        run, count = self.loop()
        self.observer().end_loop(self, run.progress, count)
        if run.rank == 0 and run.process == 0:
            torch.save(self.model.state_dict(), "model.pt")
        if run.rank == 0:
            run.save("common.pt")
