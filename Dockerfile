# Each target is an image:
#   docker build --target server .     etcd, etcdctl and etcdutl only; the default
#   docker build --target debug .      the same with a shell
#   docker build --target operator .   the Kubernetes operator, and quorate-backup, which runs in the pods that make backups
#
# The binaries are static, so the images need no base image. By default the stage `binaries` compiles them. With
# `--build-context binaries=DIR` they come from a directory that dev/scripts/image-root has filled, and no image is pulled.
# `cargo xtask images` does this for the tests.

FROM docker.io/library/rust:1.95.0-bookworm AS binaries
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static ca-certificates
WORKDIR /source
COPY . .
# Only downloads and RocksDB are cached. Builds of RocksDB are named by their inputs. Cargo's target directory isn't: cargo compares
# modification times, and would take the build of another checkout for this one's.
RUN --mount=type=cache,id=quorate-registry,sharing=locked,target=/usr/local/cargo/registry \
    --mount=type=cache,id=quorate-rocksdb,target=/rocksdb \
    ROCKSDB_LIB_DIR=/rocksdb make build && dev/scripts/image-root bin /

FROM scratch AS server
ARG VERSION=unreleased
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Quorate" \
      org.opencontainers.image.description="An etcd-compatible key-value server, with etcdctl and etcdutl" \
      org.opencontainers.image.source="https://github.com/quorate/quorate" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=binaries /image/server/ /
# Empty directories that etcd's image has too.
COPY --from=binaries --chown=65532:65532 /image/data/ /var/etcd/
COPY --from=binaries --chown=65532:65532 /image/data/ /var/lib/etcd/
ENV PATH=/usr/local/bin:/bin
# Relative paths, such as that of the default data directory, mean the same as in etcd's image.
WORKDIR /var/lib/etcd
# The user is a number because Kubernetes can't verify that a user name isn't root's.
USER 65532:65532
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

FROM server AS debug
COPY --from=binaries /image/debug/ /

FROM scratch AS operator
ARG VERSION=unreleased
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Quorate operator" \
      org.opencontainers.image.description="Runs clusters of Quorate on Kubernetes" \
      org.opencontainers.image.source="https://github.com/quorate/quorate" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=binaries /image/operator/ /
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/quorate-operator"]

# Without `--target`, docker builds the last stage.
FROM server
