"""Sharing a client among forks and threads."""

import os
import signal
import threading

import pytest


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_forks_share_no_connections(shared_node, connect):
    counters = connect(shared_node)
    counters.increment("forks")
    children = []
    for _ in range(3):
        child = os.fork()
        if child == 0:
            for _ in range(50):
                counters.increment("forks")
            os._exit(0)
        children.append(child)
    for _ in range(50):
        counters.increment("forks")
    assert [os.waitpid(child, 0)[1] for child in children] == [0, 0, 0]
    assert counters.count("forks") == 201


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_child_does_not_wait_for_the_lock_of_its_parents_pool(counters):
    [node] = counters.transport.failover.nodes
    with node._pool.get().pool.mutex:  # as if another thread were taking a connection
        child = os.fork()
        if child == 0:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(20)
            try:
                counters.close()
                counters.increment("locked")
            finally:
                os._exit(0)
    os.waitpid(child, 0)
    assert counters.count("locked") == 1


def test_threads_share_a_client(shared_node, connect):
    counters = connect(shared_node)

    def work():
        for _ in range(50):
            counters.increment("threads")

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counters.count("threads") == 400
