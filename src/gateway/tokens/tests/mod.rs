//! Tests of all algorithms and refusals, of changing keys, and of invalid bytes.

pub(crate) mod keys;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header, crypto, encode};
use proptest::prelude::*;
use serde_json::{Value, json};
use switchboard_directory::limits::USER_BYTES_MAX;
use switchboard_directory::{Handover, Per, Policy};
use switchboard_runtime::clock;
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ServeLimits, serve};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use keys::{SECRET, ed25519, jwks, p256, p384, rsa, settings};
use switchboard_test_support::{effort, patience};

/// Fixed time, in ms since 1970.
const NOW_MS: u64 = 1_900_000_000_000;

/// Claims that last for an hour from [`NOW_MS`], unless they have an end.
fn claims(object: &Value) -> serde_json::Map<String, Value> {
    let mut claims = object.as_object().unwrap().clone();
    claims.entry("exp").or_insert(json!(NOW_MS / 1000 + 3600));
    claims
}

fn token(object: &Value) -> String {
    keys::token(&Value::Object(claims(object)))
}

fn verifier(keys: KeySet) -> Verifier {
    with(settings(keys))
}

fn with(settings: Settings) -> Verifier {
    Verifier::new(settings, &Arc::from("test"))
}

fn with_secret() -> Verifier {
    verifier(KeySet::secret(SECRET).unwrap())
}

fn grant(claims: &Value) -> Result<Grant, TokenError> {
    with_secret().check(&token(claims), NOW_MS)
}

#[test]
fn every_algorithm_is_taken_with_its_own_key_from_a_file_and_from_a_set() {
    let alice = claims(&json!({ "sub": "alice" }));
    for algorithm in ["HS256", "HS384", "HS512"] {
        let token = Minter::secret(SECRET, Some(algorithm))
            .unwrap()
            .mint(&alice);
        assert_eq!(
            &*with_secret().check(&token, NOW_MS).unwrap().user,
            "alice",
            "{algorithm}"
        );
    }
    let others = p256(9);
    for (pair, algorithms) in [
        (
            rsa(),
            &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"][..],
        ),
        (p256(1), &["ES256"]),
        (p384(1), &["ES384"]),
        (ed25519(1), &["EdDSA"]),
    ] {
        let mut keys = KeySet::public_pem(pair.public_pem.as_bytes()).unwrap();
        keys.add(KeySet::public_pem(others.public_pem.as_bytes()).unwrap());
        let of_file = verifier(keys);
        let of_set = verifier(
            KeySet::jwks(jwks(&[("b", &others), ("a", &pair)]).as_bytes(), false).unwrap(),
        );
        let by_default = Minter::private_pem(pair.private_pem.as_bytes(), None).unwrap();
        assert_eq!(by_default.algorithm(), algorithms[0]);
        for algorithm in algorithms {
            let minter = Minter::private_pem(pair.private_pem.as_bytes(), Some(algorithm)).unwrap();
            let minter = minter.key_id(Some(String::from("a")));
            let token = minter.mint(&alice);
            assert_eq!(
                &*of_file.check(&token, NOW_MS).unwrap().user,
                "alice",
                "{algorithm}"
            );
            // A key of a set has an `alg`, and is valid only for this algorithm.
            let taken = of_set.check(&token, NOW_MS);
            assert_eq!(
                taken.is_ok(),
                algorithm == &algorithms[0],
                "{algorithm}: {taken:?}"
            );
            assert!(
                Minter::secret(SECRET, Some(algorithm)).is_err(),
                "a secret can't sign {algorithm}"
            );
        }
        assert!(Minter::private_pem(pair.private_pem.as_bytes(), Some("HS256")).is_err());
        assert_eq!(
            KeySet::public_pem(pair.private_pem.as_bytes()).unwrap_err(),
            KeyError::Private
        );
        assert!(
            Minter::private_pem(pair.public_pem.as_bytes(), None).is_err(),
            "a public key signs nothing"
        );
    }
}

