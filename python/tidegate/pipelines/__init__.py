"""Pipelines that are made by calls. They become the keys of a pipeline file, which `tidegate submit` checks and submits."""
