# `make` without a target lists the targets that have `## GROUP: TEXT`. The groups are in .ci/help.awk.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: check test-quick build-all client-tools lint-format
.PHONY: docs client-wheel prices program test-core reference lint-workflows advisories
.PHONY: help demo test test-build test-doc test-run test-simulations test-seeds test-clients test-clients-run bench mutants fmt lint build portable \
	install uninstall deb deny fuzz wheel test-wheel python-package lint-code lint-python lint-embedded test-python test-azure-sdk python-types clients portal test-portal

TARGET := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)
# Tools that cargo installs go into the build folder, so the user's own installation stays unchanged.
TOOLS := $(TARGET)/tools
export PATH := $(TOOLS)/bin:$(PATH)
# Reference data beside the repository. Tests that need it report by name when it is missing.
export TIDEGATE_SHARED ?= $(abspath ..)/shared

# An environment with the Python tools of tests/requirements.txt, which some tests start.
PYTHON_TOOLS := $(TOOLS)/python/installed

PYTHON_BIN := $(TOOLS)/python/bin
# The compiler for the test of the generated TypeScript client.
TYPESCRIPT := $(TOOLS)/bin/tsc
# One environment for each of MLflow's clients.
MLFLOW_CLIENTS := $(TOOLS)/mlflow2/installed $(TOOLS)/mlflow3/installed
# The same for Azure Batch AI.
BATCH_AI_CLIENTS := $(TOOLS)/batchai2/installed $(TOOLS)/batchai7/installed
# Azure ML's inference server, with which a test compares ours.
INFERENCE_SERVER := $(TOOLS)/inference/installed

# Azure ML's SDK, with pytest.
AZURE_SDK := $(TOOLS)/azureml/installed

# Servers from Debian that some tests start: a registry of container images, and Prometheus.
SERVERS := $(TOOLS)/bin/docker-registry $(TOOLS)/bin/prometheus $(TOOLS)/bin/nginx

# rclone and SeaweedFS from conda-forge; Debian's rclone is too old.
STORES := $(TOOLS)/bin/weed

# Where `make install` puts the program, and which one; `make soak` takes it too. So does `make deb`, if it is given.
PREFIX ?= /usr/local
NAMED_PROGRAM := $(or $(PROGRAM),$(TIDEGATE_BIN))
DEB_PROGRAM := $(or $(PROGRAM),$(TARGET)/dist/tidegate)
PROGRAM ?= $(TARGET)/release/tidegate
# The packages of the full program, and of the client that is installed in front of it.
PROGRAMS := -p tidegate -p tidegate-front

# Tests import few of the modules, so none is compiled ahead. Each is compiled at its first import, and must then be kept: many
# container images set this variable, and each start of MLflow or the Azure SDK would take seconds longer.
unexport PYTHONDONTWRITEBYTECODE
PIP_INSTALL := pip install --quiet --disable-pip-version-check --no-compile

NEXTEST := 0.9.132
MDBOOK := 0.5.2
DENY := 0.20.2
CARGO_FUZZ := 0.13.2
FUZZ_SECONDS ?= 60
# Sanitizers need a nightly compiler.
FUZZ_SANITIZER ?= none
# The seeds that `make test` simulates: how many, and the first one. Each takes over a second of a processor.
SEEDS ?= 40
FIRST_SEED ?= 1

# The daily build optimises none of our crates. The tests that simulate or search get a second build of the core, which is
# optimised and shares the dependencies of the first.
DAILY := --locked --workspace $(addprefix --exclude tidegate-,explorer scheduler-tests sim-tests)
OPTIMISED := --locked --workspace --config .config/optimised.toml
CORE_TESTS := --test scheduler --test scheduler_unit --test types_unit
SIMULATIONS := $(CORE_TESTS) --test explorer --test sim --test sim_unit --test planner --test planner_unit

help:
	@awk -f .ci/help.awk $(MAKEFILE_LIST)

demo: ## first: Take a model from data to endpoint through faults, and share simulated GPUs (KEEP=1 leaves the server up; PROGRAM=... saves the build)
	@program=$$(demo/find-program.sh '$(NAMED_PROGRAM)') || exit; \
	if [ -z "$$program" ]; then \
		$(MAKE) --no-print-directory program && .ci/needs python || exit; program=$(TARGET)/debug/tidegate; \
	fi; \
	demo/run.sh "$$program"

