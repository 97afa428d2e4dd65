# Stands in for a training that goes on until it is stopped. It saves each step, and resumes from the last one.
compute: lab
command: |
  cd "$TIDEGATE_CHECKPOINT_DIR"
  step=$(cat step 2>/dev/null || echo 0)
  echo "starting at step $step on GPUs $CUDA_VISIBLE_DEVICES"
  while sleep 0.5; do
    step=$((step + 1))
    echo "$step" > .step && mv .step step
  done