#[test]
fn claims_that_other_issuers_use_for_something_else_give_no_rights() {
    let seconds = NOW_MS / 1000;
    for other in [json!(true), json!(7), json!({ "a": "*" }), json!(["*", 1])] {
        assert!(
            !grant(&json!({ "sub": "a", "follow": other }))
                .unwrap()
                .rights
                .may_follow("bob"),
            "{other}"
        );
    }
    for (iat, issued_ms) in [
        (json!("2030-01-01"), None),
        (json!(NOW_MS), Some(NOW_MS)),
        (json!(seconds), Some(NOW_MS)),
    ] {
        assert_eq!(
            grant(&json!({ "sub": "a", "iat": iat })).unwrap().issued_ms,
            issued_ms,
            "{iat}"
        );
    }
    let by_tenant = with(Settings {
        app_claim: String::from("tenant"),
        ..settings(KeySet::secret(SECRET).unwrap())
    });
    let grant = by_tenant
        .check(
            &token(&json!({ "sub": "a", "app": "ios", "tenant": "shop" })),
            NOW_MS,
        )
        .unwrap();
    assert_eq!(grant.app.as_deref(), Some("shop"));
}

#[test]
fn a_key_for_other_operations_checks_no_token() {
    for (operations, is_usable) in [
        (json!(["verify"]), true),
        (json!(["encrypt", "wrapKey"]), false),
    ] {
        let mut set: Value = serde_json::from_str(&jwks(&[("a", &p256(1))])).unwrap();
        set["keys"][0]["key_ops"] = operations;
        assert_eq!(
            KeySet::jwks(set.to_string().as_bytes(), true)
                .unwrap()
                .len(),
            usize::from(is_usable),
            "{set}"
        );
    }
}

#[test]
fn no_part_of_a_file_with_public_keys_is_ignored() {
    let first = p256(1).public_pem;
    let second = ed25519(2).public_pem;
    let read = |text: String| KeySet::public_pem(text.as_bytes()).map(|keys| keys.len());
    assert_eq!(read(format!("# ours\n{first}\n{second}")), Ok(2));

    let commented: Vec<_> = second.lines().map(|line| format!("#{line}")).collect();
    assert_eq!(read(format!("{first}{}", commented.join("\n"))), Ok(1));

    let line = first.lines().count() + 1;
    let headless = second.split_once('\n').unwrap().1;
    for rest in [
        headless,
        &second[..40],
        &second.replace("PUBLIC KEY", "CERTIFICATE"),
    ] {
        assert_eq!(read(format!("{first}{rest}")), Err(KeyError::PemLine(line)));
    }
}

#[test]
fn a_public_key_is_never_a_secret_and_nothing_is_taken_unsigned() {
    let alice = claims(&json!({ "sub": "alice" }));
    let pair = rsa();
    let with_rsa = verifier(KeySet::public_pem(pair.public_pem.as_bytes()).unwrap());
    let public = EncodingKey::from_secret(pair.public_pem.as_bytes());
    let forged = encode(&Header::new(Algorithm::HS256), &alice, &public).unwrap();
    assert_eq!(with_rsa.check(&forged, NOW_MS), Err(TokenError::Algorithm));
    assert_eq!(
        with_rsa.check(&token(&json!({ "sub": "alice" })), NOW_MS),
        Err(TokenError::Algorithm)
    );
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let payload = part(json!({ "sub": "alice" }));
    let signature = token(&json!({ "sub": "alice" }))
        .rsplit('.')
        .next()
        .unwrap()
        .to_owned();
    for (head, refused) in [
        (json!({ "alg": "none" }), TokenError::Algorithm),
        (json!({ "alg": "None" }), TokenError::Algorithm),
        (json!({ "alg": "RS256" }), TokenError::Algorithm),
        (
            json!({ "alg": "HS256", "crit": ["b64"] }),
            TokenError::Algorithm,
        ),
        (json!({ "typ": "JWT" }), TokenError::Malformed),
        (json!({ "alg": 7 }), TokenError::Malformed),
        (json!(["HS256"]), TokenError::Signature),
    ] {
        for token in [
            format!("{}.{payload}.", part(head.clone())),
            format!("{}.{payload}.{signature}", part(head.clone())),
        ] {
            let outcome = with_secret().check(&token, NOW_MS);
            assert!(
                outcome == Err(refused.clone()) || outcome == Err(TokenError::Malformed),
                "{head}: {outcome:?}"
            );
        }
    }
    // A published key set contains no secrets.
    let secret =
        json!({ "keys": [{ "kty": "oct", "k": URL_SAFE_NO_PAD.encode(SECRET) }] }).to_string();
    assert!(KeySet::jwks(secret.as_bytes(), false).unwrap().is_empty());
    let of_file = verifier(KeySet::jwks(secret.as_bytes(), true).unwrap());
    assert!(
        of_file
            .check(&token(&json!({ "sub": "alice" })), NOW_MS)
            .is_ok()
    );
}

