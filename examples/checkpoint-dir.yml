# A program that resumes from a directory of its own needs no change. This one fails once, and its retry goes on.
#   tidegate submit examples/checkpoint-dir.yml --stream
#   tidegate download last                               # fetches saved/ too
command: if [ -e saved/step ]; then echo "resuming at step $(cat saved/step)"; else echo 15 > saved/step; exit 1; fi
tidegate:
  checkpoint_dir: saved
  retries: 1
