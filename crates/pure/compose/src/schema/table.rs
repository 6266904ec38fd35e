//! Every key of the Compose specification.

use super::Duplicates::{self, Kept};
use super::OtherKeys::{Extensions, Ignored, Refused};
use super::Shape::{self, Either, List, Named, Object, OrNull, Scalar};
use super::{BOOLEAN, FRACTION, Field, Form, INTEGER, Kinds, NULL, Names, Pairs, STRING, Type};

const fn key(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, is_required: false, keeps_zero: false }
}

const fn required(name: &'static str, shape: Shape) -> Field {
    Field { is_required: true, ..key(name, shape) }
}

/// Returns a key whose `false`, 0 or empty value stays in the result.
const fn kept(name: &'static str, shape: Shape) -> Field {
    Field { keeps_zero: true, ..key(name, shape) }
}

const fn object(fields: &'static [Field]) -> Shape {
    Object(fields, Extensions)
}

const fn choice(values: &'static [&'static str]) -> Shape {
    Scalar(Type::Choice(values), STRING)
}

const NUMBER: Kinds = INTEGER | FRACTION;
const SIGNED: Type = Type::Int(i64::MIN, i64::MAX);
const UNSIGNED: Type = Type::Int(0, i64::MAX);

const TEXT: Shape = Scalar(Type::Text, STRING);
const TEXT_OR_NUMBER: Shape = Scalar(Type::Text, STRING | NUMBER);
const TEXT_OR_INTEGER: Shape = Scalar(Type::Text, STRING | INTEGER);
const TEXT_OR_FLAG: Shape = Scalar(Type::Text, STRING | BOOLEAN);
const FLAG: Shape = Scalar(Type::Bool, BOOLEAN | STRING);
const PLAIN_FLAG: Shape = Scalar(Type::Bool, BOOLEAN);
const INT: Shape = Scalar(SIGNED, INTEGER | STRING);
const NATURAL: Shape = Scalar(UNSIGNED, INTEGER | STRING);
/// An integer that may be written with a fraction, which is cut off.
const ROUNDED: Shape = Scalar(SIGNED, NUMBER | STRING);
const FLOAT: Shape = Scalar(Type::Float, NUMBER | STRING);
const BYTES: Shape = Scalar(Type::Bytes, INTEGER | STRING);
const BYTES_TEXT: Shape = Scalar(Type::Bytes, STRING);
const DURATION: Shape = Scalar(Type::Duration, STRING);

const TEXTS: Shape = List(&TEXT, Kept);
const UNIQUE_TEXTS: Shape = List(&TEXT, Duplicates::Refused);
const TEXT_SET: Shape = List(&TEXT, Duplicates::ByKey);
const ONE_OR_UNIQUE: Shape = Either(Form::OneItem, &TEXT, &UNIQUE_TEXTS);
const ONE_OR_SET: Shape = Either(Form::OneItem, &TEXT, &TEXT_SET);
const COMMAND: Shape = OrNull(&Either(Form::Command, &TEXT, &TEXTS));
const LABELS: Shape = Shape::Pairs(Pairs::Labels);
const VARIABLES: Shape = Shape::Pairs(Pairs::Variables);
const HOSTS: Shape = Shape::Pairs(Pairs::Hosts);
const DRIVER_OPTIONS: Shape = Named(&TEXT_OR_NUMBER, Names::Any);
const OPTIONS: Shape = Named(&Scalar(Type::Text, STRING | NUMBER | NULL), Names::Any);
const TEXT_MAP: Shape = Named(&TEXT, Names::Any);

pub(crate) static PROJECT: Shape = object(&[
    key("version", TEXT),
    key("name", TEXT),
    key("include", List(&INCLUDE, Kept)),
    kept("services", Named(&SERVICE, Names::Strict)),
    key("networks", Named(&NETWORK, Names::Any)),
    key("volumes", Named(&VOLUME, Names::Strict)),
    key("secrets", Named(&SECRET, Names::Strict)),
    key("configs", Named(&CONFIG, Names::Strict)),
    key("models", Named(&MODEL, Names::Any)),
]);

