#!/bin/bash
#SBATCH --job-name=lightning
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=2
#SBATCH --output=%x.out
#SBATCH --error=%x.log

srun python3 fabric.py | sort
