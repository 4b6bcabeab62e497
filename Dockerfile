# Each target is an image:
#   docker build --target server .     etcd, etcdctl and etcdutl only; the default
#   docker build --target debug .      the same with a shell
#   docker build --target etcd .       the binaries of `server`, run as root like etcd's own image
#   docker build --target operator .   the Kubernetes operator, and quorate-backup for backup pods
#
# `--build-arg PGO=1` builds the server of a release, which needs less CPU time but is compiled twice. Add
# `--build-arg PROFILES=DIR` to reuse a release's profile, from a directory in the build context.
#
# The binaries are static, so there is no base image. The stage `binaries` compiles them by default. With
# `--build-context binaries=DIR`, they come from a directory populated by dev/scripts/image-root, and no image is
# pulled. `cargo xtask images` does this for the tests.

ARG PGO=""

FROM docker.io/library/rust:1.95.0-bookworm AS compilers
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static ca-certificates

# The training for PGO uses etcd's load generator.
FROM compilers AS compilers-with-go
COPY --from=docker.io/library/golang:1.26-bookworm /usr/local/go /usr/local/go
ENV PATH=/usr/local/go/bin:$PATH

FROM compilers${PGO:+-with-go} AS binaries
ARG PGO
ARG PROFILES=""
WORKDIR /source
COPY . .
# Cache only downloads and RocksDB, whose builds are keyed by their inputs. Cargo compares mtimes, so a cached target
# directory could supply stale artifacts from another checkout.
RUN --mount=type=cache,id=quorate-registry,sharing=locked,target=/usr/local/cargo/registry \
    --mount=type=cache,id=quorate-rocksdb,target=/rocksdb \
    ROCKSDB_LIB_DIR=/rocksdb make build PGO="$PGO" PROFILES="$PROFILES" && \
    dev/scripts/image-root bin /

# The layer that `etcd` and `server` share.
FROM scratch AS base
ARG VERSION=unreleased
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Quorate" \
      org.opencontainers.image.description="An etcd-compatible key-value server, with etcdctl and etcdutl" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=binaries /image/server/ /
ENV PATH=/usr/local/bin:/bin
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# Installers such as kubeadm set no user, and mount keys and data that only root can read.
FROM base AS etcd
COPY --from=binaries /image/data/ /var/etcd/
COPY --from=binaries /image/data/ /var/lib/etcd/
WORKDIR /var/lib/etcd
USER 0

FROM base AS server
# Empty directories that etcd's image has too.
COPY --from=binaries --chown=65532:65532 /image/data/ /var/etcd/
COPY --from=binaries --chown=65532:65532 /image/data/ /var/lib/etcd/
# Relative paths, including the default data directory, resolve as in etcd's image.
WORKDIR /var/lib/etcd
# Kubernetes needs a numeric UID to verify runAsNonRoot.
USER 65532:65532

FROM server AS debug
COPY --from=binaries /image/debug/ /

FROM scratch AS operator
ARG VERSION=unreleased
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Quorate operator" \
      org.opencontainers.image.description="Runs Quorate clusters on Kubernetes" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=binaries /image/operator/ /
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/quorate-operator"]

# Without `--target`, docker builds the last stage.
FROM server
