apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: pebble}
spec:
  acme:
    server: https://MACHINE:14000/dir
    caBundle: BUNDLE
    privateKeySecretRef: {name: account}
    solvers: [{http01: {ingress: {class: traefik}}}]
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: client}
spec:
  secretName: client
  commonName: ann
  subject: {organizations: [shop]}
  usages: [client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: private}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: server}
spec: {secretName: server, dnsNames: [private.test], issuerRef: {name: private}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: private}
spec: {ca: {secretName: root}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: root}
spec: {secretName: root, commonName: root, isCA: true, issuerRef: {name: first}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: first}
spec: {selfSigned: {}}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  volumes: [{name: tls, secret: {secretName: client}}]
  containers:
  - name: main
    image: busybox
    imagePullPolicy: Never
    args: [sleep, '999']
    volumeMounts: [{name: tls, mountPath: /tls}]
---
apiVersion: traefik.io/v1alpha1
kind: TLSOption
metadata: {name: clients}
spec: {clientAuth: {secretNames: [root], clientAuthType: RequireAndVerifyClientCert}}
---
apiVersion: traefik.io/v1alpha1
kind: TLSStore
metadata: {name: default}
spec: {defaultCertificate: {secretName: server}}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: private}
spec:
  tls: {options: {name: clients}}
  routes: [{kind: Rule, match: Host(`private.test`), services: [{name: blue, port: web}]}]
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: auth}
spec:
  entryPoints: [websecure]
  routes:
  - match: Host(`shop.test`) && PathPrefix(`/auth`)
    middlewares: [{name: password}, {name: strip}]
    services: [{name: blue, port: 80}]
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: password}
spec: {basicAuth: {secret: ann}}
---
apiVersion: traefik.containo.us/v1alpha1
kind: Middleware
metadata: {name: strip}
spec: {stripPrefix: {prefixes: [/auth]}}
---
apiVersion: v1
kind: Secret
metadata: {name: ann}
stringData: {username: ann, password: word}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: blue.default.svc.cluster.local}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations:
    cert-manager.io/cluster-issuer: pebble
    nginx.ingress.kubernetes.io/auth-url: https://$host/auth/check?from=$escaped_request_uri
    nginx.ingress.kubernetes.io/from-to-www-redirect: 'true'
    nginx.ingress.kubernetes.io/upstream-hash-by: $arg_user
spec:
  tls: [{hosts: [shop.test, www.shop.test], secretName: shop}]
  rules: [{host: shop.test}]
  defaultBackend: {service: {name: alias, port: {number: 80}}}
