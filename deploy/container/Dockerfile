# An image for managers and workers, made from the packed package:
#   npm pack ../.. && docker build --tag quorate --file Dockerfile .
ARG BASE=node:26-bookworm-slim
FROM ${BASE}
# PID 1 must forward signals and reap orphaned processes. Node.js does neither.
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -rf /var/lib/apt/lists/*
COPY *.tgz /tmp/
RUN npm install --global --ignore-scripts --no-audit --no-fund /tmp/*.tgz && rm -r /tmp/*.tgz /root/.npm
# A worker that is started as root runs programs as this user, who cannot enter the directories below.
RUN useradd --uid 7101 --user-group --home-dir /nonexistent --shell /usr/sbin/nologin quorate-task
# A new volume inherits the owner of its mount point.
RUN install --directory --owner=node --mode=700 /data /run/secrets
VOLUME /data
# Use a subdirectory, created on demand, because a volume may hold other files such as lost+found.
ENV QUORATE_DATA_DIR=/data/quorate QUORATE_LISTEN=0.0.0.0:7101
EXPOSE 7101 7201 9464
USER node
# glibc would keep freed memory for each thread: mallopt(3). Only a manager gets this setting, because handlers would inherit it.
# Unlike sh, bash passes on variables with any name.
ENTRYPOINT ["tini", "--", "bash", "-c", "[ \"$1\" = manager ] && export MALLOC_ARENA_MAX=${MALLOC_ARENA_MAX:-1}; exec quorate \"$@\"", "bash"]
CMD ["--help"]
