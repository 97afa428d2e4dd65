# Submits the named scripts in a copy of examples/slurm, and prints their output files. `sbatch` is Slurm's or ours, and
# `fetch JOB` brings the files of a job here.
set -eu
mpicc -o sum_ranks sum_ranks.c
sbatch() { timeout 300 sbatch --parsable --partition=lab --time=5 "$@"; }
for name in "$@"; do
  echo "== $name"
  if [ "$name" = chain ]; then
    job=$(sbatch --chdir "$PWD" --export=ALL,STAGE=prepare chain.sbatch)
    job=$(sbatch --chdir "$PWD" --export=ALL,STAGE=train --dependency="afterok:$job" --wait chain.sbatch)
  else
    job=$(sbatch --wait "$name.sbatch" one -2) || echo "it failed"
    fetch "$job"
  fi
  for file in $(find . -name "$name[._]*" \( -name '*.out' -o -name '*.err' \) | sort); do
    echo "-- ${file##*/}" | sed -E 's/_[0-9]+/_ID/'
    # Open MPI prints this warning whenever its child starts a program before the parent has run again.
    sed '/plm:rsh: Warning: setpgid/d' "$file"
  done
done
