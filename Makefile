# Targets install missing packages first. Then they call xtask (Rust) or a script.
#
#   make build    builds all binaries into bin/
#   make run      starts one member on 127.0.0.1:2379
#   make demo     starts a Kubernetes on this machine, with the operator and a cluster of three members
#   make test     runs every test; the last line is `N passed, M failed`
#   make verify   runs the checks that a commit must pass; changes nothing
#   make fix      formats the code, applies clippy's suggestions, and writes crds/ and other generated files
#   make compatibility   updates the tables of docs/compatibility.md
#   make pictures writes the pictures of the console in docs/images/
#   make cargo    runs cargo with the same settings, for example with ARGS="test --release -p quorate-server"
#   make fuzz     fuzzes each parser of untrusted input for a minute
#   make simulate simulates clusters whose machines, disks and links fail, until Ctrl-C or for example with ARGS="--seeds 1000"
#   make mutants  puts deliberate mistakes into a copy of the server, and shows which of them the simulator finds
#   make release  makes packages, archives, images and charts in bin/release/; TARGETS=x86_64 or TARGETS=aarch64 for one processor
#   make publish  uploads them: the images and charts to REGISTRY, all files to GitHub
#   make bench    compares three of our members with three of upstream's under etcd's load generator; BENCH selects others

# Builds are kept outside the checkout, so that they stay when it is deleted: compiling RocksDB alone takes minutes.
export QUORATE_CACHE ?= $(or $(HOME),$(CURDIR))/.cache/quorate
export CARGO_TARGET_DIR ?= $(QUORATE_CACHE)/target
# Folder of the RocksDB library, which scripts/build-rocksdb compiles and the crate librocksdb-sys links. Its name changes with the crate's
# version and with the script.
ROCKSDB_VERSION := $(shell sed -n '/^name = "librocksdb-sys"/{n;s/^version = "\(.*\)"/\1/p}' Cargo.lock)
ROCKSDB_RECIPE := $(firstword $(shell cksum scripts/build-rocksdb))
export ROCKSDB_LIB_DIR ?= $(QUORATE_CACHE)/rocksdb/$(ROCKSDB_VERSION)-$(ROCKSDB_RECIPE)
export ROCKSDB_STATIC ?= 1

XTASK = cargo run --release --quiet --bin xtask --

# One of side-by-side, fan-out, leases, growth, kubernetes, surface-marks, large-answers, large-store, console, failover, hardship, catch-up,
# restore, operator-marks, operator-scale and backup-marks.
BENCH ?= side-by-side

.PHONY: build run demo test verify fix compatibility pictures cargo fuzz simulate mutants release publish bench

build:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build

run:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build etcd etcdctl
	@printf '%s\n' '' \
	  'A member starts on http://127.0.0.1:2379 with its data in ./default.etcd. In another terminal:' \
	  '  bin/etcdctl put greeting hello' \
	  '  bin/etcdctl get greeting' \
	  '  bin/etcdctl watch --prefix greet' \
	  'Ctrl-C ends it; the data stays. Other flags: make run ARGS="--listen-client-urls=..."' ''
	@exec bin/etcd $(ARGS)

demo:
	@dev/scripts/install-packages test
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build
	@$(XTASK) tools etcd coredns helm versitygw kube-router kubernetes
	@$(XTASK) images
	@cargo run --release --quiet --bin demo -- $(ARGS)

test:
	@dev/scripts/install-packages $(if $(filter-out in-process simulation,$(or $(GROUPS),all)),test,build)
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) test $(GROUPS)

verify:
	@dev/scripts/install-packages test
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) verify

fix:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) fix

compatibility:
	@dev/scripts/install-packages test
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build
	@$(XTASK) tools etcd
	@QUORATE_WRITE_PAGE=1 cargo test --release --quiet --workspace --test compat surface::

pictures:
	@dev/scripts/install-packages test
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build
	@$(XTASK) tools etcd
	@QUORATE_WRITE_SCREENSHOTS=1 cargo test --release --quiet --workspace --config .cargo/checks.toml --config .cargo/tests.toml --test server console::

cargo:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@cargo $(ARGS)

fuzz:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) fuzz $(ARGS)

simulate:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@cargo run --release --quiet --config .cargo/checks.toml --bin quorate-simulator -- $(ARGS)

mutants:
	@dev/scripts/install-packages build
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) mutants $(ARGS)

release:
	@dev/scripts/install-packages release
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) release $(TARGETS)

publish:
	@dev/scripts/publish $(REGISTRY)

bench:
	@dev/scripts/install-packages test
	@scripts/build-rocksdb
	@scripts/claim-target
	@$(XTASK) build
	@$(XTASK) tools $(if $(filter operator-% backup-%,$(BENCH)),,etcd etcd-tools $(filter kubernetes,$(BENCH)))
	@$(if $(filter operator-% backup-%,$(BENCH)),$(XTASK) images)
	@cargo run --release --bin quorate-bench -- $(BENCH) $(ARGS)
