# shellcheck shell=sh
# Fills a swarm of dockerd with one of everything that a takeover could lose.
docker swarm unlock-key -q >unlock
head -c 400000 /dev/urandom | docker secret create binary -
echo 'for {{.Service.Name}}' | docker secret create --template-driver golang template -
docker login -u bee -p honey localhost:5000
docker tag busybox localhost:5000/app
docker push localhost:5000/app
docker commit "$(docker create busybox)" localhost:5000/private
docker push localhost:5000/private
docker rmi localhost:5000/private

echo setting >conf
docker stack deploy --with-registry-auth -c - shop <<END
version: '3.8'
services:
  app:
    image: localhost:5000/app
    command: sh -c '[ -e /anonymous/id ] || hostname >/anonymous/id; sleep 1d'
    stop_signal: KILL
    secrets: [binary, template]
    configs: [conf]
    volumes: [/anonymous]
    networks: [back]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.disk==fast]}}
networks: {back: {}}
secrets: {binary: {external: true}, template: {external: true}}
configs: {conf: {file: conf}}
END
mkdir runs
first="node.id==$(docker node inspect -f '{{.ID}}' node1)"
$CREATE --name job --mode replicated-job --mount "type=bind,src=$PWD/runs,dst=/runs" busybox sh -c 'echo ran >>/runs/log'
$CREATE --name agent --mode global --network host --stop-signal KILL busybox sleep 1d
$CREATE --name port --publish target=80 --stop-signal KILL busybox httpd -f
$CREATE --name private --replicas 0 --constraint "$first" --stop-signal KILL --with-registry-auth localhost:5000/private sleep 1d
docker run -d --name plain --stop-signal KILL busybox sh -c '[ -e /own ] || date >/own; sleep 1d'
printf a-marked-value | docker secret create unused -
docker logout localhost:5000