pub(crate) static INCLUDE: Shape = Either(
    Form::OneKey("path"),
    &TEXT,
    &Object(&[key("path", ONE_OR_UNIQUE), key("env_file", ONE_OR_UNIQUE), key("project_directory", TEXT)], Refused),
);

pub(crate) static SERVICE: Shape = object(&[
    key("annotations", LABELS),
    kept("attach", FLAG),
    key("blkio_config", BLKIO),
    key("build", Either(Form::OneKey("context"), &TEXT, &BUILD)),
    key("cap_add", TEXT_SET),
    key("cap_drop", TEXT_SET),
    key("cgroup", choice(&["host", "private"])),
    key("cgroup_parent", TEXT),
    kept("command", COMMAND),
    key("configs", List(&FILE_REFERENCE, Duplicates::ByFileTarget(""))),
    key("container_name", Scalar(Type::ContainerName, STRING)),
    key("cpu_count", NATURAL),
    key("cpu_percent", Scalar(Type::Int(0, 100), INTEGER | STRING)),
    key("cpu_period", ROUNDED),
    key("cpu_quota", ROUNDED),
    key("cpu_rt_period", ROUNDED),
    key("cpu_rt_runtime", ROUNDED),
    key("cpu_shares", ROUNDED),
    key("cpus", FLOAT),
    key("cpuset", TEXT),
    key("credential_spec", object(&[key("config", TEXT), key("file", TEXT), key("registry", TEXT)])),
    key("depends_on", Either(Form::DependsOn, &UNIQUE_TEXTS, &Named(&DEPENDENCY, Names::Strict))),
    key("deploy", OrNull(&DEPLOY)),
    key("develop", OrNull(&object(&[key("watch", List(&WATCH, Kept))]))),
    key("device_cgroup_rules", UNIQUE_TEXTS),
    key("devices", List(&Either(Form::Device, &TEXT, &DEVICE), Duplicates::ByDeviceTarget)),
    key("dns", ONE_OR_SET),
    key("dns_opt", TEXT_SET),
    key("dns_search", ONE_OR_SET),
    key("domainname", TEXT),
    kept("entrypoint", COMMAND),
    key("env_file", Either(Form::OneItem, &TEXT, &List(&ENV_FILE, Duplicates::ByPath))),
    key("environment", VARIABLES),
    key("expose", List(&TEXT_OR_INTEGER, Duplicates::ByText)),
    key("extends", Either(Form::OneKey("service"), &TEXT, &EXTENDS)),
    key("external_links", UNIQUE_TEXTS),
    key("extra_hosts", HOSTS),
    key("gpus", Either(Form::Gpus, &choice(&["all"]), &List(&GPU, Kept))),
    key("group_add", List(&TEXT_OR_INTEGER, Duplicates::Refused)),
    key("healthcheck", HEALTHCHECK),
    key("hostname", TEXT),
    key("image", TEXT),
    kept("init", FLAG),
    key("ipc", TEXT),
    key("isolation", TEXT),
    key("label_file", Either(Form::OneItem, &TEXT, &TEXTS)),
    key("labels", LABELS),
    key("links", TEXT_SET),
    key("logging", Shape::ByDriver(&LOGGING)),
    key("mac_address", TEXT),
    key("mem_limit", BYTES),
    key("mem_reservation", BYTES),
    key("mem_swappiness", BYTES),
    key("memswap_limit", BYTES),
    key("models", Either(Form::Names, &UNIQUE_TEXTS, &Named(&MODEL_REFERENCE, Names::Any))),
    key("network_mode", TEXT),
    key("networks", Either(Form::Names, &UNIQUE_TEXTS, &Named(&ATTACHMENT, Names::Strict))),
    key("oom_kill_disable", FLAG),
    key("oom_score_adj", Scalar(Type::Int(-1000, 1000), INTEGER | STRING)),
    key("pid", OrNull(&TEXT)),
    key("pids_limit", ROUNDED),
    key("platform", TEXT),
    key("ports", List(&Either(Form::Port, &TEXT_OR_INTEGER, &PORT), Duplicates::ByPort)),
    key("post_start", List(&HOOK, Kept)),
    key("pre_start", List(&PRE_START, Kept)),
    key("pre_stop", List(&HOOK, Kept)),
    key("privileged", FLAG),
    key("profiles", TEXT_SET),
    key("provider", PROVIDER),
    key("pull_policy", Scalar(Type::PullPolicy, STRING)),
    key("pull_refresh_after", TEXT),
    key("read_only", FLAG),
    key("restart", TEXT),
    key("runtime", TEXT),
    kept("scale", NATURAL),
    key("secrets", List(&FILE_REFERENCE, Duplicates::ByFileTarget("/run/secrets"))),
    key("security_opt", UNIQUE_TEXTS),
    key("shm_size", BYTES),
    key("stdin_open", FLAG),
    kept("stop_grace_period", DURATION),
    key("stop_signal", TEXT),
    key("storage_opt", OPTIONS),
    key("sysctls", LABELS),
    key("tmpfs", ONE_OR_SET),
    key("tty", FLAG),
    key("ulimits", ULIMITS),
    key("use_api_socket", PLAIN_FLAG),
    key("user", TEXT),
    key("userns_mode", TEXT),
    key("uts", TEXT),
    key("volumes", List(&Either(Form::Volume, &TEXT, &MOUNT), Duplicates::ByVolumeTarget)),
    key("volumes_from", UNIQUE_TEXTS),
    key("working_dir", TEXT),
]);

