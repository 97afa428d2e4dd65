#!/bin/bash
#SBATCH --job-name=finetune
#SBATCH --partition=lab --account=nlp
#SBATCH --gres=gpu:2 --time=10
srun sleep 600
