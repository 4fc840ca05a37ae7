"""Ties a data file to the --cluster and --time-zone with which its counts were made.

Days begin at other times in another zone, and another cluster's counts must not be merged by
accident. So a file records both options, and a node refuses a file whose options differ.

But the recorded options may themselves be the mistake. A node that is added with a wrong time zone
is refused by its seeds, and goes on counting into its file. Once the operator has corrected the
option, refusing that file would lose those counts. So the options are only *settled*, and binding,
once the node has had a peer or has been ready.
"""

from counter.config import Config
from counter.disk.database import Meta
from counter.errors import ConfigError
from counter.model.windows import is_machine_zone


def check(name: str, meta: Meta, config: Config) -> None:
    """Raise ConfigError if a file is for another cluster or time zone. `name` is for the error."""
    # A node cannot start with the zone "localtime", so such a file takes the name of any zone.
    zone = config.time_zone if is_machine_zone(meta.time_zone) else meta.time_zone
    if (meta.cluster, zone) != (config.cluster, config.time_zone):
        options = f"--cluster {meta.cluster} --time-zone {zone}"
        raise ConfigError(f"{name} was written with {options}; use those, or another file")


def check_at_startup(path: str, meta: Meta, config: Config) -> None:
    """Like check(), but leave it to the node's seeds to judge options that are not settled."""
    if meta.is_settled or not config.peers:
        check(path, meta, config)


def settle(new: Meta, saved: Meta, *, has_joined: bool) -> Meta:
    """Return the metadata to save in place of `saved`. `new` has the node's current options.

    Changed options are saved only once a peer has accepted them. Otherwise one start with a second
    mistake, while the seeds were down, would tie the file to that mistake.
    """
    is_unchanged = (new.cluster, new.time_zone) == (saved.cluster, saved.time_zone)
    if saved.is_settled or new.members or (has_joined and is_unchanged):
        return new._replace(is_settled=True)
    return new._replace(cluster=saved.cluster, time_zone=saved.time_zone, is_settled=False)
