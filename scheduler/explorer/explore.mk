# The explorer's longer searches; see docs/design/explorer.md. The Makefile includes this file.
.PHONY: explore explore-pairs explore-mutants

EXPLORER := cargo test $(OPTIMISED) --test explorer

explore: ## search: Check the planner against the scheduling rules in fresh cases, for MINUTES and from SEED; CASE=FILE plays one case
	EXPLORE_MINUTES=$(or $(MINUTES),5) EXPLORE_SEED=$(SEED) EXPLORE_CASE=$(abspath $(CASE)) $(EXPLORER) -- --nocapture fresh_cases

explore-pairs: ## search: Check the planner in every small case of every pair of features
	$(EXPLORER) -- --nocapture all_cases_of_each_pair

explore-mutants: ## search: Switch on known bugs of the planner one by one; the explorer must find each
	$(EXPLORER) --features tidegate-explorer/mutants -- --nocapture mutants::
