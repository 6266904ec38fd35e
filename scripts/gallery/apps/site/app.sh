# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=site MAIN=web HAS_VOLUMES=
IMAGES=(nginx=nginx:1-alpine)

# A page is written by a deploy, so a rollback takes it back, and a preview has those of the folder.
write() { echo page >>public/pages.txt && deploy; }
count() { visit /pages.txt | wc -l; }
