# Each target lists and installs any missing packages, then calls cargo, xtask (dev/xtask) or a script.
#
#   make run            builds etcd and etcdctl quickly, and starts one member on 127.0.0.1:2379
#   make build          builds all binaries into bin/, optimised and static; with PGO=1, the server as `make pgo` does
#   make pgo            builds bin/etcd as in a release, with link-time and profile-guided optimisation;
#                       PROFILES=DIRECTORY reuses an earlier profile, also with PGO=1, `release` and `bench`
#   make images         builds optimised images for this machine in bin/images-release/; REGISTRY=HOST also pushes them;
#                       PGO=1 as for `build`
#   make demo           starts a Kubernetes cluster on this machine, with the operator and three members
#   make test           runs the tests that any user can run; the last line is `N passed, M failed`
#   make test-all       adds the tests that need root, a browser or Kubernetes;
#                       GROUPS="..." selects groups for both targets
#   make verify         runs the checks that a commit must pass; changes nothing
#   make advisories     checks the dependencies for known vulnerabilities
#   make fix            formats the code, applies clippy's suggestions, and writes crds/ and other generated files
#   make compatibility  updates the tables of docs/reference/compatibility.md
#   make docs           builds the manual as a site with search, in bin/docs/
#   make pictures       regenerates the console screenshots in docs/images/
#   make cargo          runs cargo, for example with ARGS="test -p quorate-consensus"
#   make fuzz           fuzzes each parser of untrusted input for a minute
#   make chaos          runs the same random faults on etcd and Quorate for an hour, as root; ARGS=--help has more
#   make simulate       simulates clusters under fault injection until Ctrl-C; ARGS="--seeds 1000" sets a limit
#   make simulate-raft  simulates the Raft of mixed clusters with etcd's Raft library, for 10,000 seeds
#   make mutants        injects bugs into a copy of the server, and reports which ones the simulator catches
#   make release        builds packages, archives, images and charts in bin/release/;
#                       TARGETS=x86_64 or TARGETS=aarch64 for one architecture
#   make publish        uploads them: the images and charts to REGISTRY, all files to GitHub
#   make bench          compares three-member Quorate and etcd clusters under etcd's load generator;
#                       BENCH selects another benchmark; BENCH=all runs or resumes those of
#                       docs/reference/benchmarks.md, and rewrites its figures and the README's;
#                       BINARIES=DIRECTORY measures the binaries in it, and builds none

NEED = dev/scripts/install-packages
XTASK = cargo xtask
PGO_FLAGS = $(if $(PROFILES),--profiles "$(PROFILES)")
WANTS_PGO = $(filter-out 0 no false off,$(PGO))
OPTIONAL_PGO = $(if $(WANTS_PGO),--pgo $(PGO_FLAGS))
# The training needs etcd's load generator.
TRAINING = $(if $(PROFILES),,go)
DEBUG = $(or $(CARGO_TARGET_DIR),target)/debug

test: override GROUPS := $(or $(GROUPS),in-process simulation-basic processes-basic)
test-all: override GROUPS := $(or $(GROUPS),in-process simulation processes kubernetes install)