# Naming a test gives the dependencies the features that they have in all tests, so this build is part of `test-build`.
program: ## first: Build the debug program, which the demo and the stories start: target/debug/tidegate
	.ci/needs
	cargo build --locked --workspace --bin tidegate --bin tidegate-client --test tidy

check: $(TOOLS)/nextest ## first: Run the checks before a commit: format, clippy, tidy, and the unit, core and HTTP tests
	.ci/needs test
	.ci/phases lint-code test-quick

test: $(TOOLS)/nextest ## first: Build and run the tests; prints how long each phase took, and what was skipped
	.ci/needs test
	.ci/phases test-build test-run+test-simulations+test-seeds+test-doc+test-releases

test-clients: client-tools ## test: Run the tests with large outside programs: podman, Open MPI, uv, moto, Prometheus, nginx, Python, MLflow, generated clients
	.ci/needs test clients java node browser
	.ci/phases test-build test-clients-run test-python+test-azure-sdk+test-portal

client-tools: $(STORES) $(TOOLS)/nextest $(PYTHON_TOOLS) $(MLFLOW_CLIENTS) $(BATCH_AI_CLIENTS) $(INFERENCE_SERVER) $(AZURE_SDK) $(SERVERS) $(TYPESCRIPT)

test-build:
	cargo build $(DAILY) --bins --tests
	cargo build $(OPTIMISED) $(SIMULATIONS) --example seeds

build-all:
	cargo build $(DAILY) --bins --tests --examples
	cargo build $(OPTIMISED) $(SIMULATIONS) --example seeds

# The unit tests of the crates that can be optimised have targets of their own, which never are.
test-quick:
	cargo nextest run $(DAILY) $(addprefix --exclude tidegate-,scheduler types sim planner) --lib --test tidy --test http \
		--test-threads $(TEST_THREADS)
	cargo nextest run $(OPTIMISED) $(CORE_TESTS) --test explorer --test sim_unit --test planner_unit --profile simulations

test-core: $(TOOLS)/nextest ## test: Run the tests of the core without optimising it (ONLY="name..." selects some)
	cargo nextest run --locked --workspace $(CORE_TESTS) $(ONLY)

test-simulations: $(TOOLS)/nextest ## test: Run those tests, the explorer, and the tests of the simulator and the planner, on an optimised core (ONLY="name..." selects some)
	cargo nextest run $(OPTIMISED) $(SIMULATIONS) --profile simulations $(ONLY)

test-doc:
	cargo test --locked --workspace --doc --quiet

# Most tests spend their time waiting for processes, so run two per processor.
TEST_THREADS := $$((2 * $$(nproc)))
NEXTEST_RUN := cargo nextest run $(DAILY) --tests --test-threads $(TEST_THREADS)
test-run:
	$(NEXTEST_RUN)

test-clients-run:
	[ ! -e $(PYTHON_TOOLS) ] || $(TOOLS)/python/bin/ruff check --no-cache --config tests/clouds/ruff.toml tests/clouds tests/stories/clients/batch_ai examples/slurm examples/uml_provider.py nodes/client/commands/src/capacity/provider
	$(NEXTEST_RUN) --profile clients

# Installs the package beside the Python tools, with the debug program: building a wheel would compile everything again.
python-package: program $(PYTHON_TOOLS)
	packages=$$($(PYTHON_BIN)/python -c 'import sysconfig; print(sysconfig.get_path("purelib"))'); \
	rm -rf $$packages/tidegate; cp -r python/tidegate $$packages; \
	mkdir -p $$packages/bin; ln -sf $(abspath $(TARGET))/debug/tidegate $$packages/bin

