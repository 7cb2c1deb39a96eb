//! `switchboard token`: creates and checks tokens of clients, without a cluster.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use humantime::format_duration;
use serde_json::{Map, Value, json};
use switchboard_gateway::tokens::{
    ANY_AUDIENCE, Grant, JwksLocation, KeySet, Minter, Secret, Settings, TOKEN_BYTES_MAX,
    TOKEN_LIFE_MS_MAX, TokenError, Verifier,
};
use switchboard_runtime::clock;
use switchboard_runtime::net::read_text;
use switchboard_runtime::secret_file::SecretFile;
use switchboard_wire::http::InApp;

use super::print::{self, or_none};
use super::{CommandError, Exit, OutputOptions};

/// Maximum length of a token read from stdin. A gateway refuses much shorter ones.
const READ_MAX: u64 = 4 * TOKEN_BYTES_MAX as u64;

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard token mint --user alice --secret-file token.secret
  switchboard token mint --user alice --subscribe 'room:*' --expires 10m --key-file private.pem
  switchboard token verify "$TOKEN" --secret-file token.secret"#;

/// Arguments of `token`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct TokenArgs {
    /// Subcommand.
    #[command(subcommand)]
    pub verb: TokenVerb,
}

/// Subcommands of `token`.
#[derive(Debug, Clone, Subcommand)]
pub enum TokenVerb {
    /// Create a token and print it. Gateways with the same key accept it
    Mint(Box<MintArgs>),
    /// Check a token as a gateway does, and show its rights. Exit code 1 means that a gateway
    /// refuses it, with the reason on stderr
    Verify(Box<VerifyArgs>),
}

/// Arguments of `token mint`.
#[derive(Debug, Clone, Args)]
pub struct MintArgs {
    /// User of the token
    #[arg(long)]
    pub user: String,
    /// App of the user
    #[arg(long, value_name = "ID", env = "SWITCHBOARD_APP", value_parser = super::options::app_id)]
    pub app: Option<String>,
    /// Device of the user
    #[arg(long)]
    pub device: Option<String>,
    /// Topic of the connection from its start; repeatable
    #[arg(long = "topic", value_name = "T")]
    pub topics: Vec<String>,
    /// Topics that the client may subscribe to: * matches any characters, {user} is the user;
    /// repeatable
    #[arg(long = "subscribe", value_name = "PATTERN")]
    pub subscribe: Vec<String>,
    /// Topics that the client may publish to, as patterns like those of --subscribe; repeatable
    #[arg(long = "publish", value_name = "PATTERN")]
    pub publish: Vec<String>,
    /// Topics whose subscribers the client may see, as patterns; repeatable
    #[arg(long = "presence", value_name = "PATTERN")]
    pub presence: Vec<String>,
    /// Time until the token expires, at most 400 days
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = super::times::duration)]
    pub expires: Duration,
    /// Further claims: meta, policy, max, …
    #[arg(long, value_name = "JSON")]
    pub claims: Option<String>,
    /// Audience (aud)
    #[arg(
        long,
        value_name = "NAME",
        env = "SWITCHBOARD_CLIENT_TOKEN_AUDIENCE",
        value_delimiter = ','
    )]
    pub audience: Vec<String>,
    /// Issuer (iss)
    #[arg(
        long,
        value_name = "NAME",
        env = "SWITCHBOARD_CLIENT_TOKEN_ISSUER",
        value_delimiter = ','
    )]
    pub issuer: Vec<String>,
    /// Claim that contains the user
    #[arg(long, value_name = "CLAIM", env = "SWITCHBOARD_CLIENT_TOKEN_USER_CLAIM", default_value = Settings::default().user_claim)]
    pub user_claim: String,
    /// Private key that signs the token, in PEM (PKCS#8): RSA, P-256, P-384 or Ed25519
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Name of that key in a key set (kid)
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,
    /// HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA (also
    /// called Ed25519). By default, the first that fits the key
    #[arg(long)]
    pub algorithm: Option<String>,
    /// Shared secret, as an alternative to a private key.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Output format. A table is the token alone.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Secret that is shared with gateways.
