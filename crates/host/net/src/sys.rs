//! `unsafe` system calls: ioctls of the TUN/TAP driver, and socket options that no library has.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use netlink_sys::Socket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

mod calls {
    nix::ioctl_write_ptr_bad!(set_interface, libc::TUNSETIFF, libc::ifreq);
    nix::ioctl_write_int_bad!(set_offload, libc::TUNSETOFFLOAD as libc::Ioctl);
    nix::ioctl_write_int_bad!(set_persistent, libc::TUNSETPERSIST as libc::Ioctl);
    nix::ioctl_write_ptr_bad!(set_little_endian, libc::TUNSETVNETLE, libc::c_int);
}

/// Attaches `device`, a newly opened `/dev/net/tun`, to the TAP interface `name` in the namespace where the device was
/// opened. Creates the interface if it is missing; it stays when `device` is closed. Reads and writes carry a
/// little-endian virtio-net header before each frame, and leave checksums and TCP segmentation to the reader.
pub(crate) fn attach_tap(device: &OwnedFd, name: &str) -> io::Result<()> {
    // SAFETY: all zeroes is a valid value of this C structure.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as libc::c_short;
    let offload = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6 | libc::TUN_F_TSO_ECN;
    let fd = device.as_raw_fd();
    let one = 1;
    // SAFETY: `device` keeps the descriptor open. The calls read a structure and an integer that outlive them, and keep
    // neither.
    unsafe {
        calls::set_interface(fd, &raw const request)?;
        calls::set_little_endian(fd, &raw const one)?;
        calls::set_offload(fd, offload.cast_signed())?;
        calls::set_persistent(fd, one)?;
    }
    Ok(())
}

/// Clears the don't-fragment bit, so that datagrams too large for a path are fragmented on it. Path MTU discovery would
/// trust anybody's ICMP messages.
pub(crate) fn let_fragment(socket: &impl AsRawFd) -> io::Result<()> {
    set(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, &libc::IP_PMTUDISC_DONT)
}

/// Sets the don't-fragment bit and ignores the known path MTU: datagrams too large for a path are lost.
pub(crate) fn forbid_fragments(socket: &impl AsRawFd) -> io::Result<()> {
    set(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, &libc::IP_PMTUDISC_PROBE)
}

/// Attaches a filter to a raw socket: it receives only UDP packets with `word` at this offset of their payload.
pub(crate) fn only_udp_with(socket: &impl AsRawFd, offset: usize, word: u32) -> io::Result<()> {
    let offset = u32::try_from(offset).map_err(io::Error::other)?;
    // The first instruction reads the length of the IP header from its first byte. The UDP header has eight bytes.
    let program = [
        instruction(libc::BPF_LDX | libc::BPF_B | libc::BPF_MSH, 0, 0, 0),
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_IND, 0, 0, 8 + offset),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, word),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ];
    attach(socket, program)
}

/// Makes a socket that async code can wait on for input.
pub(crate) fn readable(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: the socket owns its descriptor, which stays the same and open until the socket is dropped. The `AsyncFd`
    // that owns the socket deregisters it first.
    unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }.map_err(io::Error::from)
}

/// Attaches a filter to a netlink socket: of nf_tables notifications it receives only those about tables, chains, rules
/// and sets, from senders whose port number, masked, is not `own`. If several come in one datagram, the first decides.
pub(crate) fn only_changes_by_others(socket: &impl AsRawFd, own: u32, mask: u32) -> io::Result<()> {
    // A filter reads numbers in network byte order; netlink writes them in the processor's.
    let as_read = |number: u32| u32::from_be_bytes(number.to_ne_bytes());
    let kind = if cfg!(target_endian = "little") { 4 } else { 5 };
    // Ignored types: added elements, removed elements, and the end of each transaction.
    let [new_element, removed_element, generation] = [12, 14, 15];
    let program = [
        instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, 0, kind),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 6, 0, new_element),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 5, 0, removed_element),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 4, 0, generation),
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 12),
        instruction(libc::BPF_ALU | libc::BPF_AND | libc::BPF_K, 0, 0, as_read(mask)),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, 0, as_read(own)),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ];
    attach(socket, program)
}