#[test]
fn what_is_wrong_with_a_token_is_told_apart() {
    let seconds = NOW_MS / 1000;
    let mut strict = settings(KeySet::secret(SECRET).unwrap());
    strict.audience = vec![String::from("chat"), String::from("web")];
    strict.issuer = vec![String::from("https://id.example.com")];
    let strict = with(strict);
    let good = json!({ "sub": "a", "aud": ["x", "web"], "iss": "https://id.example.com", "exp": seconds + 1, "nbf": seconds });
    assert!(strict.check(&token(&good), NOW_MS).is_ok());
    let but = |claim: &str, value: Value| {
        let mut changed = good.clone();
        changed[claim] = value;
        strict.check(&token(&changed), NOW_MS).unwrap_err().reason()
    };
    for (claim, value, reason) in [
        ("aud", json!("other"), "audience"),
        ("aud", json!([]), "audience"),
        ("aud", Value::Null, "claim"),
        ("iss", json!("https://evil.example.com"), "issuer"),
        ("iss", json!(7), "claim"),
        ("exp", json!(seconds - 6), "expired"),
        ("exp", json!("soon"), "claim"),
        ("exp", json!(-1), "expired"),
        ("nbf", json!(seconds + 6), "not_yet_valid"),
        ("nbf", json!({}), "claim"),
        ("sub", Value::Null, "claim"),
        ("sub", json!(""), "claim"),
        ("sub", json!("a\u{0}"), "claim"),
        ("sub", json!("x".repeat(USER_BYTES_MAX + 1)), "claim"),
        ("device", json!(1), "claim"),
        ("device", json!("x".repeat(129)), "claim"),
        ("meta", json!([]), "claim"),
        ("meta", json!({ "x": "y".repeat(5000) }), "claim"),
        ("topics", json!({}), "claim"),
        ("topics", json!([""]), "claim"),
        ("subscribe", json!(vec!["x"; 257]), "claim"),
        ("policy", json!("best"), "claim"),
        ("per", json!("device"), "claim"),
        ("max", json!(0), "claim"),
    ] {
        assert_eq!(but(claim, value.clone()), reason, "{claim} {value}");
    }
    let mut tampered = token(&good);
    let last = tampered.pop().unwrap();
    // Some bits of the last character have no effect, so the test changes one in the middle.
    tampered.push(last);
    let middle = tampered.len() - 10;
    let other = if tampered.as_bytes()[middle] == b'A' {
        "B"
    } else {
        "A"
    };
    tampered.replace_range(middle..=middle, other);
    assert_eq!(strict.check(&tampered, NOW_MS), Err(TokenError::Signature));
    let elsewhere = Minter::secret(b"another secret that is long enough", None)
        .unwrap()
        .mint(&claims(&good));
    assert_eq!(strict.check(&elsewhere, NOW_MS), Err(TokenError::Signature));
    let long = token(&json!({ "sub": "a", "meta": { "x": "y".repeat(TOKEN_BYTES_MAX) } }));
    assert_eq!(strict.check(&long, NOW_MS), Err(TokenError::TooLarge));
    for refused in [
        TokenError::Malformed,
        TokenError::Signature,
        TokenError::Expired,
        TokenError::Missing,
    ] {
        assert!(!refused.to_string().is_empty() && !refused.is_temporary());
    }
}

