#!/bin/bash
#SBATCH --job-name=chain
#SBATCH --output=%x.out
#SBATCH --open-mode=append

# Each job of a chain continues from the file of the one before.
echo "$STAGE" >> stages.txt
echo "done so far: $(paste -s -d ' ' stages.txt)"
