#!/bin/bash
#SBATCH --job-name=serial
#SBATCH --partition=lab
#SBATCH --ntasks=1
#SBATCH --mem=200M
#SBATCH --time=00:05:00    # hours:minutes:seconds
#SBATCH --output=serial_%j.out
#SBATCH --error=serial_%j.err

cd "$SLURM_SUBMIT_DIR"
echo "$SLURM_JOB_NAME in $SLURM_JOB_PARTITION: $SLURM_NTASKS task, $SLURM_MEM_PER_NODE MB, ${SLURM_CPUS_PER_TASK:-default} CPUs"
[ -e "serial_$SLURM_JOB_ID.out" ] && echo "arguments: $*"
echo "a warning" >&2