#[test]
fn a_token_for_somebody_else_is_refused_whoever_this_gateway_is() {
    let with_audience = |own: &[&str]| {
        let audience = own.iter().map(ToString::to_string).collect();
        with(Settings {
            audience,
            ..settings(KeySet::secret(SECRET).unwrap())
        })
    };
    for (own, claims, outcome) in [
        // Without a configured audience no `aud` means this gateway. For example, all projects of
        // Firebase share one key set.
        (
            &[][..],
            json!({ "aud": "other-project" }),
            Err(TokenError::NoAudience),
        ),
        (
            &[],
            json!({ "aud": ["a", "b"] }),
            Err(TokenError::NoAudience),
        ),
        (&[], json!({ "aud": [] }), Ok(())),
        (&[], json!({}), Ok(())),
        (&["chat"], json!({ "aud": ["x", "chat"] }), Ok(())),
        (
            &["chat"],
            json!({ "aud": "other" }),
            Err(TokenError::Audience),
        ),
        // Access tokens of Cognito.
        (
            &["app-1"],
            json!({ "client_id": "app-1", "token_use": "access" }),
            Ok(()),
        ),
        (
            &["app-1"],
            json!({ "client_id": "app-2", "token_use": "access" }),
            Err(TokenError::Audience),
        ),
        (
            &["app-1"],
            json!({ "client_id": "app-1", "aud": "other" }),
            Err(TokenError::Audience),
        ),
        (&[ANY_AUDIENCE], json!({ "aud": "other" }), Ok(())),
        (&[ANY_AUDIENCE], json!({}), Ok(())),
    ] {
        let mut claims = claims;
        claims["sub"] = json!("alice");
        assert_eq!(
            with_audience(own).check(&token(&claims), NOW_MS).map(drop),
            outcome,
            "{own:?} {claims}"
        );
    }
    assert_eq!(
        grant(&json!({ "sub": "a", "aud": 7 }))
            .unwrap_err()
            .reason(),
        "claim"
    );
    assert!(
        TokenError::NoAudience
            .to_string()
            .contains("--client-token-audience")
    );
}

#[test]
fn the_name_of_a_user_is_never_a_pattern() {
    for (user, inbox, subscribe) in [
        ("alice", "inbox:alice", json!("inbox:{user}")),
        (
            "*@example.com",
            "inbox:*@example.com",
            json!(["inbox:{user}"]),
        ),
        // From an issuer that does not know the placeholder, with and without an escape.
        (
            "*@example.com",
            "inbox:*@example.com",
            json!("inbox:*@example.com"),
        ),
        (
            "*@example.com",
            "inbox:*@example.com",
            json!(r"inbox:\*@example.com"),
        ),
        ("*", "inbox:*", json!("inbox:*")),
    ] {
        let rights = grant(&json!({ "sub": user, "subscribe": subscribe, "topics": "of:{user}" }))
            .unwrap()
            .rights;
        assert!(
            rights.may_subscribe(inbox) && rights.may_subscribe(&format!("of:{user}")),
            "{user} {subscribe}"
        );
        assert!(
            !rights.may_subscribe("inbox:bob@example.com"),
            "{user} {subscribe}"
        );
    }
    let others = grant(&json!({ "sub": "*@example.com", "subscribe": "room:*" }))
        .unwrap()
        .rights;
    assert!(
        others.may_subscribe("room:7"),
        "a pattern without the name is one"
    );
}

#[test]
fn the_newer_name_of_an_algorithm_means_the_same() {
    let pair = ed25519(1);
    let key = EncodingKey::from_ed_pem(pair.private_pem.as_bytes()).unwrap();
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let signed = format!(
        "{}.{}",
        part(json!({ "alg": "Ed25519" })),
        part(json!({ "sub": "alice", "exp": NOW_MS / 1000 + 60 }))
    );
    let token = format!(
        "{signed}.{}",
        crypto::sign(signed.as_bytes(), &key, Algorithm::EdDSA).unwrap()
    );
    let mut jwk = pair.jwk.clone();
    for name in ["Ed25519", "EdDSA"] {
        jwk["alg"] = json!(name);
        let of_set =
            verifier(KeySet::jwks(json!({ "keys": [jwk] }).to_string().as_bytes(), false).unwrap());
        let of_file = verifier(KeySet::public_pem(pair.public_pem.as_bytes()).unwrap());
        for verifier in [of_set, of_file] {
            assert_eq!(
                &*verifier.check(&token, NOW_MS).unwrap().user,
                "alice",
                "{name}"
            );
        }
    }
    assert!(Minter::private_pem(pair.private_pem.as_bytes(), Some("Ed25519")).is_ok());
}

