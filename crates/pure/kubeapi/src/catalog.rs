//! The catalog of the kinds of objects that skep's Kubernetes API serves. A new kind also needs a line in
//! `scripts/kubernetes/schema.py`.

mod custom;

pub use self::custom::{CustomKind, PrinterColumn, ScalePaths};

/// One kind in one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    pub plural: &'static str,
    pub kind: &'static str,
    pub is_namespaced: bool,
    pub subresources: &'static [&'static str],
    pub short_name: Option<&'static str>,
    /// Whether `kubectl get all` shows it.
    pub is_in_all: bool,
    /// Why no object of this kind can be made. It is listed so that a client asks the server and shows the reason.
    pub refusal: Option<&'static str>,
    /// `None` for the kinds of [`ALL`].
    pub custom: Option<&'static CustomKind>,
}

type GroupVersion = (&'static str, &'static str);

const CORE: GroupVersion = ("", "v1");
const ADMISSION: GroupVersion = ("admissionregistration.k8s.io", "v1");
const APPS: GroupVersion = ("apps", "v1");
const AUTHENTICATION: GroupVersion = ("authentication.k8s.io", "v1");
const AUTHORIZATION: GroupVersion = ("authorization.k8s.io", "v1");
const AUTOSCALING: GroupVersion = ("autoscaling", "v2");
const AUTOSCALING_V1: GroupVersion = (AUTOSCALING.0, "v1");
const BATCH: GroupVersion = ("batch", "v1");
const CERT_MANAGER: GroupVersion = ("cert-manager.io", "v1");
const GATEWAY: GroupVersion = ("gateway.networking.k8s.io", "v1");
const GATEWAY_BETA: GroupVersion = (GATEWAY.0, "v1beta1");
const GATEWAY_ALPHA: GroupVersion = (GATEWAY.0, "v1alpha2");
const ISTIO: GroupVersion = ("networking.istio.io", "v1");
const ISTIO_BETA: GroupVersion = (ISTIO.0, "v1beta1");
const ISTIO_ALPHA: GroupVersion = (ISTIO.0, "v1alpha3");
const ISTIO_SECURITY: GroupVersion = ("security.istio.io", "v1");
const ISTIO_SECURITY_BETA: GroupVersion = (ISTIO_SECURITY.0, "v1beta1");
const ISTIO_TELEMETRY: GroupVersion = ("telemetry.istio.io", "v1");
const METRICS: GroupVersion = ("metrics.k8s.io", "v1beta1");
const NETWORKING: GroupVersion = ("networking.k8s.io", "v1");
const POLICY: GroupVersion = ("policy", "v1");
const RBAC: GroupVersion = ("rbac.authorization.k8s.io", "v1");
const STORAGE: GroupVersion = ("storage.k8s.io", "v1");
const TRAEFIK: GroupVersion = ("traefik.io", "v1alpha1");
const OLD_TRAEFIK: GroupVersion = ("traefik.containo.us", "v1alpha1");

const STATUS: &[&str] = &["status"];
const SCALED: &[&str] = &["scale", "status"];
const OF_PODS: &[&str] = &["attach", "eviction", "exec", "log", "portforward", "proxy", "status"];
const PROXIED: &[&str] = &["proxy", "status"];

const NO_ADMISSION: &str = "skep has no admission webhooks or policies: its roles decide who may run privileged pods";
const NO_EXTENSIONS: &str = "skep has no extension servers: it serves metrics.k8s.io itself";
const NO_DRIVERS: &str = "skep runs no CSI drivers: a claim gets one of its own volumes, or a PersistentVolume on NFS";
const NO_ENTRIES: &str = "pods call other servers directly: limit that with a NetworkPolicy";
const NO_SIDECARS: &str = "skep runs no Envoy: route with a VirtualService, and limit calls with a NetworkPolicy";
const NO_MACHINES: &str = "skep's proxies serve only pods: reach another machine through a Service with Endpoints";
const NO_TELEMETRY: &str = "skep runs no Envoy: configure the access log of its proxy with `skep settings set`";
const NO_UDP: &str = "skep's proxy takes no UDP: use a Service of the type LoadBalancer";
const NO_TCP_TRANSPORTS: &str = "skep's proxy opens plain TCP connections: use tls.passthrough for a pod with TLS";
const NO_REQUESTS: &str = "skep signs only keys that it makes itself: use a Certificate";
const NO_TOKENS: &str = "skep checks no JWTs: use the application, or the annotation auth-url of an Ingress";

