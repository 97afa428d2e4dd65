set -e

cat > train.yml <<'END_OF_FILE'
# train.yml
command: echo training for ${{inputs.day}}
inputs: {day: today}
END_OF_FILE

cat > nightly.yml <<'END'
name: nightly
trigger:
  type: cron
  expression: "30 2 * * mon-fri"
  time_zone: Europe/Berlin
create_job:
  job: train.yml
  inputs:
    day: ${{creation_context.trigger_time}}
END
tidegate schedule apply nightly.yml

tidegate schedule run nightly           # submit one extra run now
tidegate schedule list                  # the next time and the last result of each schedule
tidegate schedule show nightly          # the next five times, the last ten, and the job
tidegate list --tag tidegate.schedule=nightly

tidegate schedule pause nightly
tidegate schedule resume nightly
tidegate schedule delete nightly        # past runs are kept
