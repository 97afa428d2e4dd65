#!/bin/bash
# Lends one node's share of a Slurm allocation to a Tidegate pool:  sbatch --gres=gpu:2 worker.sbatch TOKEN_FILE
#SBATCH --job-name=tidegate --nodes=1 --cpus-per-task=4 --mem=8G --time=4:00:00
# The signal must leave the runs their grace period, and time to store their checkpoints.
#SBATCH --signal=B:USR1@180
set -eu
token=${1:?name a file with the token of: tidegate token create --for worker}

cpus=$SLURM_CPUS_ON_NODE
memory=${SLURM_MEM_PER_NODE:-$((${SLURM_MEM_PER_CPU:-0} * cpus + ${SLURM_MEM_PER_GPU:-0} * ${SLURM_GPUS_ON_NODE:-0}))}
[ "$memory" -gt 0 ] || { echo "the job's memory is unknown; give sbatch --mem" >&2; exit 1; }
# Slurm leaves these unset in a job without GPUs, and the worker would then offer all GPUs of the node.
if [ -z "${CUDA_VISIBLE_DEVICES:-}${ROCR_VISIBLE_DEVICES:-}" ]; then export CUDA_VISIBLE_DEVICES= ROCR_VISIBLE_DEVICES=; fi
name=$SLURMD_NODENAME-$SLURM_JOB_ID
# The runs must not take this job for their own.
unset "${!SLURM@}"

TIDEGATE_WORKER_DATA=$(mktemp -d)
export TIDEGATE_WORKER_DATA
tidegate worker join - --name "$name" --cpus "$cpus" --memory "${memory}Mi" < "$token"

hand_back() {
  trap '' USR1 TERM
  tidegate worker leave && rm -rf "$TIDEGATE_WORKER_DATA"
}
trap hand_back EXIT
trap 'exit 0' USR1 TERM
tidegate worker run &
wait $!
