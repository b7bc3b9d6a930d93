"""Processes and threads in virtual time. Only one thread runs at a time, and the seed chooses which.

A killed process is never scheduled again, so none of its ``finally`` blocks runs. Its threads stay until the real
process ends, which therefore serves only one simulation.
"""

import _thread
import json
import math
import os
import random
import signal
import sys
import traceback

from training import world


def to_ns(seconds):
    return math.inf if seconds == math.inf else math.ceil(seconds * 1e9)


def never():
    return False


def _make_held_lock():
    lock = _thread.allocate_lock()
    lock.acquire()
    return lock


class Thread:
    """Has what Nexus uses of ``threading.Thread``."""

    def __init__(self, target, args=(), name="", daemon=True, process=None):
        self.name, self.daemon = name, daemon
        self.process = process or kernel.process
        self.ident = id(self)
        self.condition, self.until_ns = never, 0
        self.turn = _make_held_lock()
        self.has_returned = False
        self._function = lambda: target(*args)

    def start(self):
        kernel.threads.append(self)
        _thread.start_new_thread(self._run, ())

    def _run(self):
        self.turn.acquire()
        try:
            self._function()
        except BaseException:
            kernel.failure = traceback.format_exc()
        self.has_returned = True
        kernel.threads.remove(self)
        kernel.pass_turn()

    def is_alive(self):
        return not self.has_returned

    def join(self, timeout=None):
        kernel.wait(lambda: self.has_returned, math.inf if timeout is None else timeout)


class Process:
    """What the kernel knows of a process. The doubles of the cluster all share one without a program."""

    def __init__(self):
        self.main = None
        self.handlers = {}
        self.pending_signals = []
        self.exit_hooks = []
        self.is_frozen = False
        self.status = None  # as of subprocess: negative for a signal

    def enter(self):
        """Is called before one of its threads runs."""

    def on_call(self, name, arguments=()):
        """Is called before it changes a file or calls libnexus."""

    def send_signal(self, number):
        handler = self.handlers.get(number, signal.SIG_DFL)
        if handler == signal.SIG_DFL:
            self.exit(-number)
        elif callable(handler) and number not in self.pending_signals:
            self.pending_signals.append(number)

    def exit(self, status):
        if self.status is not None:
            return
        self.status = status
        kernel.threads = [thread for thread in kernel.threads if thread.process is not self]
        if kernel.process is self:
            kernel.block(never, math.inf)

    def run(self, program):
        """Runs the main thread as Python does: an exception in an exit hook is only printed."""
        status = 0
        try:
            program()
        except SystemExit as request:
            status = request.code or 0
        except BaseException as error:
            status = 1
            sys.last_value = error
            self.on_exception(error)
        self.main.has_returned = True
        while self.exit_hooks:
            try:
                self.exit_hooks.pop()()
            except Exception as error:
                self.on_exception(error)
        self.exit(status)

    def on_exception(self, error):
        raise error


class Kernel:
    def __init__(self):
        self.now_ns = 0
        self.threads = []
        self.cluster = Process()
        self.process = self.cluster
        self.thread = None
        self.failure = None  # of a thread other than a script's
        self.mailboxes = {}  # by node: a function for its mail, which must not wait
        self._block = world.Block(lambda flag, until_ns: self.block(lambda: flag[0], until_ns))

    def start(self, seed):
        """Makes the calling thread the first one."""
        self.chance = random.Random(seed)
        self.thread = Thread(None)
        self.threads.append(self.thread)
        world.start(seed, self._block, "NEXUS_TRACE" in os.environ)

    @property
    def now(self):
        return self.now_ns / 1e9

    def _choose_thread(self):
        """Runs the actors until a thread can go on."""
        while True:
            threads = [thread for thread in self.threads if not thread.process.is_frozen]
            ready = [thread for thread in threads if thread.until_ns <= self.now_ns or thread.condition()]
            if ready:
                return self.chance.choice(ready)
            self.now_ns = world.run(min(thread.until_ns for thread in threads))
            if mail := world.take_mail():
                for node, kind, body in json.loads(mail):
                    self.mailboxes[node](kind, body)

    def pass_turn(self):
        self.thread = self._choose_thread()
        self.process = self.thread.process
        self.process.enter()
        self.thread.turn.release()

    def block(self, condition, until_ns):
        """Waits as C code does: no handler of a signal runs."""
        thread = self.thread
        thread.condition, thread.until_ns = condition, until_ns
        self.pass_turn()
        thread.turn.acquire()

    def handle_signals(self):
        process = self.process
        while process.pending_signals and self.thread is process.main:
            number = process.pending_signals.pop(0)
            if callable(handler := process.handlers.get(number)):
                handler(number, None)

    def wait(self, condition, seconds=math.inf):
        """Waits as Python code does. Returns whether the condition holds."""
        until_ns = self.now_ns + to_ns(seconds)
        signals = self.process.pending_signals if self.thread is self.process.main else None
        while not condition() and self.now_ns < until_ns:
            self.block(condition if signals is None else lambda: signals or condition(), until_ns)
            self.handle_signals()
        return bool(condition())

    def sleep(self, seconds):
        self.wait(never, seconds)

    def spawn(self, function, *arguments, after=0.0):
        """Starts a thread of the cluster."""
        thread = Thread(function, arguments, process=self.cluster)
        thread.until_ns = self.now_ns + to_ns(after)
        thread.start()


kernel = Kernel()
