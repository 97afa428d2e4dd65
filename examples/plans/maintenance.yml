# A busy pool of 64 GPUs whose maintenance is announced after one day, for three days later.
#   tidegate plan examples/plans/maintenance.yml
#
# The simulation ends when the maintenance begins, so GPUS IN USE tells what each plan loses before it. Runs ask for up to twice
# their run time.
name: no maintenance
workload:
  generate:
    length: 4d
    jobs_per_hour: 9
    run_time: {median: 2h, p90: 8h}
    overestimate: 2
    sizes:
      - {cpus: 1, gpus: 1, share: 6}
      - {cpus: 1, gpus: 2, share: 2}
      - {cpus: 1, gpus: 4, share: 1}
      - {cpus: 1, gpus: 8, share: 1}
pools:
  - {name: lab, machines: [{size: "own:A100:8", count: 8}]}
length: 4d

variations:
  - name: booked
    bookings: [{name: friday, pool: lab, from: 4d, lasts: 4h}]
  - name: booked, and runs may cross it
    bookings: [{name: friday, pool: lab, from: 4d, lasts: 4h}]
    cross_bookings: true
    checkpoints: {interval: 30min, restore: 1min}
  - name: drained at once
    bookings: [{name: friday, pool: lab, from: 4d, lasts: 4h, drain_at: 1d}]
