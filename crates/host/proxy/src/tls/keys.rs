//! Makes private keys, and reads and writes them as PEM.

use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{self, EcdsaKeyPair};
use rcgen::KeyPair;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use skep_model::routing::certificate_request::KeyType;

use super::pem;
use crate::Error;

/// In PKCS #8, an RSA key of any size that is made here follows a header of this length.
const RSA_HEADER_BYTES: usize = 26;

/// Returns a new key as PEM. Blocks, for RSA up to many seconds. Without `is_pkcs8` the key has the older encoding of
/// its type, if there is one.
pub fn generate(key_type: KeyType, is_pkcs8: bool) -> Result<String, Error> {
    let failed = || rcgen::Error::KeyGenerationUnavailable;
    let on_curve = |algorithm, curve| {
        let key = KeyPair::generate_for(algorithm)?;
        if is_pkcs8 {
            return Ok(key.serialize_pem());
        }
        let key = EcdsaKeyPair::from_pkcs8(curve, key.serialized_der()).map_err(|_| failed())?;
        let der: EcPrivateKeyRfc5915Der<'_> = key.private_key().as_der().map_err(|_| failed())?;
        Ok(pem::encode("EC PRIVATE KEY", der.as_ref()))
    };
    let size = match key_type {
        KeyType::Ec256 => return on_curve(&rcgen::PKCS_ECDSA_P256_SHA256, &signature::ECDSA_P256_SHA256_ASN1_SIGNING),
        KeyType::Ec384 => return on_curve(&rcgen::PKCS_ECDSA_P384_SHA384, &signature::ECDSA_P384_SHA384_ASN1_SIGNING),
        KeyType::Ec521 => return on_curve(&rcgen::PKCS_ECDSA_P521_SHA512, &signature::ECDSA_P521_SHA512_ASN1_SIGNING),
        KeyType::Ed25519 => {
            // OpenSSL reads only the first version of PKCS #8.
            let der = signature::Ed25519KeyPair::generate().and_then(|key| key.to_pkcs8v1()).map_err(|_| failed())?;
            return Ok(pem::encode("PRIVATE KEY", der.as_ref()));
        }
        KeyType::Rsa2048 => KeySize::Rsa2048,
        KeyType::Rsa3072 => KeySize::Rsa3072,
        KeyType::Rsa4096 => KeySize::Rsa4096,
        KeyType::Rsa8192 => KeySize::Rsa8192,
    };
    let der = rsa::KeyPair::generate(size).and_then(|key| key.as_der()).map_err(|_| failed())?;
    let (label, start) = if is_pkcs8 { ("PRIVATE KEY", 0) } else { ("RSA PRIVATE KEY", RSA_HEADER_BYTES) };
    Ok(pem::encode(label, &der.as_ref()[start..]))
}

pub(super) fn read(text: &str) -> Result<KeyPair, Error> {
    let der = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| Error::NoKey)?;
    Ok(KeyPair::try_from(&der)?)
}

/// Whether the text is a readable key of this type.
pub fn is_of_type(text: &str, key_type: KeyType) -> bool {
    let Ok(key) = read(text) else { return false };
    let bits = match key_type {
        KeyType::Ec256 => return key.is_compatible(&rcgen::PKCS_ECDSA_P256_SHA256),
        KeyType::Ec384 => return key.is_compatible(&rcgen::PKCS_ECDSA_P384_SHA384),
        KeyType::Ec521 => return key.is_compatible(&rcgen::PKCS_ECDSA_P521_SHA512),
        KeyType::Ed25519 => return key.is_compatible(&rcgen::PKCS_ED25519),
        KeyType::Rsa2048 => 2048,
        KeyType::Rsa3072 => 3072,
        KeyType::Rsa4096 => 4096,
        KeyType::Rsa8192 => 8192,
    };
    let der = key.serialized_der();
    let pair = rsa::KeyPair::from_pkcs8(der).or_else(|_| rsa::KeyPair::from_der(der));
    pair.is_ok_and(|pair| pair.public_modulus_len() * 8 == bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_only_of_its_own_type() {
        let types = [KeyType::Ec256, KeyType::Ec384, KeyType::Ec521, KeyType::Ed25519, KeyType::Rsa2048];
        for (own, is_pkcs8) in types.into_iter().flat_map(|own| [(own, false), (own, true)]) {
            let key = generate(own, is_pkcs8).unwrap();
            assert_eq!(types.map(|other| is_of_type(&key, other)), types.map(|other| other == own));
            assert!(!is_of_type(&key, KeyType::Rsa4096) && !is_of_type("", own));
        }
    }
}