# One of side-by-side, search, low-rate, fan-out, watches, leases, growth, kubernetes, consistent-lists, surface-marks,
# large-answers, large-store, soak, capacity, console, failover, hardship, catch-up, restore, operator-marks,
# operator-scale, backup-marks, takeover, rolling-swap, large-swap, memory-limit, tenants and all.
BENCH ?= side-by-side
COMMA = ,
# The words of `all`'s arguments name the benchmarks that it runs.
SUITE_ARGS = $(subst =, ,$(subst $(COMMA), ,$(ARGS))) $(if $(findstring --only,$(ARGS)),,kubernetes)
SUITE_WORDS = $(if $(filter all,$(BENCH)),$(SUITE_ARGS))
POD_BENCHES = $(filter operator-% backup-% memory-limit --extras,$(BENCH) $(SUITE_WORDS))
API_SERVER_BENCHES = $(filter kubernetes consistent-lists,$(BENCH) $(SUITE_WORDS))
CHANGED_SINCE = $(shell find Cargo.lock Cargo.toml libs proto server -type f -newer $(1) -print -quit)
CURRENT_PROFILE = $(strip $(foreach file,$(wildcard bin/*.profdata),$(if $(call CHANGED_SINCE,$(file)),,$(file))))

.PHONY: build pgo images run demo test test-all verify advisories fix compatibility docs pictures cargo
.PHONY: fuzz chaos simulate simulate-raft mutants release publish bench

build:
	@$(NEED) build $(if $(WANTS_PGO),$(TRAINING))
	@$(XTASK) build $(OPTIONAL_PGO)

pgo:
	@$(NEED) build $(TRAINING)
	@$(XTASK) pgo $(PGO_FLAGS)

images:
	@$(NEED) images $(if $(WANTS_PGO),$(TRAINING))
	@$(XTASK) release-images $(OPTIONAL_PGO) $(if $(REGISTRY),"$(REGISTRY)")

run:
	@$(NEED) build
	cargo build --bin etcd --bin etcdctl
	@install -D --target-directory=bin "$(DEBUG)/etcd" "$(DEBUG)/etcdctl"
	@printf '%s\n' '' \
	  'A member starts on http://127.0.0.1:2379 with its data in ./default.etcd. In another terminal:' \
	  '  bin/etcdctl put greeting hello' \
	  '  bin/etcdctl get greeting' \
	  '  bin/etcdctl watch --prefix greet' \
	  'Ctrl-C ends it; the data stays. Other flags: make run ARGS="--listen-client-urls=..."' \
	  'These are development builds. For production, use `make build`.' ''
	@exec bin/etcd $(ARGS)

demo:
	@$(NEED) kubernetes
	@$(XTASK) tools etcd coredns helm versitygw quick-kubernetes
	@cargo build --workspace $(addprefix --bin=,demo etcd etcdctl etcdutl quorate-backup quorate-operator kubectl-quorate)
	@$(XTASK) images
	@"$(DEBUG)/demo" $(ARGS)

test test-all:
	@$(NEED) $(GROUPS)
	@$(XTASK) test $(GROUPS)

verify advisories fix:
	@$(NEED) workspace
	@$(XTASK) $@

compatibility:
	@$(NEED) processes-basic
	@$(XTASK) tools etcd
	@cargo build --workspace
	@QUORATE_WRITE_PAGE=1 cargo test --workspace --test compat surface:: -- --include-ignored

docs:
	@$(NEED) docs
	@mkdocs build --config-file=dev/site/mkdocs.yml
	@echo Open bin/docs/index.html

pictures:
	@$(NEED) e2e-extra
	@$(XTASK) tools etcd
	@cargo build --workspace
	@QUORATE_WRITE_SCREENSHOTS=1 cargo test --workspace --test server console:: -- --include-ignored

cargo:
	@$(NEED) workspace
	@cargo $(ARGS)

fuzz mutants:
	@$(NEED) build
	@$(XTASK) $@ $(ARGS)

chaos:
	@$(NEED) e2e
	@$(XTASK) tools etcd
	@cargo build --workspace --bin etcd --bin chaos
	@"$(DEBUG)/chaos" $(ARGS)

simulate:
	@$(NEED) build
	@cargo build --workspace --bin quorate-simulator
	@"$(DEBUG)/quorate-simulator" $(ARGS)

simulate-raft:
	@$(NEED) build go
	@$(XTASK) tools raft
	@cargo run --package quorate-raft-simulator -- $(or $(ARGS),--seeds 10000)

release:
	@$(NEED) packaging
	@$(XTASK) release $(PGO_FLAGS) $(TARGETS)

publish:
	@dev/scripts/publish $(REGISTRY)

# Benchmarks measure the binaries of a release.
bench: export QUORATE_BIN = $(abspath $(or $(BINARIES),bin))
# Each training gives another binary, for which `all` would start over. So it keeps a profile of the current sources.
bench: PROFILES ?= $(if $(filter all,$(BENCH)),$(if $(CURRENT_PROFILE),bin))
bench: $(if $(BINARIES),,pgo)
	@$(NEED) e2e-extra kubernetes
	@$(if $(BINARIES),,$(XTASK) build etcdctl etcdutl quorate-backup quorate-operator kubectl-quorate)
	@$(XTASK) tools $(if $(POD_BENCHES),,etcd etcd-tools $(if $(API_SERVER_BENCHES),kubernetes))
	@$(if $(POD_BENCHES),$(XTASK) images)
	@cargo run --release --package quorate-bench -- $(BENCH) $(ARGS)