#[test]
fn a_little_difference_of_clocks_is_put_up_with() {
    let seconds = NOW_MS / 1000;
    let ends = |exp: f64| grant(&json!({ "sub": "a", "exp": exp })).map(|grant| grant.expires_ms);
    assert_eq!(ends(seconds as f64 + 60.5), Ok(Some(NOW_MS + 60_500)));
    // A client that comes a little late stays until the end of the leeway.
    assert_eq!(ends(seconds as f64 - 3.0), Ok(Some(NOW_MS + 2_000)));
    assert_eq!(ends(seconds as f64 - 5.0), Err(TokenError::Expired));
    assert!(matches!(ends(1e300), Err(TokenError::Claim { .. })));
    assert!(grant(&json!({ "sub": "a", "nbf": seconds + 5, "iat": seconds + 60 })).is_ok());
    let soon = grant(&json!({ "sub": "a", "nbf": seconds + 20 })).unwrap_err();
    assert!(
        soon == TokenError::ValidSoon && soon.is_temporary(),
        "its bearer comes back"
    );
    assert_eq!(
        grant(&json!({ "sub": "a", "nbf": seconds + 60 })),
        Err(TokenError::NotYetValid)
    );
}

#[test]
fn claims_become_what_is_granted() {
    let all = grant(&json!({
        "sub": 42, "device": "web", "meta": { "name": "Al" }, "topics": ["news"], "subscribe": ["room:*", "news"],
        "policy": "newest_wins", "per": "device", "handover": "immediate", "unknown": [1],
    }));
    let all = all.unwrap();
    assert_eq!(
        (&*all.user, all.device.as_deref(), all.meta.as_deref()),
        ("42", Some("web"), Some(r#"{"name":"Al"}"#))
    );
    assert_eq!(
        all.policy,
        Some(Policy::NewestWins {
            per: Per::Device,
            handover: Handover::Immediate
        })
    );
    let rights = all.rights;
    assert_eq!(rights.topics, [Arc::from("news")]);
    assert!(
        rights.may_subscribe("room:7")
            && rights.may_subscribe("news")
            && !rights.may_subscribe("newsroom")
    );
    let little = grant(&json!({ "sub": "a", "max": 3, "subscribe": "room:7" })).unwrap();
    assert_eq!(
        little.policy,
        Some(Policy::Multi {
            max: 3,
            per: Per::User
        })
    );
    assert!(little.rights.may_subscribe("room:7"));
    assert!(
        !grant(&json!({ "sub": "a" }))
            .unwrap()
            .rights
            .may_subscribe("room:7"),
        "without the claim, nothing"
    );
    let mut by_name = settings(KeySet::secret(SECRET).unwrap());
    by_name.user_claim = String::from("uid");
    let by_name = with(by_name);
    assert_eq!(
        &*by_name
            .check(&token(&json!({ "sub": "a", "uid": "b" })), NOW_MS)
            .unwrap()
            .user,
        "b"
    );
    assert_eq!(
        by_name
            .check(&token(&json!({ "sub": "a" })), NOW_MS)
            .unwrap_err()
            .reason(),
        "claim"
    );
}

#[test]
fn of_a_set_only_what_can_check_tokens_is_taken() {
    let good = p256(1);
    let short = json!({ "kty": "OKP", "crv": "Ed25519", "x": "AAAA" });
    let mut for_encryption = ed25519(1).jwk;
    for_encryption["use"] = json!("enc");
    let mut off_curve = p256(2).jwk;
    off_curve["x"] = off_curve["y"].clone();
    let weak = json!({ "kty": "RSA", "e": "AQAB", "n": URL_SAFE_NO_PAD.encode([0xff; 128]) });
    let unusable = vec![
        short,
        for_encryption,
        off_curve,
        weak,
        json!({ "kty": "AKP" }),
        json!(7),
    ];
    let only_unusable = json!({ "keys": unusable }).to_string();
    assert!(
        KeySet::jwks(only_unusable.as_bytes(), false)
            .unwrap()
            .is_empty()
    );
    assert!(matches!(
        KeySet::jwks(only_unusable.as_bytes(), true),
        Err(KeyError::Unusable(_))
    ));
    let with_good = [unusable, vec![good.jwk.clone()]].concat();
    let set = json!({ "keys": with_good }).to_string();
    assert_eq!(KeySet::jwks(set.as_bytes(), false).unwrap().len(), 1);
    let many = json!({ "keys": vec![good.jwk; 33] }).to_string();
    assert_eq!(
        KeySet::jwks(many.as_bytes(), false).unwrap_err(),
        KeyError::TooMany(33)
    );
    assert!(matches!(KeySet::jwks(b"{", false), Err(KeyError::Jwks(_))));
}

/// HTTP server with a replaceable key set, which counts its requests.
struct Issuer {
    url: String,
    set: Arc<Mutex<(StatusCode, String)>>,
    asked: Arc<Mutex<u32>>,
    _tasks: JoinSet<()>,
}

impl Issuer {
    async fn start(set: String) -> Self {
        let set = Arc::new(Mutex::new((StatusCode::OK, set)));
        let asked = Arc::new(Mutex::new(0));
        let shown = Arc::clone(&set);
        let counted = Arc::clone(&asked);
        let router = Router::new().route(
            "/jwks",
            get(move || {
                *counted.lock().unwrap() += 1;
                let answer = shown.lock().unwrap().clone();
                async move { answer }
            }),
        );
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/jwks", listener.address());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            serve(
                listener,
                router,
                ServeLimits::default(),
                CancellationToken::new(),
            )
            .await
        });
        Self {
            url,
            set,
            asked,
            _tasks: tasks,
        }
    }

    fn show(&self, status: StatusCode, set: String) {
        *self.set.lock().unwrap() = (status, set);
    }

    fn asked(&self) -> u32 {
        *self.asked.lock().unwrap()
    }

    /// Creates a verifier with the keys of this server, and with this minimum pause between reads.
    fn verifier(&self, pause_min: Duration, tasks: &mut JoinSet<()>) -> Arc<Verifier> {
        let mut settings = settings(KeySet::secret(SECRET).unwrap());
        let at = JwksLocation::Url(self.url.clone());
        settings.jwks = Some(JwksSource {
            at,
            refresh: Duration::from_secs(3600),
        });
        let verifier = Arc::new(with(settings).pausing(pause_min));
        let keeper = Arc::clone(&verifier);
        tasks.spawn(async move { keeper.keep_keys().await });
        verifier
    }
}