const BUILD: Shape = object(&[
    key("additional_contexts", Shape::Pairs(Pairs::Contexts)),
    key("args", VARIABLES),
    key("cache_from", TEXTS),
    key("cache_to", TEXTS),
    key("context", TEXT),
    key("dockerfile", TEXT),
    key("dockerfile_inline", TEXT),
    key("entitlements", TEXTS),
    key("extra_hosts", HOSTS),
    key("isolation", TEXT),
    key("labels", LABELS),
    key("network", TEXT),
    key("no_cache", FLAG),
    key("no_cache_filter", ONE_OR_UNIQUE),
    key("platforms", TEXTS),
    key("privileged", FLAG),
    key("provenance", TEXT_OR_FLAG),
    key("pull", FLAG),
    key("sbom", TEXT_OR_FLAG),
    key("secrets", List(&FILE_REFERENCE, Kept)),
    key("shm_size", BYTES),
    key("ssh", Shape::Pairs(Pairs::Keys)),
    key("tags", TEXT_SET),
    key("target", TEXT),
    key("ulimits", ULIMITS),
]);

const BLKIO: Shape = Object(
    &[
        key("device_read_bps", BLKIO_RATES),
        key("device_read_iops", BLKIO_RATES),
        key("device_write_bps", BLKIO_RATES),
        key("device_write_iops", BLKIO_RATES),
        key("weight", WEIGHT),
        key("weight_device", List(&Object(&[kept("path", TEXT), kept("weight", WEIGHT)], Refused), Kept)),
    ],
    Refused,
);
const WEIGHT: Shape = Scalar(Type::Int(0, u16::MAX as i64), INTEGER | STRING);
const BLKIO_RATES: Shape = List(&Object(&[kept("path", TEXT), kept("rate", BYTES)], Refused), Kept);

const FILE_REFERENCE: Shape = Either(
    Form::OneKey("source"),
    &TEXT,
    &object(&[
        key("source", TEXT),
        key("target", TEXT),
        key("uid", TEXT),
        key("gid", TEXT),
        kept("mode", Scalar(Type::Mode, NUMBER | STRING)),
    ]),
);

const DEPENDENCY: Shape = object(&[
    required("condition", choice(&["service_started", "service_healthy", "service_completed_successfully"])),
    key("restart", FLAG),
    kept("required", FLAG),
]);

const DEPLOY: Shape = object(&[
    key("mode", TEXT),
    key("endpoint_mode", TEXT),
    kept("replicas", NATURAL),
    key("labels", LABELS),
    key("update_config", UPDATE),
    key("rollback_config", UPDATE),
    key("resources", object(&[key("limits", LIMITS), key("reservations", RESERVATIONS)])),
    key("restart_policy", RESTART_POLICY),
    key("placement", PLACEMENT),
]);

