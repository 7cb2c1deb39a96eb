//! Credentials of the clients of a load test: tokens that it creates, or none.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use switchboard_gateway::tokens::{Minter, Settings};

use super::super::token::{self, MintArgs, SecretArgs};
use super::super::{CommandError, OutputOptions};

/// Lifetime of the tokens: longer than any test.
const LIFETIME: Duration = Duration::from_secs(3600);

/// Keys for tokens of the clients. Gateways without client authentication need none.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Client tokens")]
pub struct CredentialsArgs {
    /// Secret that the gateways have.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Private key that signs tokens, in PEM, as an alternative to a secret
    #[arg(long, value_name = "FILE")]
    pub token_key_file: Option<PathBuf>,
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
}

/// Creator of tokens, if the gateways need any.
pub(super) enum Credentials {
    None,
    Tokens {
        minter: Box<Minter>,
        args: Box<MintArgs>,
    },
}

impl Credentials {
    pub(super) fn new(args: &CredentialsArgs, app: Option<&str>) -> Result<Self, CommandError> {
        let CredentialsArgs {
            secret,
            token_key_file,
            audience,
            issuer,
            user_claim,
        } = args.clone();
        if secret.secret_file.is_empty() && secret.secret.is_none() && token_key_file.is_none() {
            return Ok(Self::None);
        }

        let args = MintArgs {
            presence: Vec::new(),
            publish: Vec::new(),
            user: String::new(),
            app: app.map(str::to_owned),
            device: None,
            topics: Vec::new(),
            subscribe: Vec::new(),
            expires: LIFETIME,
            claims: None,
            audience,
            issuer,
            user_claim,
            key_file: token_key_file,
            key_id: None,
            algorithm: None,
            secret,
            output: OutputOptions::default(),
        };
        Ok(Self::Tokens {
            minter: Box::new(token::minter(&args)?),
            args: Box::new(args),
        })
    }

    /// Token of a user.
    pub(super) fn token(&self, user: &str) -> Result<Option<String>, CommandError> {
        let Self::Tokens { minter, args } = self else {
            return Ok(None);
        };

        let args = MintArgs {
            user: user.to_owned(),
            ..MintArgs::clone(args)
        };
        Ok(Some(minter.mint(&token::claims(&args)?)))
    }
}
