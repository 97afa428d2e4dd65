#!/bin/bash
#SBATCH --job-name=threads
#SBATCH -N 1 -n 1
#SBATCH -c 2
#SBATCH --mem-per-cpu=100
#SBATCH -t 5
#SBATCH -o %x.out

export OMP_NUM_THREADS=$SLURM_CPUS_PER_TASK
echo "$SLURM_CPUS_ON_NODE CPUs with $SLURM_MEM_PER_CPU MB each"
srun --cpus-per-task="$SLURM_CPUS_PER_TASK" printenv OMP_NUM_THREADS
