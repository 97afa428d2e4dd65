# `begin` keeps a run out of the queue until a time. This one has passed, so the run starts at once.
# `cross_bookings` lets it start on GPUs that are booked for others soon; it is requeued if it still runs then.
#   tidegate submit examples/begin.yml --begin 22:00
type: command
command: echo started
tidegate:
  begin: 2024-01-01T22:00+01:00
  cross_bookings: true
