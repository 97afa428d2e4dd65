#!/bin/bash
#SBATCH --job-name=gpu
#SBATCH --gres=gpu:2
#SBATCH --ntasks=2
#SBATCH --nodes=1
#SBATCH --time=0-00:05
#SBATCH --output=%x.out

echo "$SLURM_GPUS_ON_NODE GPUs: $CUDA_VISIBLE_DEVICES"
srun --label --gpus-per-task=1 printenv CUDA_VISIBLE_DEVICES | sort
