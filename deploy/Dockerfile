# The server and the `counter` command. docs/guides/containers.md covers Compose and Kubernetes.
# Without either, run this from the project root on each machine, with the same files `secret` and
# `tokens`, which docs/guides/security.md shows how to create:
#
#     docker build -f deploy/Dockerfile -t counter-server .
#     docker run --network host --user "$(id -u):65532" -v counter:/data \
#         -v "$PWD/secret:/secret:ro" -v "$PWD/tokens:/tokens:ro" \
#         counter-server --host :: --secret-file /secret --token-file /tokens \
#         --data /data/counter.db --peers box1:8080,box2:8080,box3:8080
#
# After changing a mounted file, recreate the container. It does not see a file that an editor has
# replaced, so SIGHUP is not enough.

FROM python:3.15.1-slim-trixie

COPY . /src
# tzdata is for --time-zone.
RUN pip install --no-cache-dir --root-user-action=ignore /src '/src/client[cli]' tzdata && rm -rf /src

# Run unprivileged. /data is group-writable so that any --user in this group can use a new volume.
RUN install -d -m 0770 -g 65532 /data
USER 65532:65532
EXPOSE 8080

# PID 1 discards signals that have no handler, so block SIGTERM until the node has installed one.
ENTRYPOINT ["env", "--block-signal=TERM", "python", "-m", "counter_server"]

# The check reads the port and TLS options from PID 1's command line and from the environment. Swarm
# restarts unhealthy containers, so tolerate five minutes of failed checks: a traffic spike must not
# restart every node at once. The start period allows for loading a full data file.
HEALTHCHECK --interval=30s --timeout=10s --start-period=7m --retries=10 CMD xargs -0 sh -c \
    'until [ "$1" = counter_server ]; do shift; done; shift; python -m counter_server check "$@"' \
    sh < /proc/1/cmdline
