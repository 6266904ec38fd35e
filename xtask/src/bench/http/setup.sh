# Starts the application and the other proxies on a lab's host. All have the same P-256 certificate, keep connections to
# the application, tell it the same about the client, log nothing, and use every core.
answers() { timeout 30 sh -c "until curl -fks $1; do sleep 0.1; done"; }
nginx_conf() {
    echo "user root; daemon off; pid $PWD/$1.pid; worker_processes $2; events {}
        http { access_log off; keepalive_requests 10000000; $3 }" >"$1.conf"
}
openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout - >bundle.pem
# Clients use the key exchange of browsers, whatever this machine prefers.
printf 'openssl_conf=a\n[a]\nssl_conf=b\n[b]\nsystem_default=c\n[c]\nGroups=X25519:P-256\n' >/run/client.cnf
head -c 100000 /dev/urandom >large
nginx_conf app 1 "sendfile on; server { root $PWD; location = / { return 200 ok; } }"
docker secret create -l skep.proxy=certificate localhost bundle.pem
docker service create -d --name web -l skep.http=localhost --mount type=bind,src=/,dst=/host busybox \
    busybox chroot /host nginx -e stderr -c "$PWD/app.conf"
answers localhost
# The host knows tasks on the ingress network by aliases (ADR 0006).
app=$(docker inspect -f '{{.NetworkSettings.Networks.ingress.IPAddress}}' "$(docker ps -q)" | sed 's/^10/250/'):80

cat >routes.yml <<END
http:
  routers:
    plain: {rule: Host("localhost"), service: app}
    secure: {rule: Host("localhost"), service: app, tls: {}}
  services:
    app: {loadBalancer: {servers: [{url: "http://$app"}]}}
tls:
  certificates: [{certFile: bundle.pem, keyFile: bundle.pem}]
END
cat >Caddyfile <<END
{
    admin off
    auto_https off
}
http://localhost:82 {
    reverse_proxy $app
}
https://localhost:445 {
    tls bundle.pem bundle.pem
    reverse_proxy $app
}
END
nginx_conf proxy auto "upstream app { server $app; keepalive 64; keepalive_requests 10000000; }"'
    server { listen 83; listen 446 ssl http2; server_name localhost; ssl_protocols TLSv1.3;
        ssl_certificate bundle.pem; ssl_certificate_key bundle.pem;
        location / { proxy_pass http://app; proxy_http_version 1.1; proxy_buffers 8 32k;
            proxy_set_header Connection ""; proxy_set_header Host $http_host; proxy_set_header X-Real-Ip $remote_addr;
            proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Host $http_host;
            proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Server $hostname; } }'
cat >haproxy.cfg <<END
listen app
    mode http
    bind :84
    bind :447 ssl crt bundle.pem alpn h2,http/1.1
    option forwardfor
    http-request set-header X-Real-Ip %ci
    http-request set-header X-Forwarded-Host %[req.hdr(host)]
    http-request set-header X-Forwarded-Port %fp
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
    http-request set-header X-Forwarded-Server %H
    http-reuse always
    server app $app
END
start() { HOME=$PWD setsid "$@" </dev/null >"$1.log" 2>&1 & }
start traefik --global.checkNewVersion=false --entrypoints.a.address=:81 --entrypoints.b.address=:444 \
    --providers.file.filename=routes.yml
start caddy run
start nginx -e stderr -c "$PWD/proxy.conf"
start haproxy -n 1000 -f haproxy.cfg
for port in 444 445 446 447; do answers "https://localhost:$port" || { tail ./*.log >&2; exit 1; }; done
