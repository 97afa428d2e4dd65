//! Environments that podman, uv and micromamba make. These tests run with `make test-clients`.

mod containers;
mod packages;
mod registries;
mod same_training;
