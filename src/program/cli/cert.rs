//! `switchboard cert`: certificates for the processes of a cluster, without a running one.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use switchboard_runtime::clock;
use switchboard_runtime::net::read_bytes;
use switchboard_runtime::net::tls::{
    Authority, AuthorityError, CertificateFacts, CertificateOrder, IssuedCertificate, Lifetime,
    PeerName, read_facts,
};
use switchboard_runtime::secrets::write_private;

use super::print::{self, or_none};
use super::{CommandError, Exit, OutputOptions};
use crate::file_owner::OwnerChange;

/// Name of the authority's files, without their extensions.
const AUTHORITY: &str = "ca";

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard cert init
  switchboard cert issue node 1
  switchboard cert issue gateway gw-1
  switchboard cert issue server chat.example.com
  switchboard cert show ca.pem"#;

/// Arguments of `cert`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CertArgs {
    /// Subcommand.
    #[command(subcommand)]
    pub verb: CertVerb,
}

/// Subcommands of `cert`.
#[derive(Debug, Clone, Subcommand)]
pub enum CertVerb {
    /// Create a certificate authority: ca.pem for all processes, and ca.key, which stays secret
    Init {
        /// Directory for the files
        #[arg(long, value_name = "DIR", default_value = ".")]
        dir: PathBuf,
        /// Validity
        #[arg(long, value_name = "TIME", default_value = "10y", value_parser = super::times::duration)]
        expires: Duration,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
    /// Issue a certificate with its key for a process, or for the listeners of clients and services
    Issue {
        /// Directory with the authority, and for the new files
        #[arg(long, value_name = "DIR", default_value = ".")]
        dir: PathBuf,
        /// Validity
        #[arg(long, value_name = "TIME", default_value = "1y", value_parser = super::times::duration)]
        expires: Duration,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
        /// Owner of the certificate.
        #[command(subcommand)]
        owner: CertOwner,
    },
    /// Show the names and the validity of a certificate
    Show {
        /// File with the certificate, in PEM
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Output format.
        #[command(flatten)]
        output: OutputOptions,
    },
}

/// Owner of a certificate.
#[derive(Debug, Clone, Subcommand)]
pub enum CertOwner {
    /// A directory node, by its number
    Node {
        /// Number of the node
        id: u64,
    },
    /// A gateway, by its name
    Gateway {
        /// Name of the gateway
        id: String,
    },
    /// Listeners for clients and services, by host names and addresses
    Server {
        /// Host names and IP addresses
        #[arg(value_name = "HOST", required = true)]
        hosts: Vec<String>,
    },
}

pub(super) fn run(args: &CertArgs) -> Result<(), CommandError> {
    match &args.verb {
        CertVerb::Init {
            dir,
            expires,
            output,
        } => init(dir, *expires, *output),
        CertVerb::Issue {
            dir,
            expires,
            output,
            owner,
        } => issue(dir, *expires, owner, *output),
        CertVerb::Show { file, output } => show(file, *output),
    }
}

fn init(dir: &Path, expires: Duration, output: OutputOptions) -> Result<(), CommandError> {
    let authority = Authority::create(Lifetime::Of(expires));
    write_pair(
        dir,
        AUTHORITY,
        &authority.certificate_pem(),
        &authority.key_pem(),
        output,
    )
}

fn issue(
    dir: &Path,
    expires: Duration,
    owner: &CertOwner,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let refused =
        |error: AuthorityError| CommandError::new(Exit::Usage, format!("cert issue: {error}"));
    let authority = Authority::read(&certificate_path(dir, AUTHORITY), &key_path(dir, AUTHORITY))
        .map_err(refused)?;

    let (name, order) = match owner {
        CertOwner::Node { id } => (
            format!("node-{id}"),
            of_process(&PeerName::node(*id), expires),
        ),
        CertOwner::Gateway { id } => (
            format!("gateway-{}", file_name(id)),
            of_process(&PeerName::gateway(id), expires),
        ),
        CertOwner::Server { hosts } => {
            let order = CertificateOrder {
                hosts: hosts.clone(),
                uris: Vec::new(),
                lifetime: Lifetime::Of(expires),
            };
            (file_name(&hosts[0]), order)
        }
    };

    let issued: IssuedCertificate = authority.issue(&order).map_err(refused)?;
    write_pair(
        dir,
        &name,
        &issued.certificate_pem(),
        &issued.key_pem(),
        output,
    )
}

fn of_process(name: &PeerName, expires: Duration) -> CertificateOrder {
    CertificateOrder {
        hosts: Vec::new(),
        uris: vec![name.uri()],
        lifetime: Lifetime::Of(expires),
    }
}

/// Part of a file name, with a replacement for every unusual character.
fn file_name(text: &str) -> String {
    let usual = |c: char| {
        if c.is_alphanumeric() || matches!(c, '-' | '.' | '_') {
            c
        } else {
            '_'
        }
    };
    text.chars().map(usual).collect()
}

fn certificate_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.pem"))
}