#[derive(Debug, Clone, Args)]
pub struct SecretArgs {
    /// Files with the secret of the gateways or of the app. The first secret signs
    #[arg(
        long,
        value_name = "FILE",
        env = "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        value_delimiter = ','
    )]
    pub secret_file: Vec<PathBuf>,
    /// The secret itself. Prefer the environment variable, because other users of this machine can
    /// read flags
    #[arg(
        long,
        env = "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_KEY",
        hide_env_values = true,
        hide_default_value = true
    )]
    pub secret: Option<Secret>,
}

/// Arguments of `token verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// Token to check. - reads it from stdin, which hides it from other users of this machine
    #[arg(value_name = "TOKEN")]
    pub token: String,
    /// Shared secret.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Files with public keys, in PEM
    #[arg(
        long,
        value_name = "FILE",
        env = "SWITCHBOARD_CLIENT_TOKEN_PUBLIC_KEY_FILE",
        value_delimiter = ','
    )]
    pub key_file: Vec<PathBuf>,
    /// File with a JSON Web Key Set
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_CLIENT_TOKEN_JWKS_FILE")]
    pub jwks_file: Option<PathBuf>,
    /// URL of a JSON Web Key Set
    #[arg(long, value_name = "URL", env = "SWITCHBOARD_CLIENT_TOKEN_JWKS_URL")]
    pub jwks_url: Option<String>,
    /// Accept only tokens for one of these audiences (aud); * is any. By default, only tokens
    /// without an audience are accepted
    #[arg(
        long,
        value_name = "NAME",
        env = "SWITCHBOARD_CLIENT_TOKEN_AUDIENCE",
        value_delimiter = ','
    )]
    pub audience: Vec<String>,
    /// Accept only tokens from one of these issuers (iss)
    #[arg(
        long,
        value_name = "NAME",
        env = "SWITCHBOARD_CLIENT_TOKEN_ISSUER",
        value_delimiter = ','
    )]
    pub issuer: Vec<String>,
    /// Claim that contains the user
    #[arg(long, value_name = "CLAIM", env = "SWITCHBOARD_CLIENT_TOKEN_USER_CLAIM", default_value = Settings::default().user_claim)]
    pub user_claim: String,
    /// Tolerated difference between the clocks of the token issuer and of this machine
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_CLIENT_TOKEN_LEEWAY", default_value = format_duration(Settings::default().leeway).to_string(), value_parser = super::times::duration)]
    pub leeway: Duration,
    /// Output format.
    #[command(flatten)]
    pub output: OutputOptions,
}

pub(super) async fn run(args: &TokenArgs) -> Result<(), CommandError> {
    match &args.verb {
        TokenVerb::Mint(args) => mint(args),
        TokenVerb::Verify(args) => verify(args).await,
    }
}

fn mint(args: &MintArgs) -> Result<(), CommandError> {
    let minter = minter(args)?.key_id(args.key_id.clone());
    let claims = claims(args)?;
    print::warn_of_patterns(&args.topics);

    let refused =
        |refused: TokenError| usage(format!("a gateway would refuse this token: {refused}"));
    Grant::read(claims.clone(), &args.user_claim).map_err(refused)?;

    let token = minter.mint(&claims);
    if token.len() > TOKEN_BYTES_MAX {
        return Err(refused(TokenError::TooLarge));
    }

    if args.output.is_text() {
        return print::line(token.as_bytes());
    }
    args.output
        .value(&json!({ "token": token, "algorithm": minter.algorithm(), "claims": claims }))
}

