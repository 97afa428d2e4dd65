#!/bin/bash
#SBATCH --job-name=array
#SBATCH --array=1-5:2%2
#SBATCH --output=%x_%A_%2a.out

rates=(1 0.3 0.1 0.03 0.01 0.003)
echo "element $SLURM_ARRAY_TASK_ID has the rate ${rates[$SLURM_ARRAY_TASK_ID]}"
echo "one of $SLURM_ARRAY_TASK_COUNT, from $SLURM_ARRAY_TASK_MIN to $SLURM_ARRAY_TASK_MAX by $SLURM_ARRAY_TASK_STEP"
