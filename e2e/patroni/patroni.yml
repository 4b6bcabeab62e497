# The test sets the addresses and PostgreSQL's directories in the environment. Paths are in the cluster's directory.
scope: test
name: primary
etcd3:
  protocol: https
  cacert: ca.crt
  cert: anonymous.crt
  key: anonymous.key
  username: patroni
bootstrap:
  dcs:
    # Ten times the default rate, so that Patroni notices short outages. Its timeouts are the defaults.
    loop_wait: 1
  initdb: [no-sync]
postgresql:
  pgpass: pgpass
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  parameters:
    # A killed server leaves no files outside its data directory.
    unix_socket_directories: ""
    dynamic_shared_memory_type: mmap
watchdog:
  mode: "off"
