# Each line runs on its own. Its output must depend on neither the machine nor the date.
tidegate run list --children --quiet
tidegate run show trained -o json
tidegate run show array -o json
tidegate run show interrupted -o json
tidegate run show steps -o json
tidegate run list --state Queued -o json
tidegate run show held -o json | grep -o '"priority": [0-9]*'
tidegate run logs trained
tidegate run logs steps-second
tidegate run metrics trained --csv
tidegate run download trained >&2; cat trained/outputs/model.txt
tidegate pool show small -o json
tidegate data show flowers -o json
tidegate data cp azureml:flowers:1 flowers >&2; cat flowers/iris.csv
tidegate model show net@champion -o json
tidegate schedule list -o json
tidegate secret list -o json
tidegate audit --user ann -o json
TIDEGATE_TOKEN=$(cat ../ann.token) tidegate user whoami -o json
tidegate quota list -o json
tidegate pool show lab -o json
tidegate team list -o json
tidegate booking list -o json
tidegate run show elastic -o json
tidegate run show deferred -o json
tidegate run saves saved -o json
TIDEGATE_TOKEN=$(cat ../ann.token) tidegate notify show -o json | tr -d ' \n' | grep -o '"events":[^]]*]'

# The stored runs, code, checkpoint and secret can still be used.
tidegate run release held >&2; tidegate run wait held >&2; tidegate run logs held
tidegate run retry interrupted >&2; tidegate run wait interrupted >&2; tidegate run logs interrupted | tail -n 1
tidegate run release forked >&2; tidegate run wait forked >&2; tidegate run logs forked
tidegate submit --env 'KEY=${{secrets.service}}' --stream -- 'echo $KEY | tr a-z A-Z'
tidegate run download in-place --workdir --path workdir >&2; cat $(find workdir -name step) $(find workdir -name best.txt)
id=$(cat ../batch.id); tidegate run release $id >&2; tidegate run wait $id >&2; echo completed

# A step that the release has completed is reused.
tidegate submit --like steps --name again --reuse --wait 2>&1 | grep -o 'reused from run steps-.*'