lint-python: $(PYTHON_TOOLS)
	cd python && $(PYTHON_BIN)/ruff check --no-cache --config pyproject.toml . ../packaging ../tests/azureml ../tests/laptop ../tests/mail ../tests/serving ../tests/trainers ../tests/soak/slurm ../examples/trainers ../examples/gpu
	cd python && $(PYTHON_BIN)/ruff format --no-cache --config pyproject.toml --check --quiet . ../packaging ../tests/azureml ../tests/laptop ../tests/mail ../tests/serving ../tests/trainers ../tests/soak/slurm ../examples/trainers ../examples/gpu
	cd python && $(PYTHON_BIN)/mypy --cache-dir $(TARGET)/mypy
	cd nodes/control/programs/python && $(PYTHON_BIN)/ruff check --no-cache && $(PYTHON_BIN)/ruff format --no-cache --check --quiet
	cd nodes/control/programs/python && $(PYTHON_BIN)/mypy --cache-dir $(TARGET)/mypy-programs
	$(PYTHON_BIN)/ruff check --no-cache --config nodes/control/programs/python/pyproject.toml tests/soak/automl tests/soak/spark tests/soak/azure_jobs/count_files.py
	cd demo/src && $(PYTHON_BIN)/ruff check --no-cache --config ../../python/pyproject.toml
	cd nodes/agent/launch/programs && $(PYTHON_BIN)/ruff check --no-cache && $(PYTHON_BIN)/ruff format --no-cache --check --quiet
	cd nodes/agent/launch/programs && $(PYTHON_BIN)/mypy --strict --cache-dir $(TARGET)/mypy-programs .
	$(PYTHON_BIN)/mypy --strict --cache-dir $(TARGET)/mypy-demo demo/src
	cd tests/releases && $(PYTHON_BIN)/ruff check --no-cache && $(PYTHON_BIN)/ruff format --no-cache --check --quiet
	cd tests/releases && $(PYTHON_BIN)/mypy --strict --cache-dir $(TARGET)/mypy-releases .
	cd tests/bench/peers && $(PYTHON_BIN)/ruff check --no-cache && $(PYTHON_BIN)/ruff format --no-cache --check --quiet
	cd tests/bench/peers && $(PYTHON_BIN)/mypy --strict --cache-dir $(TARGET)/mypy-peers .

test-python:
	if [ -e $(PYTHON_TOOLS) ] || [ "$${TIDEGATE_FAULTS:-}" = required ]; then \
		$(MAKE) --no-print-directory lint-python python-package $(INFERENCE_SERVER); $(PYTHON_BIN)/pytest -p no:cacheprovider python/tests; \
	else \
		echo "python/tests: the tools of tests/requirements.txt are missing" | tee -a "$${TIDEGATE_SKIPPED:-/dev/null}"; \
	fi

test-azure-sdk: $(AZURE_SDK)
	if [ -e $(AZURE_SDK) ] || [ "$${TIDEGATE_FAULTS:-}" = required ]; then \
		TIDEGATE_BIN=$(abspath $(TARGET))/debug/tidegate $(TOOLS)/azureml/bin/pytest -p no:cacheprovider tests/azureml; \
	else \
		echo "tests/azureml: the tools of tests/requirements-azureml.txt are missing" | tee -a "$${TIDEGATE_SKIPPED:-/dev/null}"; \
	fi

PORTAL := cd nodes/control/portal && TIDEGATE_BIN=$(abspath $(TARGET))/debug/tidegate
PORTAL_TOOLS := nodes/control/portal/node_modules/.package-lock.json

$(PORTAL_TOOLS): nodes/control/portal/package-lock.json
	.ci/needs node
	cd nodes/control/portal && npm ci --silent --ignore-scripts

portal: $(PORTAL_TOOLS) ## generate: Build the files of the portal again, after a change in nodes/control/portal/web
	$(PORTAL) npm run --silent build

test-portal: program ## test: Lint the portal, check its types and test it in Chromium (PICTURES=folder keeps a picture of each page)
	.ci/needs node browser
	if command -v chromium-headless-shell >/dev/null && node -e 'process.exit(+(parseInt(process.versions.node) < 26))' || [ "$${TIDEGATE_FAULTS:-}" = required ]; then \
		$(MAKE) --no-print-directory $(PORTAL_TOOLS); $(PORTAL) npm test --silent; \
	else \
		echo "nodes/control/portal/tests: Chromium or Node 26 is missing" | tee -a "$${TIDEGATE_SKIPPED:-/dev/null}"; \
	fi

python-types: python-package ## generate: Write the types of the Python client again, after a change of the REST API
	cd python && TIDEGATE_BIN=$(abspath $(TARGET))/debug/tidegate $(PYTHON_BIN)/python write_types.py && $(PYTHON_BIN)/ruff format --no-cache tidegate/types.py

clients: python-package ## generate: Generate clients for TypeScript, Java and C#, in target/clients (ONLY="language..." selects some)
	.ci/needs java
	$(PYTHON_BIN)/python packaging/clients.py $(TARGET)/clients $(ONLY)

# The seeds get the processor time that the other tests leave.
test-seeds: ## test: Simulate SEEDS seeds (40) from FIRST_SEED, on an optimised core
	cargo build $(OPTIMISED) --example seeds
	nice -n 19 $(TARGET)/debug/examples/seeds $(SEEDS) $(FIRST_SEED)

