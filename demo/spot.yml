# A stand-in for a long training, which declares a save every second. It names no pool.
command: |
  cd "$TIDEGATE_CHECKPOINT_DIR"
  step=$(cat step 2> /dev/null || echo 0)
  while sleep 1; do
    echo $((++step)) > step
    tidegate checkpoint
  done
queue_settings: {job_tier: spot}
tidegate:
  vm_sizes: [Standard_D2s_v5]
  dedicated_after: 1s