/// See [`Resource::stored_as`].
pub const ISTIO_GATEWAYS: &str = "istiogateways";

/// The group that shows events with newer names for their fields.
pub const EVENTS_GROUP: &str = "events.k8s.io";

/// The bodies of subresources.
pub const SCALE: Resource = namespaced(AUTOSCALING_V1, "scales", "Scale");
pub const EVICTION: Resource = namespaced(POLICY, "evictions", "Eviction");
pub const TOKEN_REQUEST: Resource = namespaced(AUTHENTICATION, "tokenrequests", "TokenRequest");

/// The first entry with a plural is the stored version. The first entry of a group has its preferred version.
pub static ALL: &[Resource] = &[
    namespaced(CORE, "configmaps", "ConfigMap").short("cm"),
    namespaced(CORE, "endpoints", "Endpoints").short("ep"),
    namespaced(CORE, "events", "Event").short("ev"),
    global(CORE, "namespaces", "Namespace").short("ns").with(STATUS),
    global(CORE, "nodes", "Node").short("no").with(PROXIED),
    namespaced(CORE, "persistentvolumeclaims", "PersistentVolumeClaim").short("pvc").with(STATUS),
    global(CORE, "persistentvolumes", "PersistentVolume").short("pv").with(STATUS),
    namespaced(CORE, "pods", "Pod").short("po").with(OF_PODS).in_all(),
    namespaced(CORE, "podtemplates", "PodTemplate"),
    namespaced(CORE, "replicationcontrollers", "ReplicationController").short("rc").with(SCALED).in_all(),
    namespaced(CORE, "secrets", "Secret"),
    namespaced(CORE, "serviceaccounts", "ServiceAccount").short("sa").with(&["token"]),
    namespaced(CORE, "services", "Service").short("svc").with(PROXIED).in_all(),
    namespaced(APPS, "controllerrevisions", "ControllerRevision"),
    namespaced(APPS, "daemonsets", "DaemonSet").short("ds").with(STATUS).in_all(),
    namespaced(APPS, "deployments", "Deployment").short("deploy").with(SCALED).in_all(),
    namespaced(APPS, "replicasets", "ReplicaSet").short("rs").with(SCALED).in_all(),
    namespaced(APPS, "statefulsets", "StatefulSet").short("sts").with(SCALED).in_all(),
    global(AUTHENTICATION, "selfsubjectreviews", "SelfSubjectReview"),
    global(AUTHENTICATION, "tokenreviews", "TokenReview"),
    namespaced(AUTHORIZATION, "localsubjectaccessreviews", "LocalSubjectAccessReview"),
    global(AUTHORIZATION, "subjectaccessreviews", "SubjectAccessReview"),
    global(AUTHORIZATION, "selfsubjectaccessreviews", "SelfSubjectAccessReview"),
    global(AUTHORIZATION, "selfsubjectrulesreviews", "SelfSubjectRulesReview"),
    namespaced(AUTOSCALING, "horizontalpodautoscalers", "HorizontalPodAutoscaler").short("hpa").with(STATUS).in_all(),
    namespaced(AUTOSCALING_V1, "horizontalpodautoscalers", "HorizontalPodAutoscaler").short("hpa").with(STATUS),
    namespaced(BATCH, "cronjobs", "CronJob").short("cj").with(STATUS).in_all(),
    namespaced(BATCH, "jobs", "Job").with(STATUS).in_all(),
    global(NETWORKING, "ingressclasses", "IngressClass"),
    namespaced(NETWORKING, "ingresses", "Ingress").short("ing").with(STATUS),
    namespaced(NETWORKING, "networkpolicies", "NetworkPolicy").short("netpol"),
    namespaced(POLICY, "poddisruptionbudgets", "PodDisruptionBudget").short("pdb").with(STATUS),
    global(RBAC, "clusterrolebindings", "ClusterRoleBinding"),
    global(RBAC, "clusterroles", "ClusterRole"),
    namespaced(RBAC, "rolebindings", "RoleBinding"),
    namespaced(RBAC, "roles", "Role"),
    global(STORAGE, "storageclasses", "StorageClass").short("sc"),
    global(("scheduling.k8s.io", "v1"), "priorityclasses", "PriorityClass").short("pc"),
    namespaced(("coordination.k8s.io", "v1"), "leases", "Lease"),
    namespaced(("discovery.k8s.io", "v1"), "endpointslices", "EndpointSlice"),
    namespaced((EVENTS_GROUP, "v1"), "events", "Event"),
    global(("node.k8s.io", "v1"), "runtimeclasses", "RuntimeClass"),
    global(GATEWAY, "gatewayclasses", "GatewayClass").short("gc").with(STATUS),
    namespaced(GATEWAY, "gateways", "Gateway").short("gtw").with(STATUS),
    namespaced(GATEWAY, "httproutes", "HTTPRoute").with(STATUS),
    global(GATEWAY_BETA, "gatewayclasses", "GatewayClass").short("gc").with(STATUS),
    namespaced(GATEWAY_BETA, "gateways", "Gateway").short("gtw").with(STATUS),
    namespaced(GATEWAY_BETA, "httproutes", "HTTPRoute").with(STATUS),
    namespaced(GATEWAY_BETA, "referencegrants", "ReferenceGrant").short("refgrant"),
    namespaced(GATEWAY_ALPHA, "tcproutes", "TCPRoute").with(STATUS),
    namespaced(ISTIO, "destinationrules", "DestinationRule").short("dr"),
    namespaced(ISTIO, "gateways", "Gateway").short("gw"),
    namespaced(ISTIO, "virtualservices", "VirtualService").short("vs"),
    namespaced(ISTIO, "serviceentries", "ServiceEntry").refused(NO_ENTRIES),
    namespaced(ISTIO, "sidecars", "Sidecar").refused(NO_SIDECARS),
    namespaced(ISTIO, "workloadentries", "WorkloadEntry").refused(NO_MACHINES),
    namespaced(ISTIO, "workloadgroups", "WorkloadGroup").refused(NO_MACHINES),
    namespaced(ISTIO_BETA, "destinationrules", "DestinationRule").short("dr"),
    namespaced(ISTIO_BETA, "gateways", "Gateway").short("gw"),
    namespaced(ISTIO_BETA, "virtualservices", "VirtualService").short("vs"),
    namespaced(ISTIO_BETA, "serviceentries", "ServiceEntry").refused(NO_ENTRIES),
    namespaced(ISTIO_BETA, "sidecars", "Sidecar").refused(NO_SIDECARS),
    namespaced(ISTIO_BETA, "workloadentries", "WorkloadEntry").refused(NO_MACHINES),
    namespaced(ISTIO_BETA, "workloadgroups", "WorkloadGroup").refused(NO_MACHINES),
    namespaced(ISTIO_BETA, "proxyconfigs", "ProxyConfig").refused(NO_SIDECARS),
    namespaced(ISTIO_ALPHA, "destinationrules", "DestinationRule").short("dr"),
    namespaced(ISTIO_ALPHA, "gateways", "Gateway").short("gw"),
    namespaced(ISTIO_ALPHA, "virtualservices", "VirtualService").short("vs"),
    namespaced(ISTIO_ALPHA, "serviceentries", "ServiceEntry").refused(NO_ENTRIES),
    namespaced(ISTIO_ALPHA, "sidecars", "Sidecar").refused(NO_SIDECARS),
    namespaced(ISTIO_ALPHA, "workloadentries", "WorkloadEntry").refused(NO_MACHINES),
    namespaced(ISTIO_ALPHA, "workloadgroups", "WorkloadGroup").refused(NO_MACHINES),
    namespaced(ISTIO_ALPHA, "envoyfilters", "EnvoyFilter").refused(NO_SIDECARS),
    namespaced(ISTIO_SECURITY, "authorizationpolicies", "AuthorizationPolicy").short("ap"),
    namespaced(ISTIO_SECURITY, "peerauthentications", "PeerAuthentication").short("pa"),
    namespaced(ISTIO_SECURITY, "requestauthentications", "RequestAuthentication").refused(NO_TOKENS),
    namespaced(ISTIO_SECURITY_BETA, "authorizationpolicies", "AuthorizationPolicy").short("ap"),
    namespaced(ISTIO_SECURITY_BETA, "peerauthentications", "PeerAuthentication").short("pa"),
    namespaced(ISTIO_SECURITY_BETA, "requestauthentications", "RequestAuthentication").refused(NO_TOKENS),
    namespaced(ISTIO_TELEMETRY, "telemetries", "Telemetry").refused(NO_TELEMETRY),
    namespaced((ISTIO_TELEMETRY.0, "v1alpha1"), "telemetries", "Telemetry").refused(NO_TELEMETRY),
    namespaced(("extensions.istio.io", "v1alpha1"), "wasmplugins", "WasmPlugin").refused(NO_SIDECARS),
    namespaced(CERT_MANAGER, "certificates", "Certificate").short("cert").with(STATUS),
    global(CERT_MANAGER, "clusterissuers", "ClusterIssuer").short("ciss").with(STATUS),
    namespaced(CERT_MANAGER, "issuers", "Issuer").short("iss").with(STATUS),
    namespaced(CERT_MANAGER, "certificaterequests", "CertificateRequest").refused(NO_REQUESTS),
    namespaced(TRAEFIK, "ingressroutes", "IngressRoute"),
    namespaced(TRAEFIK, "ingressroutetcps", "IngressRouteTCP"),
    namespaced(TRAEFIK, "middlewares", "Middleware"),
    namespaced(TRAEFIK, "middlewaretcps", "MiddlewareTCP"),
    namespaced(TRAEFIK, "serverstransports", "ServersTransport"),
    namespaced(TRAEFIK, "tlsoptions", "TLSOption"),
    namespaced(TRAEFIK, "tlsstores", "TLSStore"),
    namespaced(TRAEFIK, "traefikservices", "TraefikService"),
    namespaced(TRAEFIK, "ingressrouteudps", "IngressRouteUDP").refused(NO_UDP),
    namespaced(TRAEFIK, "serverstransporttcps", "ServersTransportTCP").refused(NO_TCP_TRANSPORTS),
    namespaced(OLD_TRAEFIK, "ingressroutes", "IngressRoute"),
    namespaced(OLD_TRAEFIK, "ingressroutetcps", "IngressRouteTCP"),
    namespaced(OLD_TRAEFIK, "middlewares", "Middleware"),
    namespaced(OLD_TRAEFIK, "middlewaretcps", "MiddlewareTCP"),
    namespaced(OLD_TRAEFIK, "serverstransports", "ServersTransport"),
    namespaced(OLD_TRAEFIK, "tlsoptions", "TLSOption"),
    namespaced(OLD_TRAEFIK, "tlsstores", "TLSStore"),
    namespaced(OLD_TRAEFIK, "traefikservices", "TraefikService"),
    namespaced(OLD_TRAEFIK, "ingressrouteudps", "IngressRouteUDP").refused(NO_UDP),
    global(METRICS, "nodes", "NodeMetrics"),
    namespaced(METRICS, "pods", "PodMetrics"),
    namespaced(CORE, "limitranges", "LimitRange").short("limits"),
    namespaced(CORE, "resourcequotas", "ResourceQuota").short("quota"),
    global(STORAGE, "csidrivers", "CSIDriver").refused(NO_DRIVERS),
    global(ADMISSION, "mutatingwebhookconfigurations", "MutatingWebhookConfiguration").refused(NO_ADMISSION),
    global(ADMISSION, "validatingadmissionpolicies", "ValidatingAdmissionPolicy").refused(NO_ADMISSION),
    global(ADMISSION, "validatingadmissionpolicybindings", "ValidatingAdmissionPolicyBinding").refused(NO_ADMISSION),
    global(ADMISSION, "validatingwebhookconfigurations", "ValidatingWebhookConfiguration").refused(NO_ADMISSION),
    global(("apiextensions.k8s.io", "v1"), "customresourcedefinitions", "CustomResourceDefinition")
        .short("crd")
        .with(STATUS),
    global(("apiregistration.k8s.io", "v1"), "apiservices", "APIService").refused(NO_EXTENSIONS),
];

pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
    ALL.iter().find(|resource| (resource.plural, resource.group, resource.version) == (plural, group, version))
}

/// Finds the stored version by [`Resource::stored_as`].
pub fn by_plural(plural: &str) -> Option<&'static Resource> {
    ALL.iter().find(|resource| resource.stored_as() == plural)
}

pub fn by_kind(api_version: &str, kind: &str) -> Option<&'static Resource> {
    ALL.iter().find(|resource| resource.kind == kind && resource.api_version() == api_version)
}

const fn global((group, version): GroupVersion, plural: &'static str, kind: &'static str) -> Resource {
    Resource {
        group,
        version,
        plural,
        kind,
        is_namespaced: false,
        subresources: &[],
        short_name: None,
        is_in_all: false,
        refusal: None,
        custom: None,
    }
}

const fn namespaced(group_version: GroupVersion, plural: &'static str, kind: &'static str) -> Resource {
    Resource { is_namespaced: true, ..global(group_version, plural, kind) }
}

impl Resource {
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.version.to_owned(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// The plural under which its objects are stored. Two groups have `gateways`, and a custom kind adds its group.
    pub fn stored_as(&self) -> &'static str {
        if let Some(custom) = self.custom {
            return &custom.definition;
        }
        if (self.group, self.plural) == (ISTIO.0, "gateways") { ISTIO_GATEWAYS } else { self.plural }
    }

