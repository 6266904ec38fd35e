# The password of all users is "secret".
version: "3.8"
x-echo: &echo
  image: echo
  command: $SERVER
  networks: [net]
networks:
  net: {external: true}
services:
  auth:
    <<: *echo
    environment: [NAME=auth]
  b:
    <<: *echo
    environment: [NAME=b]
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.b.loadbalancer.server.port=80
  c:
    <<: *echo
    environment: [NAME=c]
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.routers.c.service=c
        - traefik.http.services.c.loadbalancer.server.port=80
        - traefik.http.services.c.loadbalancer.server.scheme=h2c
        - traefik.http.routers.own-host.rule=Host(`own-host`)
        - traefik.http.routers.own-host.service=own-host
        - traefik.http.services.own-host.loadbalancer.server.port=80
        - traefik.http.services.own-host.loadbalancer.passHostHeader=false
        - traefik.http.routers.outside.rule=Host(`outside`)
        - traefik.http.routers.outside.service=outside
        - traefik.http.services.outside.loadbalancer.server.url=http://127.0.0.1:1
  a:
    <<: *echo
    environment: [NAME=a]
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.a.loadbalancer.server.port=80
        - traefik.http.routers.a.rule=Host(`a`)
        - traefik.http.routers.or.rule=Host(`one.test`) || Host(`two.test`)
        - traefik.http.routers.re.rule=HostRegexp(`^[a-z]{2}\.re$$`)
        - traefik.http.routers.tls.rule=Host(`tls`)
        - traefik.http.routers.tls.tls=true
        - traefik.http.routers.only.rule=Host(`only`)
        - traefik.http.routers.only.entrypoints=trusting
        - traefik.http.routers.exact.rule=Host(`a`) && Path(`/exact`)
        - traefik.http.routers.exact.service=b
        - traefik.http.routers.prefix.rule=Host(`a`) && PathPrefix(`/api`)
        - traefik.http.routers.prefix.service=b
        - traefik.http.routers.regexp.rule=Host(`a`) && PathRegexp(`\.(png|css)$$`)
        - traefik.http.routers.regexp.service=b
        - traefik.http.routers.space.rule=Host(`a`) && Path(`/a b`)
        - traefik.http.routers.space.service=b
        - traefik.http.routers.slash.rule=Host(`a`) && Path(`/x/y`)
        - traefik.http.routers.slash.service=b
        - traefik.http.routers.method.rule=Host(`a`) && Method(`DELETE`)
        - traefik.http.routers.method.service=b
        - traefik.http.routers.header.rule=Host(`a`) && Header(`X-Env`, `test`)
        - traefik.http.routers.header.service=b
        - traefik.http.routers.agent.rule=Host(`a`) && HeaderRegexp(`X-Agent`, `^bot`)
        - traefik.http.routers.agent.service=b
        - traefik.http.routers.query.rule=Host(`a`) && Query(`v`, `2`)
        - traefik.http.routers.query.service=b
        - traefik.http.routers.flag.rule=Host(`a`) && Query(`debug`)
        - traefik.http.routers.flag.service=b
        - traefik.http.routers.number.rule=Host(`a`) && QueryRegexp(`id`, `^[0-9]+$$`)
        - traefik.http.routers.number.service=b
        - traefik.http.routers.near.rule=Host(`a`) && Path(`/near`) && ClientIP(`10.0.0.0/8`)
        - traefik.http.routers.near.service=b
        - traefik.http.routers.far.rule=Host(`a`) && Path(`/far`) && ClientIP(`192.0.2.1`)
        - traefik.http.routers.far.service=b
        - traefik.http.routers.negated.rule=Host(`a`) && PathPrefix(`/not`) && !(Path(`/not/this`) || Method(`PUT`))
        - traefik.http.routers.negated.service=b
        - traefik.http.routers.low.rule=Host(`a`) && Path(`/low`)
        - traefik.http.routers.low.service=b
        - traefik.http.routers.low.priority=1
        - traefik.http.routers.high.rule=Path(`/high`)
        - traefik.http.routers.high.service=b
        - traefik.http.routers.high.priority=999
        - traefik.http.routers.and.rule=Host(`x`) || Host("y") && Path(`/y`)
        - traefik.http.routers.v2list.rule=Host(`v2a`, `v2b`) && Method(`GET`, `PUT`)
        - traefik.http.routers.v2list.ruleSyntax=v2
        - traefik.http.routers.v2host.rule=HostRegexp(`{sub:[a-z]+}.v2`)
        - traefik.http.routers.v2host.ruleSyntax=v2
        - traefik.http.routers.v2path.rule=Host(`v2`) && Path(`/user/{id:[0-9]{2}}`, `/me`)
        - traefik.http.routers.v2path.ruleSyntax=v2
        - traefik.http.routers.v2headers.rule=Host(`v2`) && Headers(`X-A`, `1`)
        - traefik.http.routers.v2headers.ruleSyntax=v2
        - traefik.http.routers.v2query.rule=Host(`v2`) && Query(`a=1`, `b=2`)
        - traefik.http.routers.v2query.ruleSyntax=v2
        - traefik.http.routers.noop.rule=Host(`noop`)
        - traefik.http.routers.noop.service=noop@internal
        - traefik.http.routers.missing.rule=Host(`missing`)
        - traefik.http.routers.missing.middlewares=absent
        - traefik.http.routers.strip.rule=Host(`strip`)
        - traefik.http.routers.strip.middlewares=strip
        - traefik.http.middlewares.strip.stripprefix.prefixes=/api,/v1/
        - traefik.http.routers.stripre.rule=Host(`stripre`)
        - traefik.http.routers.stripre.middlewares=stripre
        - traefik.http.middlewares.stripre.stripprefixregex.regex=/user/[0-9]+
        - traefik.http.routers.add.rule=Host(`add`)
        - traefik.http.routers.add.middlewares=add
        - traefik.http.middlewares.add.addprefix.prefix=/added
        - traefik.http.routers.replace.rule=Host(`replace`)
        - traefik.http.routers.replace.middlewares=replace
        - traefik.http.middlewares.replace.replacepath.path=/new
        - traefik.http.routers.replacere.rule=Host(`replacere`)
        - traefik.http.routers.replacere.middlewares=replacere
        - traefik.http.middlewares.replacere.replacepathregex.regex=^/old/(.*)
        - traefik.http.middlewares.replacere.replacepathregex.replacement=/new/$$1
        - traefik.http.routers.chain.rule=Host(`chain`)
        - traefik.http.routers.chain.middlewares=chain
        - traefik.http.middlewares.chain.chain.middlewares=strip,add@swarm
        - traefik.http.routers.scheme.rule=Host(`scheme`)
        - traefik.http.routers.scheme.middlewares=scheme
        - traefik.http.middlewares.scheme.redirectscheme.scheme=https
        - traefik.http.routers.scheme-tls.rule=Host(`scheme`)
        - traefik.http.routers.scheme-tls.middlewares=scheme
        - traefik.http.routers.scheme-tls.tls=true
        - traefik.http.routers.moved.rule=Host(`moved`)
        - traefik.http.routers.moved.middlewares=moved
        - traefik.http.middlewares.moved.redirectscheme.scheme=https
        - traefik.http.middlewares.moved.redirectscheme.permanent=true
        - traefik.http.middlewares.moved.redirectscheme.port=8443
        - traefik.http.routers.www.rule=Host(`www`)
        - traefik.http.routers.www.middlewares=www
        - traefik.http.middlewares.www.redirectregex.regex=^http://www/old/(.*)
        - traefik.http.middlewares.www.redirectregex.replacement=https://new.test/$${1}
        - traefik.http.routers.custom.rule=Host(`custom`)
        - traefik.http.routers.custom.middlewares=custom
        - traefik.http.middlewares.custom.headers.customRequestHeaders.X-Forwarded-Proto=https
        - traefik.http.middlewares.custom.headers.customRequestHeaders.X-Gone=
        - traefik.http.middlewares.custom.headers.customRequestHeaders.Host=inner
        - traefik.http.middlewares.custom.headers.customResponseHeaders.X-New=a, b
        - traefik.http.middlewares.custom.headers.customResponseHeaders.Server=
        - traefik.http.routers.safe.rule=Host(`safe`)
        - traefik.http.routers.safe.middlewares=safe
        - traefik.http.middlewares.safe.headers.stsSeconds=60
        - traefik.http.middlewares.safe.headers.stsIncludeSubdomains=true
        - traefik.http.middlewares.safe.headers.stsPreload=true
        - traefik.http.middlewares.safe.headers.frameDeny=true
        - traefik.http.middlewares.safe.headers.contentTypeNosniff=true
        - traefik.http.middlewares.safe.headers.browserXssFilter=true
        - traefik.http.middlewares.safe.headers.referrerPolicy=same-origin
        - traefik.http.middlewares.safe.headers.contentSecurityPolicy=default-src 'self'
        - traefik.http.middlewares.safe.headers.permissionsPolicy=camera=()
        - traefik.http.routers.safe-tls.rule=Host(`safe`)
        - traefik.http.routers.safe-tls.middlewares=safe
        - traefik.http.routers.safe-tls.tls=true
        - traefik.http.routers.forced.rule=Host(`forced`)
        - traefik.http.routers.forced.middlewares=forced
        - traefik.http.middlewares.forced.headers.stsSeconds=60
        - traefik.http.middlewares.forced.headers.forceSTSHeader=true
        - traefik.http.middlewares.forced.headers.customFrameOptionsValue=SAMEORIGIN
        - traefik.http.middlewares.forced.headers.allowedHosts=forced
        - traefik.http.routers.cors.rule=Host(`cors`)
        - traefik.http.routers.cors.middlewares=cors
        - traefik.http.middlewares.cors.headers.accessControlAllowOriginList=https://x
        - traefik.http.middlewares.cors.headers.accessControlAllowOriginListRegex=^https://y[0-9]$$
        - traefik.http.middlewares.cors.headers.accessControlAllowMethods=GET,PUT
        - traefik.http.middlewares.cors.headers.accessControlAllowHeaders=X-A
        - traefik.http.middlewares.cors.headers.accessControlExposeHeaders=X-B
        - traefik.http.middlewares.cors.headers.accessControlAllowCredentials=true
        - traefik.http.middlewares.cors.headers.accessControlMaxAge=9
        - traefik.http.middlewares.cors.headers.addVaryHeader=true
        - traefik.http.routers.anyone.rule=Host(`anyone`)
        - traefik.http.routers.anyone.middlewares=anyone
        - traefik.http.middlewares.anyone.headers.accessControlAllowOriginList=*
        - traefik.http.routers.basic.rule=Host(`basic`)
        - traefik.http.routers.basic.middlewares=basic
        - traefik.http.middlewares.basic.basicauth.users=md5:$$apr1$$ZURZBffu$$6XYx7uSER1beqKWrnGX8W0,sha:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=
        - traefik.http.routers.named.rule=Host(`named`)
        - traefik.http.routers.named.middlewares=named
        - traefik.http.middlewares.named.basicauth.users=ann:$$2y$$05$$dhvF1Mxwz1mF4hjHFScB5e9HQWSn1HQMyoZV5yWWCR7eGN/fY3AlS
        - traefik.http.middlewares.named.basicauth.realm=Staff
        - traefik.http.middlewares.named.basicauth.headerField=X-User
        - traefik.http.middlewares.named.basicauth.removeHeader=true
        - traefik.http.routers.digest.rule=Host(`digest`)
        - traefik.http.routers.digest.middlewares=digest
        - traefik.http.middlewares.digest.digestauth.users=ann:traefik:e008efc4676c740d22dfb8460b00c71f
        - traefik.http.routers.auth.rule=Host(`auth`)
        - traefik.http.routers.auth.middlewares=auth
        - traefik.http.middlewares.auth.forwardauth.address=http://auth/?header=x-user:ann&header=set-cookie:s=1
        - traefik.http.middlewares.auth.forwardauth.authResponseHeaders=X-User,X-Role
        - traefik.http.middlewares.auth.forwardauth.addAuthCookiesToResponse=s
        - traefik.http.routers.denied.rule=Host(`denied`)
        - traefik.http.routers.denied.middlewares=denied
        - traefik.http.middlewares.denied.forwardauth.address=http://app_auth:80/check?status=401
        - traefik.http.middlewares.denied.forwardauth.trustForwardHeader=true
        - traefik.http.routers.login.rule=Host(`login`)
        - traefik.http.routers.login.middlewares=login
        - traefik.http.middlewares.login.forwardauth.address=http://auth/?status=302&header=location:/login
        - traefik.http.middlewares.login.forwardauth.trustForwardHeader=true
        - traefik.http.middlewares.login.forwardauth.authRequestHeaders=Cookie
        - traefik.http.routers.down.rule=Host(`down`)
        - traefik.http.routers.down.middlewares=down
        - traefik.http.middlewares.down.forwardauth.address=http://127.0.0.1:1
        - traefik.http.routers.allowed.rule=Host(`allowed`)
        - traefik.http.routers.allowed.middlewares=allowed
        - traefik.http.middlewares.allowed.ipallowlist.sourcerange=192.0.2.1, 10.0.0.0/8
        - traefik.http.routers.blocked.rule=Host(`blocked`)
        - traefik.http.routers.blocked.middlewares=blocked
        - traefik.http.middlewares.blocked.ipwhitelist.sourcerange=192.0.2.0/24
        - traefik.http.routers.depth.rule=Host(`depth`)
        - traefik.http.routers.depth.middlewares=depth
        - traefik.http.middlewares.depth.ipallowlist.sourcerange=192.0.2.1
        - traefik.http.middlewares.depth.ipallowlist.ipstrategy.depth=2
        - traefik.http.middlewares.depth.ipallowlist.rejectStatusCode=404
        - traefik.http.routers.behind.rule=Host(`behind`)
        - traefik.http.routers.behind.middlewares=behind
        - traefik.http.middlewares.behind.ipallowlist.sourcerange=192.0.2.1
        - traefik.http.middlewares.behind.ipallowlist.ipstrategy.excludedips=198.51.100.0/24
        - traefik.http.routers.zip.rule=Host(`zip`)
        - traefik.http.routers.zip.middlewares=zip
        - traefik.http.middlewares.zip.compress=true
        - traefik.http.routers.nozip.rule=Host(`nozip`)
        - traefik.http.routers.nozip.middlewares=nozip
        - traefik.http.middlewares.nozip.compress.excludedContentTypes=text/plain
        - traefik.http.routers.buffer.rule=Host(`buffer`)
        - traefik.http.routers.buffer.middlewares=buffer
        - traefik.http.middlewares.buffer.buffering.maxRequestBodyBytes=8
        - traefik.http.middlewares.buffer.buffering.memRequestBodyBytes=4
        - traefik.http.middlewares.buffer.buffering.maxResponseBodyBytes=1000
        - traefik.http.routers.pages.rule=Host(`pages`)
        - traefik.http.routers.pages.middlewares=pages
        - traefik.http.middlewares.pages.errors.status=404,500-599
        - traefik.http.middlewares.pages.errors.service=b
        - traefik.http.middlewares.pages.errors.query=/{status}.html
        - traefik.http.routers.rate.rule=Host(`rate`)
        - traefik.http.routers.rate.middlewares=rate
        - traefik.http.middlewares.rate.ratelimit.average=1
        - traefik.http.middlewares.rate.ratelimit.period=1h
        - traefik.http.middlewares.rate.ratelimit.burst=2
        - traefik.http.middlewares.rate.ratelimit.sourceCriterion.requestHeaderName=X-Key
        - traefik.http.routers.retry.rule=Host(`retry`)
        - traefik.http.routers.retry.middlewares=retry
        - traefik.http.middlewares.retry.retry.attempts=2
        - traefik.http.routers.breaker.rule=Host(`breaker`)
        - traefik.http.routers.breaker.middlewares=breaker
        - traefik.http.middlewares.breaker.circuitbreaker.expression=ResponseCodeRatio(500, 600, 0, 600) > 0.5
        - traefik.http.middlewares.breaker.circuitbreaker.fallbackDuration=1h
        - traefik.http.routers.flight.rule=Host(`flight`)
        - traefik.http.routers.flight.middlewares=flight
        - traefik.http.middlewares.flight.inflightreq.amount=1
