# The checks against earlier releases. The Makefile includes this file.
.PHONY: released-source released-program released-python record-release test-releases test-last-release released-tests upgrade-test

RELEASED = $(shell grep -v '^\#' RELEASES | tail -n 1)
RELEASED_SOURCE := $(abspath $(TARGET))/released/source
RELEASED_BUILD := $(abspath $(TARGET))/released/build
RELEASED_PYTHON := $(abspath $(TARGET))/released/python
RELEASED_PROGRAM := $(RELEASED_BUILD)/debug/tidegate

# All commands in the release's checkout share one build. Today's lints do not apply to it, and its simulator hardly runs.
IN_RELEASED := cd $(RELEASED_SOURCE) && env -u RUSTC_WORKSPACE_WRAPPER CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=$(RELEASED_BUILD)
RELEASED_OPTIONS := --locked --workspace --test stories \
	$(foreach crate,sim sim-base planner,--config profile.dev.package.tidegate-$(crate).opt-level=0)

# A new checkout would be built again, so one whose files are those of the release stays.
released-source:
	if ! git -C $(RELEASED_SOURCE) --git-dir .git diff --quiet $(RELEASED) -- 2>/dev/null; then \
		rm -rf $(RELEASED_SOURCE); \
		git clone --quiet . $(RELEASED_SOURCE); \
		git -C $(RELEASED_SOURCE) checkout --quiet --detach $(RELEASED); \
	fi

released-program: released-source
	.ci/needs
	$(IN_RELEASED) cargo build --bin tidegate $(RELEASED_OPTIONS)

# The release's package hides the one that `make python-package` installs beside the tools.
released-python: released-source $(PYTHON_TOOLS)
	$(PYTHON_BIN)/python -m venv --clear --without-pip $(RELEASED_PYTHON)
	packages=$$(echo $(RELEASED_PYTHON)/lib/python*/site-packages); \
	cp -r $(RELEASED_SOURCE)/python/tidegate $$packages; \
	echo $(abspath $(TOOLS))/python/lib/python*/site-packages > $$packages/tools.pth

record-release: $(if $(NAMED_PROGRAM),,released-program) $(if $(SOURCE),,released-source) ## generate: Record what the last commit in RELEASES promises (PROGRAM=... saves its build, SOURCE=... its checkout)
	.ci/needs test
	python3 tests/releases/record.py $(or $(NAMED_PROGRAM),$(RELEASED_PROGRAM)) $(or $(SOURCE),$(RELEASED_SOURCE))

test-releases: $(if $(NAMED_PROGRAM),,program) ## test: Compare this build with the records of releases (ONLY="part..." selects some; PROGRAM=... saves the build)
	.ci/needs test
	python3 tests/releases/check.py $(or $(NAMED_PROGRAM),$(TARGET)/debug/tidegate) $(if $(ONLY),--only $(ONLY))
	python3 -m unittest discover --quiet --start-directory tests/releases

test-last-release: $(if $(NAMED_PROGRAM),,program) released-program released-python client-tools ## test: Run the last release's own tests against this build (ONLY="part..." and TESTS="name..." select some; PROGRAM=... saves the build)
	.ci/needs test clients java node
	.ci/phases released-tests

# The release's tests look for the tools in their own build folder.
released-tests:
	ln -sfT $(abspath $(TOOLS)) $(RELEASED_BUILD)/tools
	$(IN_RELEASED) python3 -B $(CURDIR)/tests/releases/released_tests.py $(abspath $(or $(NAMED_PROGRAM),$(TARGET)/debug/tidegate)) \
		--released $(RELEASED_PROGRAM) --python $(RELEASED_PYTHON)/bin/python \
		--nextest 'cargo nextest run $(RELEASED_OPTIONS) --test-threads '$(TEST_THREADS) \
		$(if $(ONLY),--only $(ONLY)) $(if $(TESTS),--tests $(TESTS))

upgrade-test: $(TOOLS)/nextest released-program ## test: Upgrade three controllers from the last release to this build, one by one, under load
	.ci/needs python
	$(MAKE) --no-print-directory program
	TIDEGATE_RELEASED=$(RELEASED_PROGRAM) cargo nextest run --locked --workspace --test upgrade --profile upgrade --no-capture