    /// Empty for a custom kind, which may have the name of a built-in one and has none of its rules.
    pub fn built_in_kind(&self) -> &'static str {
        if self.custom.is_some() { "" } else { self.kind }
    }

    pub fn list_kind(&self) -> String {
        self.custom.map_or_else(|| format!("{}List", self.kind), |custom| custom.list_kind.clone())
    }

    /// Whether it is a question to the server, which is not stored.
    pub fn is_review(&self) -> bool {
        self.built_in_kind().ends_with("Review")
    }

    pub fn has_subresource(&self, name: &str) -> bool {
        self.subresources.contains(&name)
    }

    /// Whether it is a custom resource in Kubernetes, which takes no strategic patches.
    pub fn is_custom(&self) -> bool {
        [GATEWAY.0, ISTIO.0, ISTIO_SECURITY.0, CERT_MANAGER.0, TRAEFIK.0, OLD_TRAEFIK.0].contains(&self.group)
    }

    pub fn verbs(&self) -> &'static [&'static str] {
        match (self.group, self.version) {
            AUTHENTICATION | AUTHORIZATION => &["create"],
            METRICS => &["get", "list"],
            _ => &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
        }
    }

    const fn short(self, name: &'static str) -> Self {
        Self { short_name: Some(name), ..self }
    }

    const fn with(self, subresources: &'static [&'static str]) -> Self {
        Self { subresources, ..self }
    }

    const fn in_all(self) -> Self {
        Self { is_in_all: true, ..self }
    }

    const fn refused(self, why: &'static str) -> Self {
        Self { refusal: Some(why), ..self }
    }
}