fn signed(pair: &keys::TestKeyPair, id: &str) -> String {
    let minter = Minter::private_pem(pair.private_pem.as_bytes(), None)
        .unwrap()
        .key_id(Some(id.to_owned()));
    minter.mint(&claims(
        &json!({ "sub": "alice", "exp": clock::wall_ms() / 1000 + 60 }),
    ))
}

/// Repeats the check until the outcome is as expected, within the time limit of tests.
async fn until(verifier: &Verifier, token: &str, is: impl Fn(&Result<Grant, TokenError>) -> bool) {
    let reached = tokio::time::timeout(patience(), async {
        while !is(&verifier.verify(token).await) {
            tokio::task::yield_now().await;
        }
    });
    reached.await.expect("it comes to that");
}

#[tokio::test]
async fn new_keys_are_found_by_tokens_that_name_them_and_old_ones_stay_while_the_issuer_is_away() {
    let old = p256(1);
    let new = ed25519(2);
    let issuer = Issuer::start(jwks(&[("old", &old)])).await;
    let mut tasks = JoinSet::new();
    let verifier = issuer.verifier(Duration::from_millis(20), &mut tasks);
    // The first check waits for the keys.
    assert_eq!(
        verifier
            .verify(&signed(&old, "old"))
            .await
            .map(|grant| grant.user),
        Ok("alice".into())
    );
    until(&verifier, &signed(&new, "new"), |outcome| {
        *outcome == Err(TokenError::UnknownKey)
    })
    .await;
    issuer.show(StatusCode::OK, jwks(&[("old", &old), ("new", &new)]));
    until(&verifier, &signed(&new, "new"), Result::is_ok).await;
    // An invalid answer of the issuer does not remove the known keys.
    for (status, nonsense) in [
        (StatusCode::INTERNAL_SERVER_ERROR, jwks(&[("old", &old)])),
        (StatusCode::OK, String::from("<html>")),
        (StatusCode::OK, " ".repeat(300 << 10)),
    ] {
        issuer.show(status, nonsense);
        let before = issuer.asked();
        until(&verifier, &signed(&new, "unknown"), |_| {
            issuer.asked() > before
        })
        .await;
        assert!(verifier.verify(&signed(&new, "new")).await.is_ok());
    }
    // A key that was removed from the set is no longer accepted.
    issuer.show(StatusCode::OK, jwks(&[("new", &new)]));
    until(&verifier, &signed(&new, "unknown"), |_| {
        verifier
            .check(&signed(&old, "old"), clock::wall_ms())
            .is_err()
    })
    .await;
}