lint: lint-code ## lint: Check format, lints and documentation; a warning is an error
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --quiet

lint-code: lint-format
	cargo clippy --locked --workspace --bins --tests --examples -- -D warnings

lint-format:
	.ci/needs
	cargo fmt --all --check
	rustfmt --edition 2024 --check fuzz/fuzz_targets/*.rs

# The workspace turns all its features on, and most programs use fewer.
lint-embedded:
	cargo clippy --locked -p tidegate-embedded -- -D warnings
	cargo clippy --locked -p tidegate-embedded --features disk -- -D warnings
	cargo clippy --locked -p tidegate-embedded --features planner -- -D warnings

prices: ## generate: Refresh the built-in prices from Azure's and EC2's price services (AWS_PROFILE=... names the keys)
	cargo run --package tidegate-cloud --example refresh_prices -- nodes/control/provider/catalogue $(or $(AWS_PROFILE),default)

reference: $(TOOLS)/nextest ## generate: Generate the pages of keys, settings and variables for the site: target/reference
	REFERENCE_DIR=$(abspath $(TARGET))/reference cargo nextest run $(DAILY) --test tidy the_reference_documents_

docs: $(TOOLS)/bin/mdbook reference $(if $(NAMED_PROGRAM),,program) ## generate: Build the manual as a static site with search: target/site/index.html (PROGRAM=... saves the program's build)
	.ci/needs python
	python3 packaging/docs.py $(TARGET)/site $(or $(NAMED_PROGRAM),$(TARGET)/debug/tidegate) $(TARGET)/reference

$(TOOLS)/bin/mdbook:
	mkdir -p $(TOOLS)/bin
	if command -v micromamba >/dev/null; then \
		micromamba create --quiet --yes --prefix $(TOOLS)/mdbook --override-channels --channel conda-forge mdbook=$(MDBOOK); \
		ln -sf ../mdbook/bin/mdbook $@; \
	else \
		cargo install --locked --root $(TOOLS) --version $(MDBOOK) --profile dev --config profile.dev.debug=false mdbook; \
	fi

ACTIONLINT := $(TOOLS)/actionlint/bin/actionlint

lint-workflows: ## lint: Check the workflows of GitHub Actions
	if [ -e $(ACTIONLINT) ] || command -v micromamba >/dev/null || [ "$${TIDEGATE_FAULTS:-}" = required ]; then \
		$(MAKE) --no-print-directory $(ACTIONLINT); $(ACTIONLINT) .github/workflows/*.yml; \
	else \
		echo "lint-workflows: micromamba is missing" | tee -a "$${TIDEGATE_SKIPPED:-/dev/null}"; \
	fi

$(ACTIONLINT):
	micromamba create --quiet --yes --prefix $(TOOLS)/actionlint --override-channels --channel conda-forge actionlint=1.7

fmt: ## lint: Format all sources
	cargo fmt --all
	rustfmt --edition 2024 fuzz/fuzz_targets/*.rs

build: ## first: Build the optimised program and its client: target/release/tidegate, tidegate-client
	.ci/needs
	cargo build --release --locked $(PROGRAMS)
	touch $(TARGET)/release/tidegate

# Controllers serve their program to machines that join, whose C library may be older. zig links against any version.
GLIBC := 2.28
ZIG := $(TOOLS)/zig
PORTABLE := $(shell uname -m)-unknown-linux-gnu

portable: $(ZIG)/installed ## package: Build the program for Linux with glibc 2.28 or later; `make install PROGRAM=...` installs it
	.ci/needs
	PATH=$(ZIG)/bin:$$PATH cargo zigbuild --profile dist --locked $(PROGRAMS) --target $(PORTABLE).$(GLIBC)
	@echo $(TARGET)/$(PORTABLE)/dist/tidegate

WHEELS := $(TARGET)/wheels
# 40 MB for the full program and the Python package, and 9 MB for the client.
WHEEL_MAX_BYTES := 49000000

wheel: $(ZIG)/bin/maturin client-portable ## package: Build the Python wheel with both programs inside, for glibc 2.28 or later, in target/wheels
	.ci/needs
	rm -rf $(WHEELS)/tidegate-*
	cd python && PATH=$(ZIG)/bin:$$PATH maturin build --profile dist --zig --target $(PORTABLE) \
		--compatibility manylinux_$(subst .,_,$(GLIBC)) --out $(WHEELS)
	PATH=$(ZIG)/bin:$$PATH packaging/finish-wheel.sh $(WHEELS)/tidegate-*.whl $(TARGET)/$(PORTABLE)/dist/tidegate-client
	[ $$(stat -c %s $(WHEELS)/tidegate-*.whl) -le $(WHEEL_MAX_BYTES) ] || { echo "the wheel has more than $(WHEEL_MAX_BYTES) bytes" >&2; exit 1; }

client-wheel: ## package: Build the wheel of the Python client alone, for any system, in target/wheels/client
	python3 packaging/client_wheel.py $(WHEELS)/client

test-wheel: wheel $(PYTHON_TOOLS) ## test: Install the wheel in each way that pip has, without Rust, and run the manual's first example
	WHEEL=$$(echo $(WHEELS)/tidegate-*.whl) PYTHONPATH=python TIDEGATE_BIN=$(TARGET)/$(PORTABLE)/dist/tidegate \
		$(PYTHON_BIN)/pytest -p no:cacheprovider python/tests/installed_wheel.py

$(ZIG)/bin/maturin: $(ZIG)/installed
	$(ZIG)/bin/$(PIP_INSTALL) maturin==1.17.0 wheel==0.48.0
	touch $@

$(ZIG)/installed:
	.ci/needs venv
	mkdir -p $(TOOLS)
	python3 -m venv --clear $(ZIG)
	$(ZIG)/bin/$(PIP_INSTALL) cargo-zigbuild==0.24.1 ziglang==0.17.1
	touch $@

# `sudo make install` after `make build` must not run cargo, which root may not have. So make compares the times, and
# `build` sets that of the program, which cargo leaves as it is when nothing is linked.
SOURCES := $(shell find Cargo.* scheduler transport nodes sim -name node_modules -prune -o -type f \
	\( -name '*.rs' -o -name 'Cargo.*' -o -name '*.txt' -o -name '*.py' -o -path '*/dist/*' \) -print)
$(TARGET)/release/tidegate: $(SOURCES)
	$(MAKE) build

install: $(PROGRAM) ## package: Install the program, man pages, completions and systemd unit below PREFIX (/usr/local)
	DESTDIR='$(DESTDIR)' packaging/install.sh '$(PREFIX)' '$(PROGRAM)'

uninstall: ## package: Remove what `make install` has installed below PREFIX
	DESTDIR='$(DESTDIR)' packaging/install.sh '$(PREFIX)' --remove

$(TARGET)/dist/tidegate: $(SOURCES)
	.ci/needs
	cargo build --profile dist --locked $(PROGRAMS)
	touch $@

deb: $(DEB_PROGRAM) ## package: Make a Debian package, in target/
	.ci/needs deb
	packaging/deb.sh '$(DEB_PROGRAM)' '$(TARGET)'

# The benchmark `peers` compares Tidegate with Nomad, with Slurm, and with the `hq` that BENCH_HQ names.
NOMAD := $(TOOLS)/nomad/bin/nomad

$(NOMAD):
	micromamba create --quiet --yes --prefix $(TOOLS)/nomad --override-channels --channel conda-forge nomad=1.11.3 || \
		echo "Nomad cannot be installed by micromamba; the comparison with it is skipped" >&2

bench: $(STORES) $(SERVERS) $(NOMAD) $(TOOLS)/slurm/installed ## search: Measure a real server; results also go to target/bench/NAME.json (ONLY="name..." selects some)
	.ci/needs test clients venv node browser
	$(MAKE) --no-print-directory $(PORTAL_TOOLS) && $(PORTAL) npm run --silent compile-tests
	cargo build --release --locked $(PROGRAMS) -p tidegate-bench
	$(TARGET)/release/tidegate-bench $(ONLY)

mutants: explore-mutants ## search: Switch on known bugs one by one; the explorer or the simulator must find each
	cargo run --release --locked -p tidegate-sim --features mutants --example mutants
	cargo test --release --locked -p tidegate-sim-tests --features mutants --test sim mutants::

deny: $(TOOLS)/deny ## lint: Check licences, bans and sources of all dependencies
	cargo deny --locked check licenses bans sources

advisories: $(TOOLS)/deny ## lint: Check all dependencies for security advisories; needs the internet
	cargo deny --locked check advisories

fuzz: $(TOOLS)/bin/cargo-fuzz ## search: Fuzz the code that reads untrusted input (FUZZ_SECONDS for each target; ONLY="target..." selects some)
	failed=; for target in $(or $(ONLY),$(basename $(notdir $(wildcard fuzz/fuzz_targets/*.rs)))); do \
		mkdir -p fuzz/corpus/$$target; \
		cargo fuzz run --sanitizer $(FUZZ_SANITIZER) $$target fuzz/corpus/$$target fuzz/seeds/$$target -- \
			-max_total_time=$(FUZZ_SECONDS) -timeout=20 || failed="$$failed $$target"; \
	done; [ -z "$$failed" ] || { echo "these fuzz targets failed:$$failed" >&2; exit 1; }

$(TOOLS)/bin/cargo-fuzz:
	.ci/needs
	cargo install --locked --root $(TOOLS) --version $(CARGO_FUZZ) --profile dev --config profile.dev.debug=false cargo-fuzz

# conda-forge's build is there in seconds; compiling takes minutes.
$(TOOLS)/nextest:
	.ci/needs
	mkdir -p $(TOOLS)/bin
	@cargo nextest --version 2>/dev/null || { command -v micromamba >/dev/null && \
		micromamba create --quiet --yes --prefix $@-conda --override-channels --channel conda-forge cargo-nextest=$(NEXTEST) && \
		ln -sf ../nextest-conda/bin/cargo-nextest $(TOOLS)/bin; } || \
		cargo install --locked --root $(TOOLS) --no-default-features --features default-no-update \
			--version $(NEXTEST) --profile dev --config profile.dev.debug=false cargo-nextest
	touch $@

# uv installs in seconds what takes pip minutes, but it does not read pip's settings, such as a mirror.
INSTALL_REQUIREMENTS = { $(PYTHON_BIN)/uv pip install --quiet --python $(@D) -r $< || $(@D)/bin/$(PIP_INSTALL) -r $<; }

# Without these tools, the tests that need them are skipped, so a failed installation does not stop the others.
$(PYTHON_TOOLS): tests/requirements.txt
	.ci/needs venv && python3 -m venv --clear $(@D) && $(@D)/bin/$(PIP_INSTALL) --constraint $< uv && $(INSTALL_REQUIREMENTS) && \
		touch $@ || echo "the tools of $< cannot be installed; tests that need them are skipped" >&2

$(MLFLOW_CLIENTS) $(BATCH_AI_CLIENTS) $(INFERENCE_SERVER) $(AZURE_SDK): $(TOOLS)/%/installed: tests/requirements-%.txt | $(PYTHON_TOOLS)
	python3 -m venv --clear $(@D) && $(INSTALL_REQUIREMENTS) && \
		touch $@ || echo "the tools of $< cannot be installed; tests that need them are skipped" >&2

$(TYPESCRIPT):
	.ci/needs node
	mkdir -p $(TOOLS)/bin
	npm install --silent --prefix $(TOOLS)/typescript typescript@7.1.2 @types/node@26.6.13 && \
		ln -sf ../typescript/node_modules/.bin/tsc $@ || echo "TypeScript cannot be installed; its test is skipped" >&2

# A package is only unpacked: installing it would start its server for the whole network.
$(SERVERS):
	mkdir -p $(TOOLS)/bin $(TOOLS)/$(@F)
	cd $(TOOLS)/$(@F) && if { apt-get download -qq $(@F) || { apt-get update -qq && apt-get download -qq $(@F); }; } && \
		dpkg-deb --extract $(@F)_*.deb .; then \
		cp usr/*bin/$(@F) $@; \
	else \
		echo "Debian's $(@F) cannot be fetched; tests that need it are skipped" >&2; \
	fi

$(STORES):
	mkdir -p $(TOOLS)/bin
	micromamba create --quiet --yes --prefix $(TOOLS)/stores --override-channels --channel conda-forge rclone=1.73 seaweedfs=4.18 && \
		ln -sf ../stores/bin/rclone ../stores/bin/weed $(TOOLS)/bin || \
		echo "rclone and SeaweedFS cannot be installed by micromamba; tests that need them are skipped" >&2

$(TOOLS)/deny:
	mkdir -p $(TOOLS)
	cargo deny --version 2>/dev/null || cargo install --locked --root $(TOOLS) --version $(DENY) \
		--profile dev --config profile.dev.debug=false cargo-deny
	touch $@

include tests/releases/releases.mk
include tests/soak/parts.mk
include packaging/client.mk
include scheduler/explorer/explore.mk
