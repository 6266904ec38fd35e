apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  ingressClassName: nginx
  tls: [{hosts: [shop.test], secretName: shop}]
  rules:
  - host: shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: blue, port: {number: 80}}}}
      - {path: /api/, pathType: Prefix, backend: {service: {name: green, port: {name: web}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: issued, annotations: {cert-manager.io/cluster-issuer: local}}
spec:
  tls: [{hosts: [issued.test], secretName: issued}]
  rules: [{host: issued.test}, {host: web}]
  defaultBackend: {service: {name: blue, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: check
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users}
spec:
  rules: [{http: {paths: [{path: /check, pathType: Exact, backend: {service: {name: green, port: {number: 80}}}}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: split}
spec:
  parentRefs: [{name: main, sectionName: https}]
  hostnames: [split.test]
  rules:
  - backendRefs: [{name: blue, port: 80, weight: 90}, {name: green, port: 80, weight: 10}]
  - matches:
    - {path: {value: /old}, method: GET, headers: [{name: beta, value: "yes"}], queryParams: [{name: v, value: "2"}]}
    filters:
    - type: URLRewrite
      urlRewrite: {hostname: inner.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}
    - {type: RequestHeaderModifier, requestHeaderModifier: {add: [{name: added, value: "1"}], remove: [drop]}}
    - {type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: served-by, value: skep}]}}
    backendRefs: [{name: green, port: 80}]
  - matches: [{path: {type: Exact, value: /slow}}]
    timeouts: {request: 200ms}
    backendRefs: [{name: mute, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: redirect}
spec:
  parentRefs: [{name: main, sectionName: http}]
  hostnames: [split.test]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {name: raw}
spec:
  parentRefs: [{name: main}]
  rules: [{backendRefs: [{name: green, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: main}
spec:
  gatewayClassName: skep
  listeners:
  - {name: http, protocol: HTTP, port: 80}
  - {name: https, protocol: HTTPS, port: 443, hostname: "*.test", tls: {certificateRefs: [{name: shop}]}}
  - {name: raw, protocol: TCP, port: 7000}
