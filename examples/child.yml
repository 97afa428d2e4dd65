# A run inside another run. It has the owner, priority and team of its parent, is cancelled and held with it, and the parent
# ends after it. A command names its own run with `--set parent_job_name=$TIDEGATE_RUN`.
#   tidegate submit --name driver -- sleep 30
#   tidegate submit examples/child.yml
parent_job_name: driver
command: echo "a part of driver"
