//! Environments that podman, uv and micromamba make. These tests run with `make test-clients`.

mod checkpoint_portability;
mod containers;
mod packages;
mod registries;
