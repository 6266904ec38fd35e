# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=gitea MAIN=web PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(gitea=gitea/gitea:1-rootless postgres17=postgres:17)

api() { visit "/api/v1$1" -u bee:honey-bee-1 "${@:2}"; }
prepare() {
    inside web gitea admin user create --admin --username bee --password honey-bee-1 --email bee@example.com \
        --must-change-password=false
}
write() { api /user/repos --json "{\"name\": \"notes-$RANDOM$RANDOM\", \"auto_init\": true}"; }

# A repository counts if both the database and the files have it.
count() {
    local name
    for name in $(api '/user/repos?limit=50' | grep -o 'bee/notes-[0-9]*' | sort -u); do
        api "/repos/$name/raw/README.md" | sed -n 1p
    done | grep -c notes
}
