//! Stands in for rustic_cdc 0.3 under rustic_core, with the same hashes.
//!
//! rustic_core builds the tables of the rolling hash anew for every file, and that crate takes 16,000 polynomial
//! divisions for them, which is longer than the backup of a small file. Here they take 512 XORs.
//!
//! Remove this crate when rustic_core builds the tables once for a repository.
#![forbid(unsafe_code)]

const WINDOW_BYTES: usize = 64;

/// A polynomial over GF(2). Bit n is the coefficient of x to the power of n.
pub type Polynom64 = u64;

pub trait Polynom {
    /// Returns -1 for the polynomial 0.
    fn degree(&self) -> i32;

    #[must_use]
    fn modulo(&self, divisor: &Self) -> Self;
}

impl Polynom for Polynom64 {
    fn degree(&self) -> i32 {
        self.checked_ilog2().map_or(-1, u32::cast_signed)
    }

    fn modulo(&self, divisor: &Self) -> Self {
        assert_ne!(*divisor, 0, "division by the polynomial 0");
        let mut rest = *self;
        while let Some(shift) = divisor.leading_zeros().checked_sub(rest.leading_zeros()) {
            rest ^= divisor << shift;
        }
        rest
    }
}

pub trait RollingHash64 {
    /// Starts again with the first 63 of these bytes, and returns how many it took.
    fn reset_and_prefill_window<I: Iterator<Item = u8>>(&mut self, bytes: &mut I) -> usize;

    /// Adds a byte to the window, and drops the oldest.
    fn slide(&mut self, byte: u8);
}

/// Rabin's fingerprint: the remainder of the last 64 bytes, read as a polynomial.
#[derive(Clone, Debug)]
pub struct Rabin64 {
    pub hash: Polynom64,
    window: [u8; WINDOW_BYTES],
    oldest: usize,
    /// Position of the hash's highest byte.
    top: i32,
    /// The share of each byte in the hash while it is the oldest.
    leaving: [Polynom64; 256],
    /// The multiple of the divisor that clears each byte above the hash.
    reducing: [Polynom64; 256],
}

impl Rabin64 {
    pub fn new_with_polynom(window_bits: u32, divisor: &Polynom64) -> Self {
        assert_eq!(1 << window_bits, WINDOW_BYTES, "restic's window has 64 bytes");
        let degree = divisor.degree();
        let oldest_share = (1..WINDOW_BYTES).fold(1, |share: Polynom64, _| (share << 8).modulo(divisor));
        Self {
            hash: 0,
            window: [0; WINDOW_BYTES],
            oldest: 0,
            top: degree - 8,
            leaving: linear_table(|bit| (oldest_share << bit).modulo(divisor)),
            reducing: linear_table(|bit| {
                let overflow: Polynom64 = 1 << (degree + bit);
                overflow ^ overflow.modulo(divisor)
            }),
        }
    }
}

/// Returns the table of a function that is linear over GF(2), from its value for each bit of a byte.
fn linear_table(of_bit: impl Fn(i32) -> Polynom64) -> [Polynom64; 256] {
    let mut table = [0; 256];
    for bit in 0..8 {
        let value = of_bit(bit);
        for lower in 0..1 << bit {
            table[(1 << bit) + lower] = table[lower] ^ value;
        }
    }
    table
}

impl RollingHash64 for Rabin64 {
    fn reset_and_prefill_window<I: Iterator<Item = u8>>(&mut self, bytes: &mut I) -> usize {
        self.hash = 0;
        self.window = [0; WINDOW_BYTES];
        self.oldest = 0;
        for byte in bytes.take(WINDOW_BYTES - 1) {
            self.slide(byte);
        }
        self.oldest
    }

    #[inline(always)]
    fn slide(&mut self, byte: u8) {
        let slot = self.oldest % WINDOW_BYTES;
        let rest = self.hash ^ self.leaving[self.window[slot] as usize];
        self.window[slot] = byte;
        self.oldest = slot + 1;
        self.hash = (rest << 8) ^ byte as u64 ^ self.reducing[(rest >> self.top) as u8 as usize];
    }
}
