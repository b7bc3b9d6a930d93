"""When a rank starts the rounds that the coordinator opens, and how long it waits for them."""

from __future__ import annotations

from nexus.torch.elastic.connection import Connection
from nexus.torch.elastic.interval import IntervalProposer
from nexus.torch.elastic.participant import Participant
from nexus.torch.elastic.timeline import LoggedWait


class Rounds:
    """Drives the merger. It keeps no state between its calls, and each call may end in a newer timeline."""

    def __init__(self, rank: int, connection: Connection, participant: Participant, proposer: IntervalProposer):
        self._rank = rank
        self._coordinator = connection.coordinator
        self._merger = connection.merger
        self._checkpoints = connection.checkpoints
        self._participant = participant
        self._proposer = proposer

    def _start(self) -> None:
        self._proposer.start_rounds(self._participant.status)

    def advance(self) -> None:
        """Applies finished merges, saves a due checkpoint, starts new merges, and waits for the urgent ones."""
        merger = self._merger
        merger.collect()
        status = self._participant.refresh_status()
        if self._checkpoints.is_due(status):
            if not merger.is_idle:
                return  # the base must not change while it is saved, so no further merge starts until then
            self._checkpoints.save(status)
        self._proposer.propose(self._participant.status)
        # Faster ranks may open rounds without end, so the wait below starts no more of them after one cycle.
        sends_before = sum(merger.send_counts)
        sends_after_one_cycle = sends_before + len(merger.send_counts)
        self._start()
        wait = LoggedWait(self._coordinator, self._rank, "its exchange is on its way")
        while merger.must_wait:
            self.wait_briefly(wait)
            merger.collect()
            if sum(merger.send_counts) < sends_after_one_cycle:
                self._start()
        if sum(merger.send_counts) > sends_before:
            # If these rounds have closed the epoch, the rank must not train another batch of it.
            self._participant.refresh_status()

    def serve_until_merged(self, timeline: int) -> None:
        """Merges until all that this rank has trained is merged or on its way, or the group returns to a checkpoint."""
        merger = self._merger
        send_counts_before = list(merger.send_counts)
        wait = LoggedWait(self._coordinator, self._rank, "the last changes of the model are on their way")
        while not self._participant.refresh_status().merged and self._participant.timeline == timeline:
            has_sent_all = all(current > before for current, before in zip(merger.send_counts, send_counts_before))
            if has_sent_all and not self._participant.expects_closing:
                break  # other ranks may open rounds faster than this link takes them
            self._participant.call_or_switch_timeline(self._start)
            self.wait_briefly(wait)
            self._participant.call_or_switch_timeline(merger.collect)

    def wait_briefly(self, wait: LoggedWait) -> None:
        """Waits a moment for a merge in flight, or else for news from the coordinator."""
        if self._merger.is_idle:
            wait.poll_coordinator()
        else:
            self._merger.wait_briefly()
            wait.log_if_overdue(self._coordinator.status())

    def wait_for_merges(self) -> None:
        """Waits for all merges in flight, and applies their results to the model."""
        wait = LoggedWait(self._coordinator, self._rank, "its exchange is on its way")
        while not self._merger.is_idle:
            self.wait_briefly(wait)
            self._participant.call_or_switch_timeline(self._merger.collect)