pub(super) fn minter(args: &MintArgs) -> Result<Minter, CommandError> {
    let algorithm = args.algorithm.as_deref();
    if let Some(path) = &args.key_file {
        let pem = read_text(path).map_err(|error| usage(format!("--key-file: {error}")))?;
        return Minter::private_pem(pem.as_bytes(), algorithm)
            .map_err(|error| unusable("key-file", path, error));
    }

    if let Some(path) = args.secret.secret_file.first() {
        let secrets = SecretFile::of_several(path).read();
        let secrets = secrets.map_err(|error| usage(format!("--secret-file: {error}")))?;
        return Minter::secret(secrets[0].as_bytes(), algorithm)
            .map_err(|error| unusable("secret-file", path, error));
    }

    let secret = args.secret.secret.as_ref().ok_or_else(|| {
        usage(String::from(
            "nothing to sign with: give --key-file, a private key, or --secret-file, what gateways have",
        ))
    })?;
    Minter::secret(secret.reveal().as_bytes(), algorithm)
        .map_err(|error| usage(format!("the secret can't be used: {error}")))
}

pub(super) fn claims(args: &MintArgs) -> Result<Map<String, Value>, CommandError> {
    let further = args.claims.as_deref().unwrap_or("{}");
    let mut claims: Map<String, Value> = serde_json::from_str(further)
        .map_err(|error| usage(format!("--claims is no JSON object: {error}")))?;

    if clock::millis(args.expires) > TOKEN_LIFE_MS_MAX {
        return Err(usage(String::from(
            "--expires: gateways accept at most 400 days",
        )));
    }

    // A logout revokes a token of the same second unless `iat` shows that it is newer.
    let now = Duration::from_millis(clock::wall_ms());
    let now_s = now.as_secs();
    claims.insert(args.user_claim.clone(), json!(args.user));
    claims
        .entry("iat")
        .or_insert_with(|| json!(now.as_secs_f64()));
    claims.insert(
        String::from("exp"),
        json!(now_s.saturating_add(args.expires.as_secs())),
    );
    if let Some(app) = &args.app {
        claims.insert(String::from("app"), json!(app));
    }
    if let Some(device) = &args.device {
        claims.insert(String::from("device"), json!(device));
    }

    // `*` configures gateways that accept any audience. It is not an audience itself.
    let audience = args
        .audience
        .iter()
        .filter(|name| *name != ANY_AUDIENCE)
        .cloned()
        .collect();
    let rights = [
        ("topics", &args.topics),
        ("subscribe", &args.subscribe),
        ("publish", &args.publish),
        ("presence", &args.presence),
    ];
    for (name, texts) in rights.into_iter().chain([("aud", &audience)]) {
        if !texts.is_empty() {
            claims.insert(name.to_owned(), json!(texts));
        }
    }
    if let Some(issuer) = args.issuer.first() {
        claims.insert(String::from("iss"), json!(issuer));
    }

    Ok(claims)
}

async fn verify(args: &VerifyArgs) -> Result<(), CommandError> {
    let settings = settings(args).await?;
    let token = match args.token.as_str() {
        "-" => token_from_stdin()?,
        token => token.to_owned(),
    };

    let verified = Verifier::new(settings, &"token verify".into())
        .verify(token.trim())
        .await;
    if !args.output.is_text() {
        let shown = match &verified {
            Ok(grant) => described(grant),
            Err(refused) => {
                json!({
                    "valid": false,
                    "reason": refused.reason(),
                    "message": refused.to_string(),
                })
            }
        };
        args.output.value(&shown)?;
    }

    let grant = verified.map_err(|refused| {
        let here = if refused == TokenError::NoAudience {
            ", which is --audience here"
        } else {
            ""
        };
        CommandError::new(Exit::Failed, format!("{refused}{here}"))
    })?;
    if args.output.is_text() {
        show(&grant)
    } else {
        Ok(())
    }
}

