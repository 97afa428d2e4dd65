set -e

cat > train.yml <<'END_OF_FILE'
# train.yml
name: train-churn
command: mkdir outputs/model && echo "rate ${{inputs.rate}}" > outputs/model/weights.txt
inputs:
  rate: 0.1
END_OF_FILE

tidegate submit train.yml --wait
tidegate model register churn outputs/model --run train-churn --alias champion --tag data=2024
tidegate model show churn@champion

mkdir tuned && echo "rate 0.05" > tuned/weights.txt
tidegate model register churn ./tuned --alias challenger
tidegate model list churn
tidegate model download churn@challenger
cat churn-2/weights.txt

cat > score.yml <<'END_OF_FILE'
# score.yml
command: cat ${{inputs.model}}/weights.txt
inputs:
  model:
    type: custom_model
    path: models:/churn@champion
END_OF_FILE

tidegate submit score.yml --stream

tidegate model set churn:2 --alias champion
tidegate submit score.yml --stream
