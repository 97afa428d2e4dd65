#!/bin/bash
#SBATCH --job-name=steps
#SBATCH --nodes=1
#SBATCH --ntasks=2
#SBATCH --output=%x.out

# Four pieces of work, two at a time.
for number in 1 2 3 4; do
  srun --quiet --exclusive --ntasks=1 --output="square_$number.txt" expr $number '*' $number &
done
wait
cat square_*.txt
