//! Recognizes the hosting provider of a server from its firmware, so that a message can say where that provider's
//! firewall is configured.

/// A word in the firmware's description of the machine (DMI), and the provider's firewall with its setting.
const FIREWALLS: [(&str, &str); 12] = [
    (
        "oraclecloud",
        "Oracle Cloud's security list (Networking > Virtual cloud networks > the server's subnet > Security > Add \
         Ingress Rules)",
    ),
    ("amazon", "the AWS security group (EC2 > Instances > Security > Edit inbound rules; on Lightsail, Networking)"),
    ("google", "Google Cloud's firewall (VPC network > Firewall > Create firewall rule)"),
    // Hyper-V elsewhere has the same vendor, but not this asset tag.
    ("7783-7084-3265-9085-8269-3286-77", "Azure's network security group (the VM > Networking > Create port rule)"),
    ("hetzner", "Hetzner's firewall (Console > Firewalls > Rules > Inbound)"),
    ("digitalocean", "DigitalOcean's cloud firewall (Networking > Firewalls > Inbound Rules)"),
    ("vultr", "Vultr's firewall group (the server > Settings > Firewall)"),
    ("linode", "Linode's cloud firewall (Firewalls > Rules > Add an Inbound Rule)"),
    ("scaleway", "Scaleway's security group (Instances > Security groups > Rules)"),
    ("upcloud", "UpCloud's firewall (the server > Firewall)"),
    ("alibaba", "Alibaba Cloud's security group (ECS > Security Groups > Inbound)"),
    ("openstack", "your provider's security group (Network > Security Groups; at OVH also the Edge Network Firewall)"),
];

/// Names the firewall in front of a host with this firmware, and where its rules are set.
pub fn firewall(firmware: &str) -> &'static str {
    let firmware = firmware.to_lowercase();
    let known = FIREWALLS.iter().find(|(word, _)| firmware.contains(word));
    known.map_or("your provider's firewall or security group, or your router", |(_, firewall)| firewall)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_firmware_names_the_provider() {
        for (firmware, start) in [
            ("QEMU Standard PC (i440FX + PIIX, 1996) OracleCloud.com", "Oracle Cloud's"),
            ("Amazon EC2 t3.micro", "the AWS"),
            ("Xen HVM domU 4.11.amazon", "the AWS"),
            ("Google Google Compute Engine", "Google Cloud's"),
            ("Hetzner vServer", "Hetzner's"),
            ("Microsoft Corporation Virtual Machine", "your provider's firewall"),
            ("", "your provider's firewall"),
        ] {
            assert!(firewall(firmware).starts_with(start), "{firmware}");
        }
    }
}
