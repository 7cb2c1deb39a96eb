//! Tests of certificate files as people make them, at the start and in a reload.

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, SanType, date_time_ymd,
};

use super::{Certificate, ListenerTls, PeerCredentials, PeerName, PeerTls};

type Issuer = CertifiedIssuer<'static, KeyPair>;

/// Root and intermediate authority, and a folder for their files.
struct Pki {
    root: Issuer,
    middle: Issuer,
    folder: tempfile::TempDir,
}

impl Pki {
    fn new() -> Self {
        let authority = |name: &str| {
            let mut params = CertificateParams::new(Vec::new()).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let root = Issuer::self_signed(authority("root"), KeyPair::generate().unwrap()).unwrap();
        let middle =
            Issuer::signed_by(authority("middle"), KeyPair::generate().unwrap(), &root).unwrap();
        Self {
            root,
            middle,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn issue(&self, change: impl FnOnce(&mut CertificateParams)) -> (rcgen::Certificate, KeyPair) {
        let mut params = CertificateParams::new([String::from("chat.example.com")]).unwrap();
        params
            .subject_alt_names
            .push(SanType::URI(PeerName::node(1).uri().try_into().unwrap()));
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.middle).unwrap(), key)
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path
    }

    /// Writes a new chain and its key to one file.
    fn bundle(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> PathBuf {
        let (own, key) = self.issue(change);
        self.file(
            name,
            [own.pem(), self.middle.pem(), key.serialize_pem()].concat(),
        )
    }
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_chain_is_the_same_in_every_order_and_encoding() {
    let pki = Pki::new();
    let (own, key) = pki.issue(|_| {});
    let expected = [
        own.der().clone(),
        pki.middle.der().clone(),
        pki.root.der().clone(),
    ];
    let pems = [own.pem(), pki.middle.pem(), pki.root.pem()];
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2], [0, 2, 1]] {
        let text = order.map(|at| pems[at].as_str()).concat();
        let marked = format!("\u{feff}{text}");
        let commented = [
            b"Bag Attributes \xe9\n# -----BEGIN CERTIFICATE-----\n",
            text.as_bytes(),
        ];
        for (form, bytes) in [
            ("no final newline", text.trim_end().into()),
            ("a byte-order mark", marked.clone().into_bytes()),
            ("CRLF", text.replace('\n', "\r\n").into_bytes()),
            ("comments", commented.concat()),
            ("UTF-16", utf16(&marked)),
            ("DER", order.map(|at| expected[at].to_vec()).concat()),
        ] {
            for key in [key.serialize_der(), key.serialize_pem().into_bytes()] {
                let read = Certificate::read(&pki.file("chain", &bytes), &pki.file("key", key));
                assert_eq!(
                    read.expect(form).certified.cert,
                    expected,
                    "{form} in the order {order:?}"
                );
            }
        }
    }
    let refused = |chain: &str, key: &KeyPair| {
        Certificate::read(
            &pki.file("chain", chain),
            &pki.file("key", key.serialize_pem()),
        )
        .unwrap_err()
        .to_string()
    };
    assert!(
        refused(&pems[0], &KeyPair::generate().unwrap())
            .ends_with("the key belongs to another certificate")
    );
    assert!(
        refused(&format!("{}{}", pems[0], &pems[1][..200]), &key).ends_with("cut off or damaged")
    );
}

#[test]
fn a_file_whose_blocks_the_parser_would_skip_is_refused_with_the_cause() {
    let pki = Pki::new();
    let (own, key) = pki.issue(|_| {});
    let [own, middle, key] = [own.pem(), pki.middle.pem(), key.serialize_pem()];
    let refusal = |chain: &[u8], key: &str| {
        let read = Certificate::read(&pki.file("chain", chain), &pki.file("key", key));
        read.unwrap_err().to_string()
    };

    let lines = own.lines().count();
    for (chain, line) in [
        (format!("{}{middle}", own.trim_end()), lines),
        (format!("{own}\u{feff}{middle}"), lines + 1),
        (format!("{own}  {middle}"), lines + 1),
    ] {
        let refused = refusal(chain.as_bytes(), &key);
        assert!(
            refused.contains(&format!("start of line {line};")),
            "{refused}"
        );
    }

    let unmarked = refusal(&utf16(&own), &key);
    assert!(unmarked.ends_with("with a byte-order mark"), "{unmarked}");

    // The error of the parser would quote the whole key.
    let in_one_line = refusal(own.as_bytes(), &key.replace('\n', " "));
    assert!(in_one_line.ends_with("cut off or damaged"), "{in_one_line}");
}

#[test]
fn a_listener_keeps_a_valid_certificate_in_place_of_an_expired_one() {
    let pki = Pki::new();
    let load = |paths: &[&PathBuf]| {
        ListenerTls::load(
            paths
                .iter()
                .map(|it| ((*it).clone(), (*it).clone()))
                .collect(),
            false,
        )
    };
    let first = pki.bundle("first", |_| {});
    let second = pki.bundle("second", |_| {});
    let listener = load(&[&first, &second]).unwrap();
    let before = listener.facts();
    pki.bundle("first", expired);
    pki.bundle("second", |params| {
        params.not_after = date_time_ymd(3000, 1, 1)
    });
    assert!(
        listener
            .reload()
            .unwrap_err()
            .to_string()
            .contains("has expired at 2001-01-01")
    );
    assert!(
        listener.facts()[0] == before[0] && listener.facts()[1] != before[1],
        "only the valid one is new"
    );
    assert!(
        load(&[&first])
            .unwrap_err()
            .to_string()
            .contains("has expired")
    );
    load(&[&first, &second]).expect("the other name still works");
    ListenerTls::load(vec![(first.clone(), first)], true).expect("plain connections still work");
}

#[test]
fn a_process_refuses_its_own_certificate_if_others_would() {
    let pki = Pki::new();
    let authorities = pki.file("ca", pki.root.pem());
    let own = pki.bundle("own", |_| {});
    let load = || {
        let authorities = authorities.clone();
        let certificate = own.clone();
        let key = own.clone();
        PeerTls::load(
            PeerCredentials::Files {
                authorities,
                certificate,
                key,
            },
            PeerName::node(1),
            false,
        )
    };
    let running = load().unwrap();
    let before = running.facts();
    let is_refused = |why: &str| {
        for error in [
            load().unwrap_err().to_string(),
            running.reload().unwrap_err().to_string(),
        ] {
            assert!(error.contains(why), "{error}");
        }
        assert_eq!(running.facts(), before);
    };
    pki.bundle("own", expired);
    is_refused("has expired");
    pki.bundle("own", |params| {
        params.not_before = date_time_ymd(3000, 1, 1)
    });
    is_refused("is not valid before 3000-01-01");
    pki.bundle("own", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    is_refused("lacks the extended key usage clientAuth");
    pki.bundle("own", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
    });
    is_refused("lacks the extended key usage serverAuth");
    pki.file(
        "own",
        std::fs::read(Pki::new().bundle("own", |_| {})).unwrap(),
    );
    is_refused("no authority of --peer-ca-file has issued it");
}
