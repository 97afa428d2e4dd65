# A lab whose vision group owns two of the four servers, and lends them while they are idle.
#   tidegate apply examples/partitions/pool.yml
type: amlcompute
name: servers
tidegate:
  provider: static
  preemption: bands
  limits: {priority: medium}
  classes:
    student: {limits: {time: 2h}}
  default_partition: main
  partitions:
    main: {defaults: {time: 4h}, limits: {time: 1d}}
    long: {machines: "gpu[01-02]", limits: {time: 7d}}
    vision: {machines: "gpu[03-04]", priority: high, allow_teams: [vision]}
  team_rules:
    course: {default_class: student, allow_classes: [student]}