const UPDATE: Shape = object(&[
    kept("parallelism", NATURAL),
    key("delay", DURATION),
    key("failure_action", TEXT),
    key("monitor", DURATION),
    key("max_failure_ratio", FLOAT),
    key("order", choice(&["start-first", "stop-first"])),
]);

const LIMITS: Shape = object(&[key("cpus", FLOAT), key("memory", BYTES_TEXT), key("pids", INT)]);

const RESERVATIONS: Shape = object(&[
    key("cpus", FLOAT),
    key("memory", BYTES_TEXT),
    key("generic_resources", List(&object(&[key("discrete_resource_spec", DISCRETE_RESOURCE)]), Kept)),
    key("devices", List(&DEVICE_REQUEST, Kept)),
]);

const DISCRETE_RESOURCE: Shape = object(&[kept("kind", TEXT), kept("value", ROUNDED)]);

const DEVICE_REQUEST: Shape = object(&[
    required("capabilities", UNIQUE_TEXTS),
    key("count", Scalar(Type::Count, INTEGER | STRING)),
    key("device_ids", UNIQUE_TEXTS),
    key("driver", TEXT),
    key("options", LABELS),
]);

const GPU: Shape = Object(
    &[
        key("capabilities", UNIQUE_TEXTS),
        key("count", Scalar(Type::Count, INTEGER | STRING)),
        key("device_ids", UNIQUE_TEXTS),
        key("driver", TEXT),
        key("options", LABELS),
    ],
    Ignored,
);

const RESTART_POLICY: Shape =
    object(&[key("condition", TEXT), kept("delay", DURATION), kept("max_attempts", NATURAL), kept("window", DURATION)]);

const PLACEMENT: Shape = object(&[
    key("constraints", TEXTS),
    key("preferences", List(&object(&[key("spread", TEXT)]), Kept)),
    key("max_replicas_per_node", NATURAL),
]);

