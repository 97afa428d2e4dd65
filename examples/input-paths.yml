# An input appears in the working directory, at the path where the command has always found it.
#   tidegate submit examples/input-paths.yml --stream
command: cat data/raw/cats.txt
inputs:
  animals: {path: data/animals}
tidegate:
  input_paths: {animals: data/raw}
