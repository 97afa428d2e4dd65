set -e

mkdir -p project && cd project
cat > job.sbatch <<'END'
#!/bin/bash
#SBATCH --job-name=hello
#SBATCH --ntasks=2 --mem=500M --time=10
#SBATCH --output=%x.out
srun bash -c 'echo "task $SLURM_PROCID of $SLURM_NTASKS"' | sort
END
tidegate sbatch --wait job.sbatch
cat hello.out

first=$(tidegate sbatch --parsable --wrap 'echo prepared > data.txt')
tidegate sbatch --dependency="afterok:$first" -o second.out --wait --wrap 'cat data.txt'
cat second.out
tidegate sbatch --wait --wrap 'exit 42' || echo "exit code $?"

mkdir -p ../bin && export PATH=$PWD/../bin:$PATH
for name in sbatch squeue sacct scancel sinfo scontrol srun salloc sshare sprio sacctmgr sreport seff sstat; do ln -s "$(command -v tidegate)" ../bin/$name; done
sacct --format=JobName,State --parsable2

tidegate convert job.sbatch > job.yml
tidegate submit job.yml --stream
