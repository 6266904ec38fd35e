//! Tests of the options of single-host networks (`docker network create`), and of the options with which a container
//! connects to such a network.

use std::net::TcpListener;

use skep_e2e::{Lab, SOON, eventually};

// conformance: works | docker run --network with gw-priority, an interface's name and sysctls, --link-local-ip
#[test]
fn an_endpoint_gets_its_priority_name_sysctls_and_addresses() {
    let lab = Lab::host(&[]);
    lab.docker(1, "network create --subnet 192.0.2.0/24 --ipam-opt a=b first").ok();
    // conformance: works | docker network create --ipam-opt, on local networks
    assert_eq!(lab.docker(1, "network inspect -f {{.IPAM.Options.a}} first").ok(), "b");
    lab.docker(1, "run -d --name box --network first --link-local-ip 169.254.8.8 busybox sleep 1000").ok();
    assert!(lab.docker(1, "exec box ip address").ok().contains("169.254.8.8/16"));
    if !lab.can_test(48) {
        return;
    }
    lab.docker(1, "network create --subnet 198.51.100.0/24 second").ok();
    let option = "--driver-opt com.docker.network.endpoint";
    let connect = |flags: String| lab.docker(1, &format!("network connect {flags} second box"));
    connect(format!("{option}.sysctls=net.core.somaxconn=1")).fails("unrecognised network interface sysctl");
    connect(format!("{option}.sysctls=net.ipv4.conf.IFNAME.nosuch=1")).fails("nosuch");
    connect(format!("--gw-priority 1 {option}.ifname=lan0 {option}.sysctls=net.ipv4.conf.IFNAME.log_martians=1")).ok();
    for _ in 0..2 {
        assert!(lab.docker(1, "exec box ip route").ok().contains("default via 198.51.100.1 dev lan0"));
        assert_eq!(lab.docker(1, "exec box cat /proc/sys/net/ipv4/conf/lan0/log_martians").ok(), "1");
        lab.docker(1, "restart -t 0 box").ok();
    }
    lab.docker(1, "network disconnect second box").ok();
    assert!(lab.docker(1, "exec box ip route").ok().contains("default via 192.0.2.1"));
}

// conformance: works | docker network create --ipv4=false --ipv6, on local networks
#[test]
fn a_network_without_ipv4_has_names_and_published_ports() {
    let lab = Lab::host(&[]);
    if !lab.can_test(48) {
        return;
    }
    lab.docker(1, "network create --ipv4=false neither").fails("IPv4 or IPv6 must be enabled");
    lab.docker(1, "network create --ipv4=false --ipv6 six").ok();
    lab.docker(1, "run -d --name web -h site --network six -p 8080:80 busybox httpd -f -h /etc").ok();
    assert!(!lab.docker(1, "exec web ip address show eth0").ok().contains("inet "));
    eventually(SOON, "the port answers", || {
        lab.on(1, &["curl", "-s", "--noproxy", "*", "http://[::1]:8080/hostname"]).stdout.trim() == "site"
    });
    assert_eq!(lab.docker(1, "run --rm --network six busybox wget -qO- http://web/hostname").ok(), "site");
}

// conformance: works | docker network create --opt com.docker.network.host_ipv4
#[test]
fn without_the_default_bridge_only_a_users_network_leads_out() {
    let lab = Lab::host(&["--bridge", "none"]);
    assert_ne!(lab.on(1, &["ip", "link", "show", "docker0"]).code, 0);
    assert!(!lab.docker(1, "run --rm busybox ls /sys/class/net").ok().contains("eth0"));
    let source = format!("{}99", lab.address(1));
    lab.on(1, &["ip", "address", "add", &source, "dev", "eth0"]).ok();
    lab.docker(1, &format!("network create -o com.docker.network.host_ipv4={source} out")).ok();
    let server = TcpListener::bind((lab.machine_address(), 0)).expect("a port");
    let port = server.local_addr().expect("an address").port();
    lab.docker(1, &format!("run --rm --network out busybox nc -w 5 {} {port} -e true", lab.machine_address())).ok();
    assert_eq!(server.accept().expect("a connection").1.ip().to_string(), source);
}
