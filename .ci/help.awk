# Lists the targets of the makefiles in groups. A listed target ends its first line with `## GROUP: TEXT`.
BEGIN {
  count = split("first test lint generate search package soak", groups)
  title["first"] = "Start here"
  title["test"] = "More tests"
  title["lint"] = "Format and lint"
  title["generate"] = "Generated files"
  title["search"] = "Search for bugs, and measure"
  title["package"] = "Install and package"
  title["soak"] = "Long tests"
}

/^[a-z-]+:.*## / {
  target = substr($0, 1, index($0, ":") - 1)
  comment = substr($0, index($0, "## ") + 3)
  group = substr(comment, 1, index(comment, ": ") - 1)
  if (!(group in title)) {
    print FILENAME ":" FNR ": the text of `" target "` must begin with a group of .ci/help.awk" > "/dev/stderr"
    status = 1
  }
  lines[group] = lines[group] sprintf("  make %-19s %s\n", target, substr(comment, length(group) + 3))
}

END {
  for (at = 1; at <= count; at++) printf "%s%s\n%s", (at > 1 ? "\n" : ""), title[groups[at]], lines[groups[at]]
  exit status
}
