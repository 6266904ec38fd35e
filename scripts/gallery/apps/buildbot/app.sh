# shellcheck shell=bash disable=SC2016,SC2034
MAIN=master PASSWORD=WORKER_PASSWORD
IMAGES=(buildbot=buildbot/buildbot-master:latest buildbot=buildbot/buildbot-worker:latest)

# A build counts once the worker has done it.
count() { visit '/api/v2/builds?results=0' | grep -c '"buildid"'; }
has_more_than() { [ "$(count)" -gt "$1" ]; }
write() {
    local before
    before=$(count || true)
    visit /api/v2/forceschedulers/now --json '{"jsonrpc": "2.0", "id": 1, "method": "force", "params": {}}' &&
        soon has_more_than "$before"
}
