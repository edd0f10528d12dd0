//! Replaces the certificates and keys that [`init`](super::init) created. Authorities and names stay, so old and new
//! certificates work together.

use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use jiff::civil::Date;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use super::{Authorities, InitError, NewFile, SECRET_MODE, Usage, directory_name, text_file, write_all};

/// What a renewal did.
#[derive(Debug, Default)]
pub struct Renewal {
    pub renewed: Vec<Renewed>,
    /// Certificates of other authorities, which stay as they are.
    pub foreign: Vec<PathBuf>,
}

#[derive(Debug)]
pub struct Renewed {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub hosts: Vec<String>,
    pub last_day: Date,
}

/// Renews the certificates of the named nodes and clients, or of all if there is no name. It writes all new files
/// before it replaces the first old one. With `replace_peer`, it also replaces peer files of another authority.
pub fn renew(dir: &Path, names: &[String], days: u32, replace_peer: bool) -> Result<Renewal, InitError> {
    let (authorities, mut files, mut renewal) = (Authorities::load(dir)?, Vec::new(), Renewal::default());
    for folder in folders(dir, names)? {
        let before = renewal.renewed.len();
        for usage in [Usage::ClientPort, Usage::PeerPort, Usage::Client] {
            let (path, authority) = (folder.join(usage.stem()).with_extension("pem"), authorities.of(usage));
            let Some(old) = Issued::read(&path)? else { continue };
            if replace_peer && matches!(usage, Usage::PeerPort) {
                files.extend(peer_authority_copy(dir, &folder)?);
            } else if old.authority_id.as_ref() != Some(&authority.id) {
                renewal.foreign.push(path);
                continue;
            }
            let (cert, key) = authority.issue(&folder, usage, &old.name, &old.hosts, days, &mut files)?;
            renewal.renewed.push(Renewed { cert, key, hosts: old.hosts, last_day: authority.last_day_for(days) });
        }
        if !names.is_empty() && renewal.renewed.len() == before {
            return Err(InitError::NothingToRenew { dir: folder });
        }
    }
    if files.is_empty() {
        return Err(InitError::NothingToRenew { dir: dir.to_owned() });
    }
    replace_all(&files)?;
    Ok(renewal)
}

/// A new copy of the peer authority, if the folder has one that lacks it.
fn peer_authority_copy(dir: &Path, folder: &Path) -> Result<Option<NewFile>, InitError> {
    let [own, copy] = [dir, folder].map(|dir| dir.join("peer-ca.pem"));
    let text = text_file::read(&own).map_err(|source| InitError::Read { path: own, source })?;
    let is_foreign = copy.exists() && !text_file::read(&copy).is_ok_and(|old| old.contains(text.trim()));
    Ok(is_foreign.then(|| NewFile::public(copy, text)))
}

/// The folder of this name, or else those of the nodes at this host.
fn folders_called(dir: &Path, name: &str) -> Result<Vec<PathBuf>, InitError> {
    let (named, mut found) = (dir.join(directory_name(name)), Vec::new());
    if !named.is_dir() {
        let host = name.parse::<IpAddr>().map_or_else(|_| name.to_owned(), |address| address.to_string());
        for folder in folders(dir, &[])? {
            // Every certificate of a client port has the loopback addresses.
            let peer = Issued::read(&folder.join(Usage::PeerPort.stem()).with_extension("pem"))?;
            if peer.is_some_and(|peer| peer.hosts.iter().any(|own| own.eq_ignore_ascii_case(&host))) {
                found.push(folder);
            }
        }
    }
    Ok(if found.is_empty() { vec![named] } else { found })
}

fn folders(dir: &Path, names: &[String]) -> Result<Vec<PathBuf>, InitError> {
    let mut folders: Vec<PathBuf> = Vec::new();
    for name in names {
        folders.extend(folders_called(dir, name)?);
    }
    if names.is_empty() {
        let listed = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        folders = listed.map_err(|source| InitError::Read { path: dir.to_owned(), source })?;
        // No node has the name of `.git` or `lost+found`.
        let is_name = |name: &str| super::check_name(name).is_ok();
        folders.retain(|path| path.is_dir() && path.file_name().and_then(|name| name.to_str()).is_some_and(is_name));
    }
    folders.sort();
    folders.dedup();
    Ok(folders)
}

/// The hosts of the certificate for clients in a node's folder. None if it cannot be read.
pub fn client_port_hosts(folder: &Path) -> Option<Vec<String>> {
    Some(Issued::read(&folder.join(Usage::ClientPort.stem()).with_extension("pem")).ok()??.hosts)
}

/// What an existing certificate says.
struct Issued {
    name: String,
    hosts: Vec<String>,
    authority_id: Option<Vec<u8>>,
}

impl Issued {
    /// None if there is no such file.
    fn read(path: &Path) -> Result<Option<Self>, InitError> {
        let text = match text_file::read_pem(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|source| InitError::Read { path: path.to_owned(), source })?,
        };
        let damaged = || InitError::NoCertificate { path: path.to_owned() };
        let der = CertificateDer::from_pem_slice(&text).map_err(|_| damaged())?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|_| damaged())?;
        let name = super::common_name(&parsed).unwrap_or_default().to_owned();
        let mut issued = Self { name, hosts: Vec::new(), authority_id: None };
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(names) => {
                    issued.hosts.extend(names.general_names.iter().filter_map(host));
                }
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    issued.authority_id = authority.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Ok(Some(issued))
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let version_4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(version_4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

/// A running node may read these files. So each is replaced in one step, and keeps its owner and mode.
pub fn replace_all(files: &[NewFile]) -> Result<(), InitError> {
    let draft = |file: &NewFile| NewFile {
        path: file.path.with_added_extension("partial"),
        text: file.text.clone(),
        mode: SECRET_MODE,
    };
    let drafts: Vec<_> = files.iter().map(draft).collect();
    let each = |step: fn(&Path, &Path) -> io::Result<()>| {
        drafts
            .iter()
            .zip(files)
            .try_for_each(|(draft, file)| step(&draft.path, &file.path).map_err(|source| file.write_error(source)))
    };
    // A renewal that was killed leaves its drafts.
    super::remove_all(&drafts);
    write_all(&drafts)?;
    let replaced = each(copy_access).and_then(|()| each(|draft, old| fs::rename(draft, old)));
    replaced.inspect_err(|_| super::remove_all(&drafts))
}

fn copy_access(draft: &Path, old: &Path) -> io::Result<()> {
    let old = match fs::metadata(old) {
        // The operator has moved the old key to its node.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    chown(draft, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(draft, old.permissions())
}