fn token_from_stdin() -> Result<String, CommandError> {
    let stdin = std::io::stdin().lock().take(READ_MAX);
    std::io::read_to_string(stdin).map_err(|error| {
        CommandError::new(
            Exit::Failed,
            format!("can't read the token from stdin: {error}"),
        )
    })
}

async fn settings(args: &VerifyArgs) -> Result<Settings, CommandError> {
    let mut keys = KeySet::default();
    for path in &args.secret.secret_file {
        let of_file = KeySet::of_file(&SecretFile::of_several(path));
        keys.add(of_file.map_err(|error| usage(format!("--secret-file: {error}")))?);
    }
    if let Some(secret) = &args.secret.secret {
        let of_secret = KeySet::shared(secret.reveal());
        keys.add(of_secret.map_err(|error| usage(format!("the secret can't be used: {error}")))?);
    }

    for path in &args.key_file {
        let pem = read_text(path).map_err(|error| usage(format!("--key-file: {error}")))?;
        keys.add(
            KeySet::public_pem(pem.as_bytes())
                .map_err(|error| unusable("key-file", path, error))?,
        );
    }

    let of_file = args
        .jwks_file
        .clone()
        .map(|path| ("jwks-file", JwksLocation::File(path)));
    let of_url = args
        .jwks_url
        .clone()
        .map(|url| ("jwks-url", JwksLocation::Url(url)));
    for (flag, place) in of_file.into_iter().chain(of_url) {
        let set = place.load().await;
        keys.add(set.map_err(|why| {
            CommandError::new(
                Exit::Failed,
                format!("--{flag} {place} can't be read: {why}"),
            )
        })?);
    }

    if keys.is_empty() {
        return Err(usage(String::from(
            "nothing to check it with: give --secret-file, --key-file, --jwks-file or --jwks-url",
        )));
    }

    Ok(Settings {
        keys: keys.into(),
        audience: args.audience.clone(),
        issuer: args.issuer.clone(),
        user_claim: args.user_claim.clone(),
        leeway: args.leeway,
        ..Settings::default()
    })
}

fn described(grant: &Grant) -> Value {
    let meta: Option<Value> = grant
        .meta
        .as_deref()
        .and_then(|meta| serde_json::from_str(meta).ok());
    let rights = &grant.rights;

    let described = json!({
        "valid": true,
        "user": &*grant.user,
        "device": grant.device.as_deref(),
        "expires_at": grant.expires_ms.map(clock::rfc3339),
        "topics": rights.topics.iter().map(|topic| &**topic).collect::<Vec<_>>(),
        "subscribe": rights.subscribe.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "publish": rights.publish.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "presence": rights.presence.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "meta": meta,
    });
    json!(InApp::new(grant.app.as_deref(), described))
}

fn show(grant: &Grant) -> Result<(), CommandError> {
    let rights = &grant.rights;
    let listed = |texts: Vec<String>| or_none((!texts.is_empty()).then(|| texts.join(" ")));

    print::facts([
        ("user", grant.user.to_string()),
        ("app", or_none(grant.app.as_deref())),
        ("device", or_none(grant.device.as_deref())),
        (
            "expires",
            grant
                .expires_ms
                .map_or_else(|| String::from("never"), clock::rfc3339),
        ),
        (
            "topics",
            listed(rights.topics.iter().map(ToString::to_string).collect()),
        ),
        (
            "subscribe",
            listed(rights.subscribe.iter().map(ToString::to_string).collect()),
        ),
        (
            "publish",
            listed(rights.publish.iter().map(ToString::to_string).collect()),
        ),
        (
            "presence",
            listed(rights.presence.iter().map(ToString::to_string).collect()),
        ),
        ("meta", or_none(grant.meta.as_deref())),
    ])
}

fn unusable(flag: &str, path: &Path, why: impl std::fmt::Display) -> CommandError {
    usage(format!("--{flag} {} can't be used: {why}", path.display()))
}

fn usage(message: String) -> CommandError {
    CommandError::new(Exit::Usage, message)
}
