"""Reloads the secret, the tokens and the certificate, which a node does on SIGHUP.

If a file cannot be used, the node goes on with its previous contents, less any removed tokens. That
is easy to miss: the change is not in force, and the next restart fails. So GET /peers lists the
failure as a problem until a reload of that file succeeds.
"""

import logging
from collections.abc import Callable
from pathlib import Path

from counter.errors import ConfigError
from counter.node.node import Node

log = logging.getLogger("counter.system")


def reload_files(node: Node, load_certificate: Callable[[], None]) -> None:
    """Reload the files that the node's options name, and report any failures to its monitor."""
    config = node.config
    reloaders = [
        ("--secret-file", node.signer.reload, [config.secret_file]),
        ("--token-file", node.tokens.reload, [config.token_file]),
        ("--tls-cert", load_certificate, [config.tls_cert, config.tls_key]),
    ]
    reloaded = []
    failed = []
    for option, reload, paths in reloaders:
        if not any(paths):
            continue
        try:
            reload()
            reloaded.append(option)
        except ConfigError as error:
            if any(_is_pipe(path) for path in paths if path):
                # A pipe, as from --secret-file <(...), is empty after its first read.
                log.warning("cannot reload from a pipe: %s; to change it, restart the node", error)
            else:
                log.warning("cannot reload: %s; correct that, and send SIGHUP again", error)
                failed.append(option)

    node.monitor.failed_reloads = failed
    if reloaded and not failed:
        log.info("reloaded: options=%s", ",".join(reloaded))


def _is_pipe(path: str) -> bool:
    try:
        return Path(path).is_fifo()
    except OSError:  # For example, the node may not enter the file's folder.
        return False
