"""The jobs that features.py measures.

A job is a function that prepares a node, measures one call, and checks the result. To add one,
write it in the file for its topic: writes.py, metering.py, reads.py, transfers.py or storage.py.

    trial.py        registers the jobs, runs their nodes, and measures
    interfaces.py   the same operations through HTTP, the Python client and the command
    data.py         seeded names and amounts
"""

from . import metering, reads, storage, transfers, writes
from .trial import Job

JOBS = {
    job.name: job
    for module in (writes, metering, reads, transfers, storage)
    for job in vars(module).values()
    if isinstance(job, Job)
}
