# The client: the program without the server, for laptops and in front of the full program. The Makefile includes this file.
.PHONY: client client-portable client-windows client-macos lint-client test-laptop test-laptop-stories test-laptop-linux test-laptop-windows

CLIENT := --locked -p tidegate-front
WINDOWS := x86_64-pc-windows-gnu
MACOS := aarch64-apple-darwin
LINUX_CLIENT := $(abspath $(TARGET))/release/tidegate-client
WINDOWS_CLIENT := $(abspath $(TARGET))/$(WINDOWS)/debug/tidegate-client.exe

client: ## package: Build the optimised client for Linux, which has no server, and print its path
	.ci/needs
	cargo build --release $(CLIENT)
	@echo $(LINUX_CLIENT)

client-portable: $(ZIG)/installed ## package: Build that client for glibc 2.28 or later
	.ci/needs
	PATH=$(ZIG)/bin:$$PATH cargo zigbuild --profile dist $(CLIENT) --target $(PORTABLE).$(GLIBC)
	@echo $(abspath $(TARGET))/$(PORTABLE)/dist/tidegate-client

client-windows: ## package: Build a debug client for Windows, which packaging/wine.sh runs
	packaging/cross.sh $(WINDOWS) build $(CLIENT)
	@echo $(WINDOWS_CLIENT)

client-macos: ## package: Check that the client compiles and links for macOS
	packaging/cross.sh $(MACOS) build $(CLIENT)

lint-client: ## lint: Lint the client, and check that it links no part of the server
	packaging/lint-client.sh

SOAK_PARTS += test-laptop

test-laptop: ## test: Test the clients for Linux and Windows against a full server, and link the one for macOS
	.ci/phases --keep-going test-laptop-stories test-laptop-linux test-laptop-windows client-macos

# The stories in which the commands that a user types need no server code. The one that is left out compares the
# version with the server's.
CLIENT_STORIES := binary(stories) and test(/^(runs|transfers|interactive_access|management_commands|sweep_command)::/) \
	and not test(json_output_of_all_commands)
FULL_PROGRAM := $(abspath $(or $(NAMED_PROGRAM),$(TARGET)/debug/tidegate))
LAPTOP_TESTS := TIDEGATE_BIN=$(FULL_PROGRAM) $(PYTHON_BIN)/pytest -p no:cacheprovider -c python/pyproject.toml tests/laptop

test-laptop-stories: client $(if $(NAMED_PROGRAM),,program) $(TOOLS)/nextest
	.ci/needs test
	TIDEGATE_BIN=$(FULL_PROGRAM) TIDEGATE_CLIENT_BIN=$(LINUX_CLIENT) \
		cargo nextest run --locked --workspace --test stories --test-threads $(TEST_THREADS) -E '$(CLIENT_STORIES)'

test-laptop-linux: client $(if $(NAMED_PROGRAM),,program) $(PYTHON_TOOLS)
	TIDEGATE_CLIENT_BIN=$(LINUX_CLIENT) $(LAPTOP_TESTS)

test-laptop-windows: client-windows $(if $(NAMED_PROGRAM),,program) $(TOOLS)/windows-python/installed
	.ci/needs wine
	TIDEGATE_CLIENT_BIN=$(WINDOWS_CLIENT) LAPTOP_PYTHON=$(abspath $(TOOLS))/windows-python/python.exe $(LAPTOP_TESTS)

# Remote functions need the version of Python that the tests' server has.
$(TOOLS)/windows-python/installed: python/pyproject.toml | $(PYTHON_TOOLS)
	rm -rf $(@D)
	version=$$($(PYTHON_BIN)/python -c 'import sysconfig; print(sysconfig.get_python_version())'); \
	micromamba create --quiet --yes --platform win-64 --prefix $(@D) --override-channels --channel conda-forge python=$$version
	$(PYTHON_BIN)/uv pip install --quiet --python $(PYTHON_BIN)/python --python-platform windows --target $(@D)/Lib/site-packages \
		pip cloudpickle httpx pyyaml typing-extensions websockets
	touch $@
