set -e

cat > small.yml <<'END_OF_FILE'
# small.yml
type: amlcompute
name: small
size: Standard_D2s_v3
max_instances: 4
END_OF_FILE

tidegate pool apply small.yml
tidegate submit --pool small --stream -- echo hello
tidegate node list --pool small

tidegate pool apply --name small --set max_instances=1
tidegate pool show small

tidegate submit --pool small --name one -- sleep 600
tidegate submit --pool small --name two -- sleep 600
tidegate run explain two

tidegate pool delete small --force
