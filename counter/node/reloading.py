"""Reloads the secret, the tokens and the certificate, which a node does on SIGHUP.

If a file cannot be used, the node goes on with its previous contents, less any removed tokens. That
is easy to miss: the change is not in force, and the next restart fails. So GET /peers lists the
failure as a problem until a reload of that file succeeds.

A reload can also read the wrong file. Docker mounts a single file by its inode, and most editors
save by replacing the file, so the container goes on seeing the old one. The node can tell if the
old file was deleted, but not if it was renamed. It therefore also logs how the tokens have changed.
"""

import logging
import os
from collections.abc import Callable
from pathlib import Path

from counter.errors import ConfigError
from counter.node.node import Node

log = logging.getLogger("counter.system")

FAULTY_FILE_ADVICE = "see its log, correct the file, and send SIGHUP"
STALE_MOUNT_ADVICE = (
    "the mounted file was replaced outside the container, so recreate the container"
)


def reload_files(node: Node, load_certificate: Callable[[], None]) -> None:
    """Reload the files that the node's options name, and report any failures to its monitor."""
    config = node.config
    reloaders = [
        ("--secret-file", node.signer.reload, [config.secret_file]),
        ("--token-file", node.tokens.reload, [config.token_file]),
        ("--tls-cert", load_certificate, [config.tls_cert, config.tls_key]),
    ]
    old_tokens = node.tokens.in_force()
    reloaded = []
    failed = {}
    for option, reload, optional_paths in reloaders:
        paths = [path for path in optional_paths if path]
        if not paths:
            continue
        try:
            reload()
            reloaded.append(option)
        except ConfigError as error:
            if any(Path(path).is_fifo() for path in paths):
                # A pipe, as from --secret-file <(...), is empty after its first read.
                log.warning("cannot reload from a pipe: %s; to change it, restart the node", error)
            else:
                log.warning("cannot reload: %s; correct that, and send SIGHUP again", error)
                failed[option] = FAULTY_FILE_ADVICE
        if any(map(_is_stale_mount, paths)):
            log.warning("cannot reload %s: %s", option, STALE_MOUNT_ADVICE)
            failed[option] = STALE_MOUNT_ADVICE

    node.monitor.failed_reloads = failed
    if config.token_file:
        tokens = node.tokens.in_force()
        log.info("tokens: added=%d removed=%d", len(tokens - old_tokens), len(old_tokens - tokens))
    if reloaded and not failed:
        log.info("reloaded: options=%s", ",".join(reloaded))


def _is_stale_mount(path: str) -> bool:
    """Return whether a file has been deleted, and is still at `path` only because of a mount."""
    try:
        # A path like /dev/fd/3 can lead to a deleted file too, but its real path does not exist.
        return os.stat(os.path.realpath(path)).st_nlink == 0
    except OSError:
        return False
