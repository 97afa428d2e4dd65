# The command is a batch script as in Slurm: it runs once, and `srun` starts its tasks.
command: srun --label printenv SLURM_NTASKS
tidegate:
  slurm: {ntasks: 2}
