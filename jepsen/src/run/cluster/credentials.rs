//! Credentials of a secured cluster: their files, the flags that name these, and their replacement.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use switchboard_test_kit::{Authority, Certificate, TlsClient};

/// Way in which processes authenticate each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerTrust {
    /// By the cluster secret.
    Secret,
    /// By certificates of the operator's authority. The cluster secret only encrypts stored
    /// secrets.
    Authority,
}

const CLUSTER_SECRET: &str = "cluster.secret";
const FIRST_KEY: &str = "first.key";
const PEER_AUTHORITIES: &str = "peer-ca.pem";
const LISTENER_AUTHORITY: &str = "listener-ca.pem";
const LISTENER: &str = "listener";

/// Credentials of all processes, clients and services.
#[derive(Debug)]
pub struct Credentials {
    folder: PathBuf,
    /// IP addresses in the certificate of the listeners.
    addresses: Vec<String>,
    listener_authority: Authority,
    /// Accepted authorities of processes, the issuing one first; none with [`PeerTrust::Secret`].
    peer_authorities: Vec<Authority>,
    /// Accepted cluster secrets, the one in use first.
    cluster_secrets: Vec<String>,
    /// Processes with a certificate: `node/1`, `gateway/gw-1`.
    peers: BTreeSet<String>,
    /// Number of the newest secret for client tokens.
    token_generation: u32,
    /// Key with which the harness calls the API.
    pub key: String,
}

/// Random text that can be any secret.
pub fn new_secret() -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(40)
        .collect()
}

impl Credentials {
    /// Creates all credentials in `folder`, for listeners in the network `prefix`.
    pub(super) fn new(folder: &Path, prefix: &str, trust: PeerTrust) -> io::Result<Self> {
        let mut credentials = Self {
            folder: folder.to_owned(),
            addresses: (1..=u8::MAX)
                .map(|last| format!("{prefix}.{last}"))
                .collect(),
            listener_authority: Authority::new("listeners"),
            peer_authorities: (trust == PeerTrust::Authority)
                .then(new_authority)
                .into_iter()
                .collect(),
            cluster_secrets: vec![new_secret()],
            peers: BTreeSet::new(),
            token_generation: 0,
            key: new_secret(),
        };
        credentials.write(FIRST_KEY, &credentials.key)?;
        credentials.write(LISTENER_AUTHORITY, &credentials.listener_authority.pem())?;
        credentials.write_trust()?;
        credentials.renew_listeners()?;
        credentials.add_token_secret()?;
        Ok(credentials)
    }

    fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// Replaces a file at once, so that no process reads half of it.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let new = self.folder.join("new");
        std::fs::write(&new, text)?;
        std::fs::rename(new, self.folder.join(name))
    }

    /// Paths of the certificate and the key of a process or of the listeners.
    fn certificate_files(&self, owner: &str) -> [String; 2] {
        ["pem", "key"]
            .map(|extension| self.path(&format!("{}.{extension}", owner.replace('/', "-"))))
    }

    fn write_certificate(&self, owner: &str, certificate: &Certificate) -> io::Result<()> {
        let [chain, key] = self.certificate_files(owner);
        certificate.write(chain.as_ref(), key.as_ref())
    }

    fn write_trust(&self) -> io::Result<()> {
        self.write(
            PEER_AUTHORITIES,
            &self
                .peer_authorities
                .iter()
                .map(Authority::pem)
                .collect::<String>(),
        )?;
        self.write(CLUSTER_SECRET, &self.cluster_secrets.join("\n"))
    }

    fn issue(&self, peer: &str) -> io::Result<()> {
        self.write_certificate(
            peer,
            &self.peer_authorities[0].issue(&[format!("spiffe://jepsen.test/{peer}")]),
        )
    }

    /// Flags of a process such as `node/1` or `gateway/gw-1`. Issues its certificate if it needs
    /// one.
    pub(super) fn flags(&mut self, peer: &str) -> io::Result<Vec<String>> {
        let [chain, key] = self.certificate_files(LISTENER);
        let secret = self.path(CLUSTER_SECRET);
        let mut flags = vec![
            ("--cluster-secret-file", secret),
            ("--tls-cert-file", chain),
            ("--tls-key-file", key),
            ("--open-routes", "health,metrics".into()),
        ];
        if peer.starts_with("node/") {
            flags.push(("--first-key-file", self.path(FIRST_KEY)));
        }
        if self.has_peer_authority() {
            if self.peers.insert(peer.to_owned()) {
                self.issue(peer)?;
            }
            let ([chain, key], authorities) =
                (self.certificate_files(peer), self.path(PEER_AUTHORITIES));
            flags.extend([
                ("--peer-ca-file", authorities),
                ("--peer-cert-file", chain),
                ("--peer-key-file", key),
            ]);
        }
        Ok(flags
            .into_iter()
            .flat_map(|(flag, value)| [flag.to_owned(), value])
            .collect())
    }

    /// Flags of a gateway that accepts tokens of the two newest secrets.
    pub(super) fn token_flags(&self) -> [String; 2] {
        let files: Vec<String> = (0..2).filter_map(|age| self.token_secret(age)).collect();
        [
            "--client-token-hmac-secret-file".to_owned(),
            files.join(","),
        ]
    }

    /// Variables with which the command line trusts the listeners and has the key.
    pub(super) fn environment(&self) -> io::Result<[(&'static str, String); 2]> {
        self.write("current.key", &self.key)?;
        Ok([
            ("SWITCHBOARD_CA_FILE", self.path(LISTENER_AUTHORITY)),
            ("SWITCHBOARD_KEY_FILE", self.path("current.key")),
        ])
    }

    /// Client that trusts the listeners.
    pub fn tls(&self) -> TlsClient {
        TlsClient::trusting(&self.listener_authority.pem())
    }

    /// Whether processes have certificates of the operator's authority.
    pub fn has_peer_authority(&self) -> bool {
        !self.peer_authorities.is_empty()
    }

    /// File of the secret for client tokens that is `age` secrets older than the newest.
    pub fn token_secret(&self, age: u32) -> Option<String> {
        (age < self.token_generation)
            .then(|| self.path(&format!("token-{}.secret", self.token_generation - age)))
    }

    /// Creates a secret for client tokens. Gateways accept it after their next start.
    ///
    /// # Errors
    /// When a file can't be written; so for the following functions.
    pub fn add_token_secret(&mut self) -> io::Result<()> {
        self.token_generation += 1;
        self.write(
            &format!("token-{}.secret", self.token_generation),
            &new_secret(),
        )
    }

    /// Replaces the certificate of the listeners.
    pub fn renew_listeners(&self) -> io::Result<()> {
        self.write_certificate(LISTENER, &self.listener_authority.issue(&self.addresses))
    }

    /// First step of a rotation: processes accept a new cluster secret and a new authority, too.
    pub fn add_trust(&mut self) -> io::Result<()> {
        self.cluster_secrets.push(new_secret());
        self.peer_authorities
            .extend(self.has_peer_authority().then(new_authority));
        self.write_trust()
    }

    /// Second step: processes use the new secret, and certificates of the new authority.
    pub fn switch_trust(&mut self) -> io::Result<()> {
        self.cluster_secrets.reverse();
        self.peer_authorities.reverse();
        self.peers.iter().try_for_each(|peer| self.issue(peer))?;
        self.write_trust()
    }

    /// Third step: processes no longer accept the old secret and the old authority.
    pub fn drop_old_trust(&mut self) -> io::Result<()> {
        self.cluster_secrets.truncate(1);
        self.peer_authorities.truncate(1);
        self.write_trust()
    }
}

fn new_authority() -> Authority {
    Authority::new(&format!("processes {}", fastrand::u32(..)))
}
