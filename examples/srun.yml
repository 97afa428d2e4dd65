# The command is a batch script as in Slurm: it runs once, and `srun` starts its tasks.
#   tidegate submit examples/srun.yml --stream
command: srun printenv SLURM_NTASKS
tidegate:
  slurm: {ntasks: 2}
