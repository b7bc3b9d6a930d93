"""Does what known.c does, with the methods of Group."""

from array import array

import nexus
from nexus.group import BASE_BLOCK, IN_EXCHANGE, IN_STEPS

group = nexus.join()
print("codec", group.codec)
group.pin_aggregators()
group.measure_link(1000)
base = array("f", [1] * BASE_BLOCK + [2 + group.rank] * BASE_BLOCK)
group.set_activity(IN_EXCHANGE)
group.base(base, name="model", known=bytes([1, group.rank == 0]))
group.set_activity(IN_STEPS)
group.barrier()
print("base", base[0], base[-1])
group.count_steps(3, 3, 10)
group.note_position(1, 3)
group.note_progress(3, 2)
group.deliver_reports()
