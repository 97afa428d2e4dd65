set -e

mkdir project && cd project
cat > train.py <<'END'
import sys

rate = float(sys.argv[1])
print("loss", abs(rate - 0.01))
open("outputs/model.txt", "w").write(f"trained at rate {rate}\n")
END
tidegate submit --name first --cpus 1 --stream -- python3 train.py 0.01

tidegate list
tidegate show first
tidegate logs first
tidegate download first
cat first/outputs/model.txt

cat > train.yml <<'END_OF_FILE'
# train.yml
command: python3 train.py ${{inputs.rate}}
code: .
inputs:
  rate: 0.1
resources:
  cpus: 1
  memory: 512Mi
limits:
  timeout: 10m
tidegate:
  retries: 2
END_OF_FILE

tidegate submit train.yml --set inputs.rate=0.02 --stream

tidegate submit --each 0.1,0.03,0.01 --cpus 1 --name rates --wait -- python3 train.py '$TIDEGATE_ARRAY_VALUE'
tidegate logs rates --all --prefix | sort -g -k 3 | head -1
tidegate download rates
cat rates/2/outputs/model.txt

echo 'my-api-key' | tidegate secret set service
tidegate submit --env 'KEY=${{secrets.service}}' --stream -- python3 -c 'import os; print(len(os.environ["KEY"]), "characters")'
