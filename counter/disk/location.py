"""Keeps track of where the data file is, even after the node's working folder has been deleted.

A deploy tool may link the data file into each release, start the node there with a relative --data,
and later prune that release. The relative path then leads nowhere, so the node has to remember
where it led. The real path is not enough, because a link on the way can still be repointed:

    releases/1/data/counts.db    --data is data/counts.db, and releases/1/data links to /srv/data,
    /srv/data/counts.db          which links to /disk1 today, but may link to /disk2 tomorrow.
    /disk1/counts.db

The next start will go through /srv/data, so after the prune, saves have to do that too. We
therefore remember each link on the way, and continue from the first one that is left.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

MAX_LINKS = 40  # Linux gives up after as many, since they probably form a loop.


class LinkChain(NamedTuple):
    """The way from a relative path to its file.

    Attributes:
        paths_by_link: Each symbolic link on the way, in order, and the file's path through it.
        real_path: The file's path without any link.
    """

    paths_by_link: dict[Path, Path]
    real_path: Path


class Location:
    """The path under which a node finds its data file."""

    def __init__(self, given_path: str) -> None:
        self._given_path = given_path
        self._startup_folder = _find_working_folder()
        self._chain = LinkChain({}, Path(os.path.realpath(given_path)))
        self.refresh()

    @property
    def path(self) -> str:
        """The path at which to open the data file now.

        Normally that is the path as given, since the next start will look there. If it is relative
        and the working folder has been deleted, it is the path through the first remembered link
        that still leads out of the release, or else the real path.
        """
        with suppress(FileNotFoundError):
            os.path.abspath(self._given_path)  # This raises if the working folder is gone.
            return self._given_path

        chain = self._chain
        for link, path in chain.paths_by_link.items():
            # A new checkout may have taken the release's place, with a folder or link of its own.
            if os.path.islink(link) and not self._is_in_release(Path(os.path.realpath(path))):
                return str(path)
        return str(chain.real_path)

    def refresh(self) -> None:
        """Remember where the path leads now. Call this whenever a link may have been repointed."""
        folder = _find_working_folder()
        if folder is None or folder != self._startup_folder:
            # A prune has deleted or moved the folder. From its new place, a relative link would
            # lead somewhere else, so keep the chain that we have.
            return

        with suppress(OSError):
            chain = _trace(self._given_path, folder)
            if chain.paths_by_link and not self._is_in_release(chain.real_path):
                self._chain = chain

    def _is_in_release(self, real_path: Path) -> bool:
        """Return whether a path is in the release, where a file would be lost with the next prune.

        We do not know the release's top folder, so there are two signs:

        1. The path is under the folder in which the node started.
        2. The path leads to no file, through a place where a link used to be.

        The second sign is for a node that started in a subfolder, while its release is only partly
        deleted. Suppose that it started in releases/1/app, with --data data/counts.db:

            releases/1/app/data     links to releases/1
            releases/1/counts.db    links to /srv/counts.db

        If a prune deletes the second link first, --data leads to releases/1/counts.db. That path is
        not under releases/1/app, but the prune is about to delete its folder too.
        """
        if self._startup_folder and real_path.is_relative_to(self._startup_folder):
            return True
        passes_old_link = any(map(real_path.is_relative_to, self._chain.paths_by_link))
        return passes_old_link and not os.path.exists(real_path)


def _find_working_folder() -> Path | None:
    try:
        return Path.cwd()
    except OSError:
        return None


def _trace(path: str, working_folder: Path) -> LinkChain:
    """Follow a path one name at a time, as the system does."""
    paths_by_link: dict[Path, Path] = {}
    link_count = 0
    reached = working_folder
    names = list(Path(path).parts)
    while names and link_count < MAX_LINKS:
        name, *names = names
        entry = reached.parent if name == ".." else reached / name
        if entry.is_symlink():
            link_count += 1
            paths_by_link.setdefault(entry, entry.joinpath(*names))
            names = [*entry.readlink().parts, *names]
        else:
            reached = entry
    return LinkChain(paths_by_link, reached.joinpath(*names))
