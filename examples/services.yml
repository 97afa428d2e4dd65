# Services that the run's owner can open while it runs. Raise `seconds` to have time for that.
#   tidegate submit examples/services.yml --set inputs.seconds=600
#   tidegate run open last board
command: echo waiting for visitors; sleep ${{inputs.seconds}}
inputs:
  seconds: 0
services:
  board:
    type: tensor_board
    log_dir: outputs
  notebook:
    type: jupyter_lab
