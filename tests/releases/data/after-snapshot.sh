# These changes are only in the log, so a server must replay them on top of the snapshot.
tidegate pool apply --name small --set max_instances=3
tidegate run set held priority=80
echo 6.4,virginica >> flowers/iris.csv
tidegate data register flowers flowers
cat > pipeline.yml <<'END'
type: pipeline
jobs:
  first:
    command: echo 1 2 3 > ${{outputs.data}}/numbers
    outputs:
      data: {type: uri_folder}
  second:
    command: cat ${{inputs.data}}/numbers
    inputs:
      data: ${{parent.jobs.first.outputs.data}}
END
tidegate submit pipeline.yml --name steps --wait
tidegate quota set queued 500 --for-each-user
tidegate booking apply --name repair --pool lab --whole-pool --maintenance --at '2099-01-09 09:00' --for 4h --time-zone UTC
tidegate submit --name deferred --pool small --begin '2099-01-01T22:00Z' -- true
tidegate submit --name forked --from-checkpoint saved@2 --include old=run:trained/outputs --memory 256Mi --hold -- \
  'cat $TIDEGATE_CHECKPOINT_DIR/state old/model.txt'
