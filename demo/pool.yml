# Low-priority nodes, which may be evicted. Here each is a process of this machine.
type: amlcompute
name: spot
size: Standard_D2s_v3 # The catalogue has its low-priority price.
tier: low_priority
max_instances: 6
idle_time_before_scale_down: 3
