"""Stands in for a program that reads a repository with the package that its command installs."""

import pygit2

repository = pygit2.init_repository("made", initial_head="main")
print("branch", repository.references["HEAD"].target.removeprefix("refs/heads/"))
