#!/bin/bash
#SBATCH --job-name=tasks
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=2
#SBATCH --output=%x.out

echo "$SLURM_NTASKS tasks as $SLURM_TASKS_PER_NODE on $(scontrol show hostnames "$SLURM_JOB_NODELIST" | wc -l) nodes"
export WORD=hello
srun bash -c 'echo "$WORD from task $SLURM_PROCID, number $SLURM_LOCALID of node $SLURM_NODEID"' | sort
seq 30000 | srun --ntasks=2 --ntasks-per-node=1 wc -l
srun bash -c 'exit $SLURM_PROCID' 2>/dev/null || echo "the highest exit code is $?"
