//! The table that says for each field of a `PodSpec` whether skep supports, ignores or refuses it.

use crate::fields::Fields;
use crate::fields::Use::{Done, Like, NoEffect, Only, Refused};

/// The usual names of runtimes that isolate a container as skep's does.
const PLAIN_RUNTIMES: &[&str] =
    &["runc", "crun", "youki", "nvidia", "nvidia-cdi", "nvidia-experimental", "nvidia-legacy"];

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
    ("activeDeadlineSeconds setHostnameAsFQDN", Done),
    ("ephemeralContainers", Refused("use `kubectl exec`, or `kubectl debug --copy-to`")),
    ("hostUsers", Done),
    ("hostnameOverride", Refused("use hostname")),
    ("os.name", Only(&["linux"], "all nodes run Linux")),
    ("overhead resources.claims resourceClaims", Refused("use the requests and limits of the containers")),
    ("readinessGates resources.limits resources.requests", Done),
    (
        "runtimeClassName",
        Only(PLAIN_RUNTIMES, "another runtime may be a sandbox: remove it to share the node's kernel"),
    ),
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
    ("terminationMessagePath terminationMessagePolicy", Done),
    ("volumeDevices", Refused("use volumeMounts")),
];

const PROBE: Fields = &[
    ("exec httpGet tcpSocket grpc", Done),
    ("initialDelaySeconds periodSeconds timeoutSeconds successThreshold failureThreshold", Done),
    ("terminationGracePeriodSeconds", Done),
];

/// The settings that both a pod and a container have.
const SECURITY: Fields = &[
    ("runAsUser runAsGroup runAsNonRoot", Done),
    ("seccompProfile.type", Only(&["RuntimeDefault", "Unconfined"], "set the daemon's seccomp-profile")),
    ("seccompProfile.localhostProfile", Refused("set the daemon's seccomp-profile")),
    ("appArmorProfile", Done),
    ("seLinuxOptions", NoEffect("containers get no SELinux labels, as with a kubelet on a host without SELinux")),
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
    ("projected.sources.serviceAccountToken.expirationSeconds", NoEffect("the token ends with its pod")),
    ("projected.sources.clusterTrustBundle projected.sources.podCertificate", Refused("use a ConfigMap or Secret")),
    ("ephemeral.volumeClaimTemplate.metadata", NoEffect("the volume is a folder of the pod, without a claim")),
    ("ephemeral.volumeClaimTemplate.spec", Like(EPHEMERAL_CLAIM)),
    ("gitRepo", Refused("clone into an emptyDir in an init container")),
    (
        "csi awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk glusterfs \
         iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
        Refused("use a PersistentVolumeClaim, or nfs"),
    ),
];

const EPHEMERAL_CLAIM: Fields = &[
    ("accessModes resources storageClassName", NoEffect("the volume is a folder on the node's disk, without a limit")),
    ("volumeMode", Only(&["Filesystem"], "volumes are folders")),
    ("dataSource dataSourceRef selector volumeName volumeAttributesClassName", Refused("use a PersistentVolumeClaim")),
];