#[tokio::test]
async fn strangers_do_not_make_the_issuer_be_asked_all_the_time() {
    let known = p256(1);
    let unknown = p256(2);
    let issuer = Issuer::start(jwks(&[("known", &known)])).await;
    let mut tasks = JoinSet::new();
    let verifier = issuer.verifier(Duration::from_secs(3600), &mut tasks);
    assert!(verifier.verify(&signed(&known, "known")).await.is_ok());
    for n in 0..100 {
        let refused = verifier
            .verify(&signed(&unknown, &format!("guess-{n}")))
            .await;
        assert_eq!(refused, Err(TokenError::KeyPending));
    }
    assert_eq!(issuer.asked(), 1);
}

#[tokio::test]
async fn an_unknown_key_is_final_only_after_a_read_also_beside_a_secret() {
    let old = p256(1);
    let new = p256(2);
    let issuer = Issuer::start(jwks(&[("old", &old)])).await;
    let mut tasks = JoinSet::new();
    let verifier = issuer.verifier(Duration::from_millis(20), &mut tasks);
    verifier.verify(&signed(&old, "old")).await.unwrap();

    issuer.show(StatusCode::SERVICE_UNAVAILABLE, String::new());
    let of_new = signed(&new, "new");
    until(&verifier, &of_new, |outcome| {
        assert_eq!(*outcome, Err(TokenError::KeyPending));
        issuer.asked() > 3
    })
    .await;

    issuer.show(StatusCode::OK, jwks(&[("old", &old), ("new", &new)]));
    until(&verifier, &of_new, |outcome| {
        assert!(outcome.as_ref().err().is_none_or(TokenError::is_temporary));
        outcome.is_ok()
    })
    .await;

    // An empty set revokes all keys, and says nothing about the secret.
    issuer.show(StatusCode::OK, jwks(&[]));
    let is_unknown = |outcome: &Result<_, _>| *outcome == Err(TokenError::UnknownKey);
    until(&verifier, &signed(&new, "other"), is_unknown).await;
    until(&verifier, &of_new, is_unknown).await;

    let forger = Minter::secret(&[b'x'; 32], None)
        .unwrap()
        .key_id(Some("a".into()));
    let forged = forger.mint(&claims(&json!({ "sub": "alice" })));
    assert_eq!(verifier.verify(&forged).await, Err(TokenError::Signature));
}

