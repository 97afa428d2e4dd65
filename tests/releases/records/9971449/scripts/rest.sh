set -e

field() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)"; }
server=$(tidegate context export | field '["servers"][0]')
token=$(tidegate context export | field '["token"]')
api() { curl -sS --fail-with-body -H @<(echo "Authorization: Bearer $token") -H 'Content-Type: application/json' "$@"; }

api "$server/api/v1/runs" -d '{"name": "by-rest", "job": {"command": "echo hello"}}' > run.json
api "$server/api/v1/runs/by-rest/wait?timeout_s=60" | field '["state"]'
api "$server/api/v1/runs/by-rest/logs?stream=stdout"

mkdir -p src && echo 'print("training")' > src/train.py
code=$(tar -C src -cz . | api "$server/api/v1/folders" --data-binary @- | field '["path"]')
api "$server/api/v1/runs" -d '{"name": "with-code", "job": {"command": "python3 train.py", "code": "'"$code"'"}}' > run.json
api "$server/api/v1/runs/with-code/logs?stream=stdout&follow=true"
