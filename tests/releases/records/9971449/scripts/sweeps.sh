set -e

mkdir project && cd project
cat > train.py <<'END'
import argparse, os

parser = argparse.ArgumentParser()
parser.add_argument("--rate", type=float)
parser.add_argument("--layers", type=int)
args = parser.parse_args()
open("outputs/model.txt", "w").write(f"rate {args.rate}, {args.layers} layers\n")
os.system(f"tidegate metric loss={abs(args.rate - 0.01) + 1 / args.layers}")
END

tidegate sweep --minimize loss --name grid --cpus 1 -- python3 train.py --rate '{0.1,0.01}' --layers '{2,4}'

tidegate run best grid --out best
cat best/outputs/model.txt

tidegate model register tuned outputs --run grid
tidegate compare grid
tidegate list --job grid --where 'params.layers = 4' --sort metrics.loss

cat > tune.yml <<'END_OF_FILE'
# tune.yml
type: sweep
trial:
  code: .
  command: python3 train.py --rate ${{search_space.rate}} --layers ${{search_space.layers}}
search_space:
  rate: {type: loguniform, min_value: -9, max_value: -2}
  layers: {type: choice, values: [2, 4, 8]}
sampling_algorithm: bayesian
objective: {goal: minimize, primary_metric: loss}
limits: {max_total_trials: 4, max_concurrent_trials: 2}
END_OF_FILE

tidegate submit tune.yml --name tune --wait
tidegate logs tune-3        # the log of the third trial
tidegate download tune      # the outputs of the best trial