fn key_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.key"))
}

/// Writes a certificate and its key, and prints the paths. Existing files stay.
fn write_pair(
    dir: &Path,
    name: &str,
    certificate: &str,
    key: &str,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let certificate_path = certificate_path(dir, name);
    let key_path = key_path(dir, name);
    for (path, text) in [(&key_path, key), (&certificate_path, certificate)] {
        let owner = OwnerChange::plan(path);
        std::fs::create_dir_all(dir).map_err(|error| unwritten(dir, &error))?;
        write_private(path, text).map_err(|error| unwritten(path, &error))?;
        super::paths::change_owner(&owner, path);
    }

    if !output.is_text() {
        return output.value(&json!({ "certificate": certificate_path, "key": key_path }));
    }
    print::line(certificate_path.display().to_string().as_bytes())?;
    print::line(key_path.display().to_string().as_bytes())
}

fn unwritten(path: &Path, error: &io::Error) -> CommandError {
    let why = match error.kind() {
        io::ErrorKind::AlreadyExists => {
            String::from("it exists already; remove it, or name another --dir")
        }
        _ => error.to_string(),
    };
    CommandError::new(
        Exit::Failed,
        format!("{} can't be written: {why}", path.display()),
    )
}

fn show(file: &Path, output: OutputOptions) -> Result<(), CommandError> {
    let refused = |why: String| CommandError::new(Exit::Usage, format!("cert show: {why}"));
    let bytes = read_bytes(file).map_err(|error| refused(error.to_string()))?;
    let facts = read_facts(bytes)
        .map_err(|why| refused(format!("{} can't be read: {why}", file.display())))?;
    let facts = facts.ok_or_else(|| {
        refused(format!(
            "{} holds no certificate in PEM or DER",
            file.display()
        ))
    })?;

    let CertificateFacts {
        subject,
        issuer,
        hosts,
        uris,
        from_s,
        until_s,
    } = facts;
    let from = clock::rfc3339(from_s.saturating_mul(1000));
    let until = clock::rfc3339(until_s.saturating_mul(1000));
    let process = uris
        .iter()
        .find_map(|uri| PeerName::of_uri(uri))
        .map(|name| name.to_string());

    if !output.is_text() {
        let facts = json!({
            "subject": subject,
            "issuer": issuer,
            "process": process,
            "hosts": hosts,
            "uris": uris,
            "not_before": from,
            "not_after": until,
        });
        return output.value(&facts);
    }

    let list =
        |names: Vec<String>| or_none(Some(names.join(", ")).filter(|names| !names.is_empty()));
    print::facts([
        ("process", or_none(process)),
        ("hosts", list(hosts)),
        ("uris", list(uris)),
        ("subject", subject),
        ("issuer", issuer),
        ("valid from", from),
        ("valid until", until),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_issues_certificates_and_overwrites_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        let year = Duration::from_secs(365 * 24 * 3600);
        let output = OutputOptions::default();
        init(dir, year, output).unwrap();
        for (owner, file, name) in [
            (
                CertOwner::Node { id: 1 },
                "node-1.pem",
                "spiffe://switchboard/node/1",
            ),
            (
                CertOwner::Gateway { id: "a/b".into() },
                "gateway-a_b.pem",
                "spiffe://switchboard/gateway/a%2Fb",
            ),
            (
                CertOwner::Server {
                    hosts: vec!["a.example".into(), "::1".into()],
                },
                "a.example.pem",
                "a.example",
            ),
        ] {
            issue(dir, year, &owner, output).unwrap();
            let facts = read_facts(std::fs::read(dir.join(file)).unwrap())
                .unwrap()
                .unwrap();
            assert_eq!(facts.name(), name);
            let refused = issue(dir, year, &owner, output).unwrap_err().message;
            assert!(refused.contains("exists already"), "{refused}");
        }
        assert!(init(dir, year, output).is_err());
        show(&dir.join("node-1.pem"), OutputOptions::default()).unwrap();
        assert!(
            show(&dir.join("node-1.key"), OutputOptions::default())
                .unwrap_err()
                .message
                .contains("no certificate")
        );
    }
}
