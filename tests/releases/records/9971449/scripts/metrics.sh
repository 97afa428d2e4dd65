set -e

cat > rates.yml <<'END_OF_FILE'
# rates.yml
command: >-
  tidegate metric --param lr=$TIDEGATE_ARRAY_VALUE &&
  for step in 1 2 3 4; do
  tidegate metric --step $step loss $(awk "BEGIN { print (1 - $TIDEGATE_ARRAY_VALUE * $step) ^ 2 }"); done
END_OF_FILE

tidegate submit rates.yml --each 0.05,0.2,0.5 --name rates --wait
tidegate list --job rates --sort metrics.loss --quiet

tidegate list --sort 'min(metrics.loss)' --where 'params.lr < 0.1 OR metrics.loss >= 1'

tidegate run compare rates

tidegate run show 'rates[2]'

tidegate run list --job rates --csv > runs.csv       # all parameters, and the last value of each metric
tidegate run compare rates --csv > comparison.csv
tidegate run metrics rates --csv > points.csv        # every point; --key selects metrics
head -1 points.csv
