# Stands in for a training that goes on until it is stopped. It logs and saves each step, and resumes from the last one.
compute: lab
command: |
  cd "$TIDEGATE_CHECKPOINT_DIR"
  step=$(cat step 2>/dev/null || echo 0)
  echo "starting at step $step on GPUs $CUDA_VISIBLE_DEVICES"
  while true; do
    step=$((step + 1))
    tidegate metric --step $step samples $((step * 64))
    echo "$step" > .step && mv .step step
    sleep 1
  done