fn instruction(code: u32, if_true: u8, if_false: u8, k: u32) -> libc::sock_filter {
    libc::sock_filter { code: u16::try_from(code).unwrap_or(u16::MAX), jt: if_true, jf: if_false, k }
}

fn attach<const N: usize>(socket: &impl AsRawFd, mut program: [libc::sock_filter; N]) -> io::Result<()> {
    let len = u16::try_from(N).map_err(io::Error::other)?;
    let filter = libc::sock_fprog { len, filter: program.as_mut_ptr() };
    set(socket, libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, &filter)
}

/// Returns whether the policy of chain FORWARD in legacy iptables, which nf_tables does not show, is DROP. Looks in
/// this thread's network namespace, and creates the table if it is missing.
pub(crate) fn legacy_forward_drops() -> io::Result<bool> {
    /// `struct ipt_getinfo`.
    #[repr(C)]
    struct Info {
        name: [u8; 32],
        valid_hooks: u32,
        hook_entry: [u32; 5],
        underflow: [u32; 5],
        entries: u32,
        size: u32,
    }
    const GET_INFO: libc::c_int = 64;
    const GET_ENTRIES: libc::c_int = 65;
    const FORWARD: usize = 2;
    /// Offset of the entries in `struct ipt_get_entries`, offset of `target_offset` in `struct ipt_entry`, and size of
    /// `struct xt_entry_target`.
    const HEADER: usize = 40;
    const TARGET_OFFSET: usize = 88;
    const TARGET: usize = 32;

    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
    let mut name = [0; 32];
    name[..6].copy_from_slice(b"filter");
    let mut info = Info { name, valid_hooks: 0, hook_entry: [0; 5], underflow: [0; 5], entries: 0, size: 0 };
    let length = std::mem::size_of_val(&info);
    // SAFETY: `length` is the size of the structure, and any bytes are a valid value of it.
    unsafe { get(&socket, GET_INFO, (&raw mut info).cast(), length)? };
    let mut table = vec![0_u8; HEADER + info.size as usize];
    table[..32].copy_from_slice(&name);
    table[32..36].copy_from_slice(&info.size.to_ne_bytes());
    // SAFETY: the length is that of the buffer.
    unsafe { get(&socket, GET_ENTRIES, table.as_mut_ptr().cast(), table.len())? };
    let policy = HEADER + info.underflow[FORWARD] as usize;
    let bytes = |at: usize, length: usize| table.get(at..at + length).ok_or_else(|| io::Error::other("a cut table"));
    let target = bytes(policy + TARGET_OFFSET, 2)?;
    let verdict = bytes(policy + usize::from(u16::from_ne_bytes([target[0], target[1]])) + TARGET, 4)?;
    // A verdict is stored as its negative number less one; `NF_DROP` is 0.
    Ok(verdict == (-1_i32).to_ne_bytes())
}

/// # Safety
/// `value` must be valid for writes of `length` bytes.
unsafe fn get(socket: &impl AsRawFd, option: libc::c_int, value: *mut libc::c_void, length: usize) -> io::Result<()> {
    let mut length = libc::socklen_t::try_from(length).map_err(io::Error::other)?;
    // SAFETY: `socket` keeps the descriptor open; the caller guarantees the rest.
    let done = unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, option, value, &raw mut length) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn set<T>(socket: &impl AsRawFd, level: libc::c_int, option: libc::c_int, value: &T) -> io::Result<()> {
    let length = libc::socklen_t::try_from(std::mem::size_of_val(value)).map_err(io::Error::other)?;
    // SAFETY: `socket` keeps the descriptor open, and the length is that of the value. A filter's program lives until
    // the call has copied it.
    let done = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, std::ptr::from_ref(value).cast(), length) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