const WATCH: Shape = object(&[
    Field { keeps_zero: true, ..required("path", TEXT) },
    required("action", choice(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"])),
    key("target", TEXT),
    key("ignore", ONE_OR_UNIQUE),
    key("include", ONE_OR_UNIQUE),
    key("exec", HOOK),
    key("initial_sync", PLAIN_FLAG),
]);

const DEVICE: Shape = object(&[required("source", TEXT), key("target", TEXT), key("permissions", TEXT)]);

const ENV_FILE: Shape = Either(
    Form::OneKey("path"),
    &TEXT,
    &Object(&[required("path", TEXT), key("format", TEXT), kept("required", FLAG)], Refused),
);

const EXTENDS: Shape = Object(&[required("service", TEXT), key("file", TEXT)], Refused);

const HEALTHCHECK: Shape = object(&[
    key("test", Either(Form::HealthTest, &TEXT, &TEXTS)),
    key("disable", FLAG),
    kept("interval", DURATION),
    kept("timeout", DURATION),
    kept("retries", Scalar(UNSIGNED, NUMBER | STRING)),
    kept("start_period", DURATION),
    kept("start_interval", DURATION),
]);

const LOGGING: Shape = object(&[key("driver", TEXT), key("options", OPTIONS)]);

const MODEL_REFERENCE: Shape = OrNull(&object(&[key("endpoint_var", TEXT), key("model_var", TEXT)]));

const ATTACHMENT: Shape = OrNull(&object(&[
    key("aliases", TEXT_SET),
    key("driver_opts", DRIVER_OPTIONS),
    key("gw_priority", Scalar(SIGNED, NUMBER)),
    key("interface_name", TEXT),
    key("ipv4_address", TEXT),
    key("ipv6_address", TEXT),
    key("link_local_ips", TEXT_SET),
    key("mac_address", TEXT),
    key("priority", Scalar(SIGNED, NUMBER)),
]));

const PORT: Shape = object(&[
    key("name", TEXT),
    key("mode", TEXT),
    key("host_ip", TEXT),
    required("target", NATURAL),
    key("published", TEXT_OR_INTEGER),
    key("protocol", TEXT),
    key("app_protocol", TEXT),
]);

const HOOK: Shape = object(&[
    Field { keeps_zero: true, ..required("command", COMMAND) },
    key("user", TEXT),
    key("privileged", FLAG),
    key("working_dir", TEXT),
    key("environment", VARIABLES),
]);

const PRE_START: Shape = object(&[
    kept("command", COMMAND),
    key("image", TEXT),
    key("user", TEXT),
    key("privileged", FLAG),
    key("working_dir", TEXT),
    key("environment", VARIABLES),
    key("per_replica", FLAG),
]);

const PROVIDER_VALUE: Shape = Scalar(Type::Text, STRING | NUMBER | BOOLEAN);
const PROVIDER: Shape = object(&[
    required("type", TEXT),
    key("options", Named(&Either(Form::OneItem, &PROVIDER_VALUE, &List(&PROVIDER_VALUE, Kept)), Names::Any)),
]);

const ULIMIT: Shape =
    object(&[Field { keeps_zero: true, ..required("soft", INT) }, Field { keeps_zero: true, ..required("hard", INT) }]);
const ULIMITS: Shape = Named(&Either(Form::Ulimit, &INT, &ULIMIT), Names::Any);

const MOUNT: Shape = object(&[
    required("type", choice(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"])),
    key("source", TEXT),
    required("target", TEXT),
    key("read_only", FLAG),
    key("consistency", TEXT),
    key("bind", BIND),
    key("volume", object(&[key("labels", LABELS), key("nocopy", FLAG), key("subpath", TEXT)])),
    key("tmpfs", object(&[key("size", BYTES), key("mode", Scalar(UNSIGNED, NUMBER | STRING))])),
    key("image", object(&[key("subpath", TEXT)])),
]);

const BIND: Shape = object(&[
    key("propagation", TEXT),
    kept("create_host_path", FLAG),
    key("recursive", choice(&["enabled", "disabled", "writable", "readonly"])),
    key("selinux", choice(&["z", "Z"])),
]);

const EXTERNAL: Shape = Either(Form::External, &FLAG, &object(&[key("name", TEXT)]));

const NETWORK: Shape = OrNull(&object(&[
    key("name", TEXT),
    key("driver", TEXT),
    key("driver_opts", DRIVER_OPTIONS),
    key("ipam", IPAM),
    key("external", EXTERNAL),
    key("internal", FLAG),
    kept("enable_ipv4", FLAG),
    kept("enable_ipv6", FLAG),
    key("attachable", FLAG),
    key("labels", LABELS),
]));

const IPAM: Shape =
    object(&[key("driver", TEXT), key("config", List(&POOL, Duplicates::BySubnet)), key("options", TEXT_MAP)]);
const POOL: Shape =
    object(&[key("subnet", TEXT), key("ip_range", TEXT), key("gateway", TEXT), key("aux_addresses", TEXT_MAP)]);

const VOLUME: Shape = OrNull(&object(&[
    key("name", TEXT),
    key("driver", TEXT),
    key("driver_opts", DRIVER_OPTIONS),
    key("external", EXTERNAL),
    key("labels", LABELS),
]));

const SECRET: Shape = object(&[
    key("name", TEXT),
    key("environment", TEXT),
    key("file", TEXT),
    key("external", EXTERNAL),
    key("labels", LABELS),
    key("driver", TEXT),
    key("driver_opts", DRIVER_OPTIONS),
    key("template_driver", TEXT),
]);

const CONFIG: Shape = object(&[
    key("name", TEXT),
    key("content", TEXT),
    key("environment", TEXT),
    key("file", TEXT),
    key("external", EXTERNAL),
    key("labels", LABELS),
    key("template_driver", TEXT),
]);

const MODEL: Shape = object(&[
    key("name", TEXT),
    required("model", TEXT),
    key("context_size", Scalar(SIGNED, INTEGER)),
    key("runtime_flags", TEXTS),
]);