#[test]
fn a_token_needs_a_plausible_end() {
    let minter = Minter::secret(SECRET, None).unwrap();
    let check = |exp: Value| {
        let claims = json!({ "sub": "alice", "exp": exp });
        with_secret().check(&minter.mint(claims.as_object().unwrap()), NOW_MS)
    };

    let in_days = |days: u64| json!(NOW_MS / 1000 + days * 24 * 3600);
    check(in_days(400)).unwrap();
    for exp in [Value::Null, json!(NOW_MS + 60_000), in_days(401)] {
        assert!(matches!(check(exp), Err(TokenError::Claim { claim, .. }) if claim == "exp"));
    }
}

#[test]
fn the_audience_may_be_the_authorized_party() {
    let verifier = with(Settings {
        audience: vec![String::from("chat")],
        ..settings(KeySet::secret(SECRET).unwrap())
    });
    let check = |claims| verifier.check(&token(&claims), NOW_MS);

    check(json!({ "sub": "a", "azp": "chat" })).unwrap();
    check(json!({ "sub": "a", "azp": "chat", "aud": "account" })).unwrap();
    let other = check(json!({ "sub": "a", "azp": "blog", "aud": "account" }));
    assert_eq!(other, Err(TokenError::Audience));
}

#[tokio::test]
async fn without_any_keys_yet_a_token_is_not_called_wrong() {
    let issuer = Issuer::start(String::new()).await;
    let mut tasks = JoinSet::new();
    let verifier = issuer.verifier(Duration::from_millis(20), &mut tasks);
    let pair = p256(1);
    let refused = verifier.verify(&signed(&pair, "a")).await.unwrap_err();
    assert!(refused == TokenError::NoKeys && refused.is_temporary());
    issuer.show(StatusCode::OK, jwks(&[("a", &pair)]));
    until(&verifier, &signed(&pair, "a"), Result::is_ok).await;
}

#[tokio::test]
async fn a_set_in_a_file_is_read_again_when_it_changes() {
    let old = p256(1);
    let new = p256(2);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), jwks(&[("old", &old)])).unwrap();
    let mut settings = settings(KeySet::default());
    let at = JwksLocation::File(file.path().to_owned());
    settings.jwks = Some(JwksSource {
        at,
        refresh: Duration::from_secs(3600),
    });
    let verifier = Arc::new(with(settings).pausing(Duration::from_millis(20)));
    let keeper = Arc::clone(&verifier);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { keeper.keep_keys().await });
    assert!(verifier.verify(&signed(&old, "old")).await.is_ok());
    std::fs::write(file.path(), jwks(&[("new", &new)])).unwrap();
    until(&verifier, &signed(&new, "new"), Result::is_ok).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort(80, 3000)))]

    #[test]
    fn mangled_tokens_are_refused_and_nothing_panics(
        which in 0..5_usize, at in any::<prop::sample::Index>(), with in any::<u8>(), cut in 0..4_usize, noise in ".{0,40}",
    ) {
        let pairs = [p256(1), p384(1), ed25519(1)];
        let alice = claims(&json!({ "sub": "alice", "topics": ["a"], "meta": {} }));
        let mut keys = KeySet::secret(SECRET).unwrap();
        for pair in &pairs {
            keys.add(KeySet::public_pem(pair.public_pem.as_bytes()).unwrap());
        }
        let verifier = verifier(keys);
        let good = match pairs.get(which) {
            Some(pair) => Minter::private_pem(pair.private_pem.as_bytes(), None).unwrap().mint(&alice),
            None => token(&Value::Object(alice)),
        };
        prop_assert!(verifier.check(&good, NOW_MS).is_ok());
        let mut bytes = good.clone().into_bytes();
        let at = at.index(bytes.len());
        match cut {
            0 => bytes[at] = with,
            1 => bytes.truncate(at),
            2 => drop(bytes.splice(at..at, noise.bytes())),
            _ => bytes = noise.into_bytes(),
        }
        let mangled = String::from_utf8_lossy(&bytes).into_owned();
        if mangled != good {
            let refused = verifier.check(&mangled, NOW_MS);
            prop_assert!(refused.is_err(), "{mangled}");
            let said = refused.unwrap_err().to_string();
            prop_assert!(mangled.len() < 8 || !said.contains(&mangled));
        }
    }
}
