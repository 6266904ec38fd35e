//! What skep does with each field of a PodSpec.

use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect, Only, Refused};

pub(crate) const FIELDS: Fields = &[
    ("containers initContainers", Like(CONTAINER)),
    ("initContainers.restartPolicy", Only(&["Always"], "use the pod's restartPolicy")),
    ("volumes", Like(VOLUME)),
    ("restartPolicy terminationGracePeriodSeconds imagePullSecrets enableServiceLinks", Done),
    ("serviceAccount serviceAccountName automountServiceAccountToken", Done),
    ("hostNetwork hostPID hostIPC shareProcessNamespace hostname subdomain hostAliases dnsPolicy dnsConfig", Done),
    ("nodeName nodeSelector affinity tolerations topologySpreadConstraints priorityClassName", Done),
    ("securityContext", Like(SECURITY)),
    ("securityContext", Like(POD_SECURITY)),
    ("priority preemptionPolicy", NoEffect("the PriorityClass decides")),
    ("activeDeadlineSeconds", Refused("use that of a Job")),
    ("ephemeralContainers", Refused("use `kubectl exec`, or `kubectl debug --copy-to`")),
    ("hostUsers", Done),
    ("hostnameOverride", Refused("use hostname")),
    ("setHostnameAsFQDN", Only(&["false"], "`hostname -f` gives the full name")),
    ("os.name", Only(&["linux"], "all nodes run Linux")),
    ("overhead resources resourceClaims", Refused("use the requests and limits of the containers")),
    ("readinessGates", Refused("use a readinessProbe")),
    ("runtimeClassName", Refused("remove it: skep has one runtime, which also gives GPUs")),
    ("schedulerName", Only(&["default-scheduler"], "skep has one scheduler")),
    ("schedulingGates", Refused("create the pod when it may run")),
];

const CONTAINER: Fields = &[
    ("name image imagePullPolicy command args workingDir ports stdin stdinOnce tty env envFrom lifecycle", Done),
    ("env.valueFrom.fileKeyRef", Refused("read the file in the container's command")),
    ("lifecycle.postStart.tcpSocket lifecycle.preStop.tcpSocket", Refused("use exec, httpGet or sleep")),
    ("startupProbe readinessProbe livenessProbe", Like(PROBE)),
    ("resources.limits resources.requests volumeMounts", Done),
    ("resources.claims", Refused("ask for nvidia.com/gpu or amd.com/gpu in the limits")),
    ("resizePolicy", NoEffect("new resources make a new pod")),
    ("restartPolicy restartPolicyRules", Refused("use the pod's restartPolicy")),
    ("securityContext", Like(SECURITY)),
    ("securityContext", Like(CONTAINER_SECURITY)),
    ("terminationMessagePath terminationMessagePolicy", NoEffect("`kubectl logs --previous` shows the last run")),
    ("volumeDevices", Refused("use volumeMounts")),
];

const PROBE: Fields = &[
    ("exec httpGet tcpSocket grpc", Done),
    ("initialDelaySeconds periodSeconds timeoutSeconds successThreshold failureThreshold", Done),
    ("terminationGracePeriodSeconds", NoEffect("the pod's grace period applies")),
];

/// The settings that both a pod and a container have.
const SECURITY: Fields = &[
    ("runAsUser runAsGroup runAsNonRoot", Done),
    ("seccompProfile.type", Only(&["RuntimeDefault", "Unconfined"], "set the daemon's seccomp-profile")),
    ("seccompProfile.localhostProfile", Refused("set the daemon's seccomp-profile")),
    ("appArmorProfile", Done),
    ("seLinuxOptions", Refused("use capabilities and seccomp")),
    ("windowsOptions", NoEffect("all nodes run Linux")),
];

const POD_SECURITY: Fields = &[
    ("fsGroup fsGroupChangePolicy supplementalGroups sysctls", Done),
    ("supplementalGroupsPolicy", Only(&["Merge"], "with runAsGroup, the image's groups are left out")),
    ("seLinuxChangePolicy", NoEffect("volumes get no SELinux labels")),
];

const CONTAINER_SECURITY: Fields = &[
    ("capabilities privileged allowPrivilegeEscalation readOnlyRootFilesystem", Done),
    ("procMount", Only(&["Default"], "use privileged")),
];

const VOLUME: Fields = &[
    ("name emptyDir configMap secret downwardAPI projected hostPath image persistentVolumeClaim nfs", Done),
    ("emptyDir.medium", Only(&["Memory"], "skep has no huge pages")),
    ("image.pullPolicy", NoEffect("the image is pulled if the node lacks it")),
    ("projected.sources.serviceAccountToken.audience", Refused("only skep's API accepts a pod's token")),
    ("projected.sources.serviceAccountToken.expirationSeconds", NoEffect("the token ends with its pod")),
    ("projected.sources.clusterTrustBundle projected.sources.podCertificate", Refused("use a ConfigMap or Secret")),
    ("ephemeral", Refused("use an emptyDir")),
    ("gitRepo", Refused("clone into an emptyDir in an init container")),
    (
        "csi awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk glusterfs \
         iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
        Refused("use a PersistentVolumeClaim, or nfs"),
    ),
];
