set -e

tidegate user create ann > ann.token

TIDEGATE_TOKEN=$(cat ann.token) tidegate user whoami

tidegate user grant ann operator --for-workspace vision

tidegate user create ci --role contributor --for-workspace vision --requests-per-second 20 --expires 90d > ci.token
tidegate user list

TIDEGATE_TOKEN=$(cat ann.token) tidegate user tokens create dashboard --role reader --expires 30d > dashboard.token
tidegate user tokens list --user ann
tidegate user tokens revoke dashboard --user ann

tidegate run list --user ann       # her runs
tidegate usage --user ann          # her vCPU hours and GPU hours, by month
tidegate audit --user ann          # her changes and refused requests

tidegate user token ann > /dev/null

tidegate user delete ann
