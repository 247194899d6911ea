# The container image. From the root of the repository:
#
#   docker build -f packaging/container/Dockerfile -t ferromq .
#
# `cargo xtask dist` uses this file too: it runs rootfs.sh itself, and passes the result in place of the stage `build`.

FROM rust:1.100.1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends busybox ca-certificates netcat-openbsd procps tini tzdata
WORKDIR /source
COPY . .
ARG TARGETARCH
# The caches keep the compiled dependencies. Cargo compares modification times, so our own crates are marked as changed.
RUN --mount=type=cache,id=ferromq-cargo,target=/cargo,sharing=locked \
    --mount=type=cache,id=ferromq-target-$TARGETARCH,target=/source/target,sharing=locked \
    find . -path ./target -prune -o -name '*.rs' -exec touch {} + && \
    rm -rf target/staging && \
    CARGO_HOME=/cargo cargo xtask dist --no-pgo --only tarball && \
    sh packaging/container/rootfs.sh target/staging/ferromq-*/ /rootfs

FROM scratch AS image
COPY --from=build /rootfs/system/ /
COPY --from=build --chown=3000:3000 /rootfs/home/ /home/
# With HOME, a uid that has no account gets the same default paths.
ENV HOME=/home/rocketmq \
    FERROMQ_CONTAINER=1 \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    ROCKETMQ_HOME=/home/rocketmq/rocketmq-5.5.0 \
    ROCKETMQ_VERSION=5.5.0
LABEL org.opencontainers.image.title="FerroMQ" \
      org.opencontainers.image.description="A replacement for the servers of Apache RocketMQ" \
      org.opencontainers.image.version="0.9.0" \
      org.opencontainers.image.licenses="Apache-2.0 AND BSD-3-Clause AND GPL-2.0-only AND GPL-3.0-or-later AND LGPL-2.1-or-later AND MIT AND MPL-2.0"
EXPOSE 9876 10909 10911 10912
# Kubernetes accepts runAsNonRoot only with a number.
USER 3000:3000
WORKDIR /home/rocketmq/rocketmq-5.5.0/bin
ENTRYPOINT ["/home/rocketmq/rocketmq-5.5.0/bin/docker-entrypoint.sh"]

# `--target operator`: for the RocketMQ operator, which sets no command and mounts its volumes below /root.
FROM image AS operator
USER 0:0
ENV HOME=/root
CMD ["./operator.sh"]

# The last stage is the default.
FROM image
