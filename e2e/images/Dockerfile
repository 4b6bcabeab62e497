# Images that the tests need in addition to ours. `cargo xtask images` copies their static binaries into the context.

FROM scratch AS pause
COPY pause /pause
USER 65532:65532
ENTRYPOINT ["/pause"]

FROM scratch AS coredns
COPY coredns /coredns
ENTRYPOINT ["/coredns"]

# Has the same paths, working directory and command as upstream's own image.
FROM scratch AS upstream-etcd
COPY etcd etcdctl etcdutl /usr/local/bin/
ENV PATH=/usr/local/bin
WORKDIR /var/etcd/
WORKDIR /var/lib/etcd/
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# Serves a directory as S3 storage. Pods pass the arguments, such as `--access A --secret S --port :7070 posix /data`.
FROM scratch AS versitygw
COPY versitygw /versitygw
ENTRYPOINT ["/versitygw"]
