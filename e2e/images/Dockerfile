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

# The etcd that the kubeadm test starts from and returns to.
FROM scratch AS etcd-3.6
COPY etcd-3.6 /usr/local/bin/etcd
ENV PATH=/usr/local/bin

# For kubeadm's other static pods. They mount their binaries from the host, which saves importing 300 MB.
FROM pause AS control-plane
ENV PATH=/usr/local/bin
USER 0

# Serves a directory as S3 storage. Pods pass the arguments, such as `--access A --secret S --port :7070 posix /data`.
FROM scratch AS versitygw
COPY versitygw /versitygw
ENTRYPOINT ["/versitygw"]
