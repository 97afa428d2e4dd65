# Stores one of each kind of thing. The token and the secret are only valid in the recorded directory.
echo '{type: amlcompute, name: small, size: Standard_D2s_v3, max_instances: 2}' > pool.yml
tidegate pool apply pool.yml
tidegate quota set standardDSv3Family 64
tidegate user create ann > ../ann.token
tidegate user grant ann operator --for-workspace vision
echo not-a-secret | tidegate secret set service
mkdir flowers && echo 5.1,setosa > flowers/iris.csv
tidegate data register flowers flowers

TIDEGATE_TOKEN=$(cat ../ann.token) tidegate submit --name trained --priority 70 --team nlp --retries 2 --tag kind=demo --wait -- \
  'echo trained && echo weights > outputs/model.txt && tidegate metric --step 1 loss 0.25'
tidegate model register net outputs --run trained --alias champion
tidegate submit --name array --each a,b --wait -- 'echo $TIDEGATE_ARRAY_VALUE'
tidegate submit --name held --pool small --hold -- cat flowers/iris.csv
# This run fails until it finds its checkpoint. Its memory is given because the default depends on the machine.
tidegate submit --name interrupted --memory 256Mi --wait -- \
  'cd $TIDEGATE_CHECKPOINT_DIR; cat step || { echo step 7 > step; exit 3; }' || [ $? = 1 ]

echo '{name: yearly, trigger: {type: cron, expression: "0 0 1 1 *"}, create_job: {job: job.yml}}' > schedule.yml
echo 'command: echo scheduled' > job.yml
tidegate schedule apply schedule.yml
tidegate schedule pause yearly

cat > lab.yml <<'END'
type: amlcompute
name: lab
tidegate:
  provider: static
  order: people
  yield_after: 2h
  defaults: {time: 4h, cpus_per_gpu: 6}
  limits: {time: 3d}
  classes:
    debug: {defaults: {priority: high}, limits: {time: 30m}}
END
tidegate pool apply lab.yml
tidegate team set speech --add ann --closed
tidegate quota set gpus --for-team speech --pool lab --nominal 8 --budget 10000/month
tidegate quota set gpus 20 --for-each-user
tidegate booking apply --name course --pool lab --whole-pool --for-team speech --at '2099-01-06 14:00' --for 3h --time-zone UTC
TIDEGATE_TOKEN=$(cat ../ann.token) tidegate submit --name elastic --pool lab --nodes 2-4 --gpus 1 --class debug --hold -- true

cat >> lab.yml <<'END'
  default_class: debug
  short_first: true
  slurm: {cluster_name: lab}
  personal_bookings: {gpus: 2, duration: 8h, ahead: 7d}
END
tidegate pool apply lab.yml
TIDEGATE_TOKEN=$(cat ../ann.token) tidegate team default speech
tidegate quota set memory 512 --for-team speech
TIDEGATE_TOKEN=$(cat ../ann.token) tidegate notify set --events failed,idle_gpus
tidegate submit --name saved --set tidegate.keep_saves=3 --memory 256Mi --notify failed --wait -- \
  'cd $TIDEGATE_CHECKPOINT_DIR; for step in 1 2 3; do echo $step > state; tidegate checkpoint; done'

cat >> lab.yml <<'END'
  guarantees: devices
  partitions:
    short: {limits: {time: 1h}}
END
tidegate pool apply lab.yml
tidegate submit --name in-place --checkpoint-dir ck --memory 256Mi --wait -- 'echo 5 > ck/step; echo best > best.txt'
printf '#!/bin/sh\n#SBATCH --no-requeue --mem=256M\ntest "$1" = one\n' > batch.sh
tidegate sbatch --hold --parsable --chdir=/ --output=/dev/null batch.sh one > ../batch.id
