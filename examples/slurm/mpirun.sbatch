#!/bin/bash
#SBATCH --job-name=mpirun
#SBATCH --nodes=2
#SBATCH --ntasks=4
#SBATCH --output=%x.out

mpirun ./sum_ranks | sort
