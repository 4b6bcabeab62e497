//! Streaming compression (zstd) and encryption (age). The output is split into parts, one per object, and only a few
//! parts are in memory at a time.

mod parts;

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use age::x25519::{Identity, Recipient};
use quorate_format::text_file;
use sha2::{Digest, Sha256};

use crate::manifest::{Compression, Encryption};

pub use parts::{PART_BYTES, PartReader, PartWriter, parts};

/// zstd's default compression level, which favors speed over compression ratio.
const ZSTD_LEVEL: i32 = 3;
/// Maximum window of the decoder: 8 MiB, four times what [`ZSTD_LEVEL`] needs. It limits the memory that a manipulated
/// backup can make the decoder allocate.
const WINDOW_LOG_MAX: u32 = 23;
const BUFFER_BYTES: usize = 256 << 10;

/// How to compress and encrypt data.
#[derive(Clone)]
pub struct Encoding {
    pub compression: Compression,
    /// Each recipient can decrypt the data. Without recipients, it isn't encrypted.
    pub recipients: Vec<Recipient>,
}

/// Private keys for decryption.
#[derive(Clone, Default)]
pub struct DecryptionKeys {
    /// Any matching key is used. Keep a replaced key in the list to decrypt older backups.
    pub identities: Vec<Identity>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the data is encrypted: use --identity-file with the private key of one of its recipients")]
    KeyMissing,
    #[error("the data is encrypted for other keys than those in --identity-file")]
    KeyWrong(#[source] age::DecryptError),
    #[error(
        "invalid --identity-file {}: it must have one or more age private keys (AGE-SECRET-KEY-…), one per line",
        path.display()
    )]
    Identity { path: PathBuf },
    #[error("--identity-file can't be read")]
    IdentityFile(#[source] io::Error),
    #[error("invalid --recipient {text}: use an age public key (age1…)")]
    Recipient { text: String },
    #[error("the data can't be read")]
    Read(#[source] io::Error),
    #[error("the data can't be written")]
    Write(#[source] io::Error),
    #[error("the data can't be encrypted")]
    Encrypt(#[source] Box<age::EncryptError>),
}

impl Encoding {
    pub fn encryption(&self) -> Encryption {
        if self.recipients.is_empty() { Encryption::None } else { Encryption::Age }
    }

    pub fn new(compression: Compression, recipients: &[String]) -> Result<Self, Error> {
        let parse = |text: &String| text.trim().parse().map_err(|_| Error::Recipient { text: text.clone() });
        Ok(Self { compression, recipients: recipients.iter().map(parse).collect::<Result<_, _>>()? })
    }

    /// Compresses and encrypts `input` into `out`. Returns the size and SHA-256 of `input`.
    pub fn encode<W: Write>(&self, mut input: impl Read, out: W) -> Result<(u64, [u8; 32], W), Error> {
        if self.recipients.is_empty() {
            return self.compress(&mut input, out);
        }
        let recipients = self.recipients.iter().map(|recipient| recipient as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(recipients).map_err(|error| Error::Encrypt(Box::new(error)))?;
        let writer = encryptor.wrap_output(out).map_err(Error::Write)?;
        let (bytes, sha256, writer) = self.compress(&mut input, writer)?;
        Ok((bytes, sha256, writer.finish().map_err(Error::Write)?))
    }

    fn compress<W: Write>(&self, input: &mut impl Read, mut out: W) -> Result<(u64, [u8; 32], W), Error> {
        match self.compression {
            Compression::None => {
                let (bytes, sha256) = copy_and_hash(input, &mut out)?;
                Ok((bytes, sha256, out))
            }
            Compression::Zstd => {
                let mut encoder = zstd::Encoder::new(out, ZSTD_LEVEL).map_err(Error::Write)?;
                encoder.include_checksum(true).map_err(Error::Write)?;
                let (bytes, sha256) = copy_and_hash(input, &mut encoder)?;
                Ok((bytes, sha256, encoder.finish().map_err(Error::Write)?))
            }
        }
    }
}

impl DecryptionKeys {
    pub fn read(path: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = path else { return Ok(Self::default()) };
        let bytes = std::fs::read(path).map_err(Error::IdentityFile)?;
        let text = text_file::decode(&bytes).map_err(|error| Error::IdentityFile(io::Error::other(error)))?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let bad = || Error::Identity { path: path.to_owned() };
        let identities = lines.map(|line| line.parse().map_err(|_| bad())).collect::<Result<Vec<_>, _>>()?;
        if identities.is_empty() { Err(bad()) } else { Ok(Self { identities }) }
    }

    /// Decrypts and decompresses `input` into `out`. Returns the size and SHA-256 of the decompressed data.
    pub fn decode(
        &self,
        compression: Compression,
        encryption: Encryption,
        input: impl Read,
        out: &mut impl Write,
    ) -> Result<(u64, [u8; 32]), Error> {
        match encryption {
            Encryption::None => decompress(compression, input, out),
            Encryption::Age => {
                if self.identities.is_empty() {
                    return Err(Error::KeyMissing);
                }
                let decryptor = age::Decryptor::new(input).map_err(decrypt_error)?;
                let identities = self.identities.iter().map(|identity| identity as &dyn age::Identity);
                decompress(compression, decryptor.decrypt(identities).map_err(decrypt_error)?, out)
            }
        }
    }
}

fn decrypt_error(error: age::DecryptError) -> Error {
    match error {
        age::DecryptError::NoMatchingKeys => Error::KeyWrong(error),
        error => Error::Read(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

fn decompress(compression: Compression, input: impl Read, out: &mut impl Write) -> Result<(u64, [u8; 32]), Error> {
    match compression {
        Compression::None => copy_and_hash(&mut { input }, out),
        Compression::Zstd => {
            let mut decoder = zstd::Decoder::new(input).map_err(Error::Read)?;
            decoder.window_log_max(WINDOW_LOG_MAX).map_err(Error::Read)?;
            copy_and_hash(&mut decoder, out)
        }
    }
}

fn copy_and_hash(input: &mut impl Read, out: &mut impl Write) -> Result<(u64, [u8; 32]), Error> {
    let mut chunk = vec![0; BUFFER_BYTES];
    let mut checksum = Sha256::new();
    let mut bytes = 0;
    loop {
        let read = input.read(&mut chunk).map_err(Error::Read)?;
        if read == 0 {
            return Ok((bytes, checksum.finalize().into()));
        }
        checksum.update(&chunk[..read]);
        out.write_all(&chunk[..read]).map_err(Error::Write)?;
        bytes += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    fn encoded(encoding: &Encoding, text: &[u8]) -> Vec<u8> {
        encoding.encode(text, Vec::new()).unwrap().2
    }

    #[test]
    fn compression_and_encryption_round_trip() {
        let identity = Identity::generate();
        let text: Vec<u8> = (0..3 * BUFFER_BYTES + 7).map(|at| (at / 100) as u8).collect();
        for compression in [Compression::None, Compression::Zstd] {
            for recipients in [Vec::new(), vec![identity.to_public()]] {
                let encoding = Encoding { compression, recipients };
                let bytes = encoded(&encoding, &text);
                assert!(compression == Compression::None || bytes.len() < text.len() / 10);
                let keys = DecryptionKeys { identities: vec![Identity::generate(), identity.clone()] };
                let mut decoded = Vec::new();
                let (size, sha256) =
                    keys.decode(compression, encoding.encryption(), bytes.as_slice(), &mut decoded).unwrap();
                assert_eq!((size, sha256), (text.len() as u64, <[u8; 32]>::from(Sha256::digest(&text))));
                assert_eq!(decoded, text);
            }
        }
    }

    #[test]
    fn identity_file_accepts_utf16_with_bom_and_crlf() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = Identity::generate().to_string();
        let text = format!("\u{feff}# created: today\r\n{}\r\n", key.expose_secret());
        std::fs::write(file.path(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        assert_eq!(DecryptionKeys::read(Some(file.path())).unwrap().identities.len(), 1);
    }

    #[test]
    fn decryption_requires_matching_private_key() {
        let encoding = Encoding { compression: Compression::Zstd, recipients: vec![Identity::generate().to_public()] };
        let bytes = encoded(&encoding, b"secret");
        let open =
            |keys: DecryptionKeys| keys.decode(Compression::Zstd, Encryption::Age, bytes.as_slice(), &mut Vec::new());
        assert!(matches!(open(DecryptionKeys::default()), Err(Error::KeyMissing)));
        assert!(matches!(open(DecryptionKeys { identities: vec![Identity::generate()] }), Err(Error::KeyWrong(_))));
        assert!(!bytes.windows(6).any(|window| window == b"secret"));
    }

    #[test]
    fn decoding_rejects_truncated_or_modified_data() {
        let identity = Identity::generate();
        for recipients in [Vec::new(), vec![identity.to_public()]] {
            let encoding = Encoding { compression: Compression::Zstd, recipients };
            let bytes = encoded(&encoding, &[7; 10_000]);
            let keys = DecryptionKeys { identities: vec![Identity::generate(), identity.clone()] };
            let decodes =
                |bytes: &[u8]| keys.decode(Compression::Zstd, encoding.encryption(), bytes, &mut Vec::new()).is_ok();
            assert!(decodes(&bytes));
            assert!(!decodes(&bytes[..bytes.len() - 1]));
            let mut altered = bytes.clone();
            let last = altered.len() - 5;
            altered[last] ^= 1;
            assert!(!decodes(&altered));
        }
    }
}
