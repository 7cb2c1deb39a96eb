//! Encryption of the secrets of webhooks with the cluster secret. The log, snapshots and backups
//! then hold no text that signs requests.

use std::sync::Arc;
use std::time::Duration;

use switchboard_api::signature::{Signer, SigningKeys};
use switchboard_directory::{Command, Directory, Secret};
use switchboard_runtime::clock;
use switchboard_runtime::secrets::{ClusterSecrets, is_sealed};

use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;
use crate::log::url_cipher::UrlCipher;

/// Purpose of the derived encryption keys. A change makes all encrypted secrets unreadable.
pub(crate) const PURPOSE: &str = "webhook secrets";

/// Interval of the search for secrets to encrypt.
const EVERY: Duration = Duration::from_secs(1);

/// Reason why a webhook can't sign its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnusableSecret {
    /// No cluster secret decrypts the secret.
    #[error(
        "the secret of this webhook is encrypted with a cluster secret that this node does not have: add that one to the \
         files of --cluster-secret-file, or register the webhook again"
    )]
    Foreign,
    /// The secret has no valid form. Registration refuses such a secret.
    #[error("the secret can't be used")]
    Invalid,
}

/// Cipher for the secrets of webhooks. Does nothing without a cluster secret.
#[derive(Debug, Clone, Default)]
pub(crate) struct WebhookSecrets(Option<Arc<ClusterSecrets>>);

impl WebhookSecrets {
    pub(crate) fn new(secrets: Option<Arc<ClusterSecrets>>) -> Self {
        Self(secrets)
    }

    /// Whether there is a cluster secret to encrypt with.
    pub(crate) fn can_seal(&self) -> bool {
        self.0.is_some()
    }

    /// Secret to store in place of this one: encrypted with the cluster secret that is in use.
    /// `None` if it is so already, or can't be read.
    pub(crate) fn sealed(&self, secret: &Secret) -> Option<Secret> {
        let cluster = self.0.as_ref()?;
        let text = secret.reveal();

        let keys = if is_sealed(text) {
            cluster
                .open(PURPOSE, text)
                .filter(|opened| !opened.is_current)?
                .text
        } else {
            SigningKeys::of(text).ok()?.to_text()
        };
        Some(Secret::new(cluster.seal(PURPOSE, &keys)))
    }

    /// Signer for the requests of a webhook with this secret, encrypted or not.
    pub(crate) fn signer(&self, secret: &Secret) -> Result<Signer, UnusableSecret> {
        let text = secret.reveal();
        if !is_sealed(text) {
            return Signer::new(text).map_err(|_| UnusableSecret::Invalid);
        }

        let opened = self
            .0
            .as_ref()
            .and_then(|cluster| cluster.open(PURPOSE, text))
            .ok_or(UnusableSecret::Foreign)?;
        SigningKeys::from_text(&opened.text)
            .map(|keys| Signer::with(&keys))
            .ok_or(UnusableSecret::Invalid)
    }

    /// Cipher for the URLs of webhooks.
    pub(crate) fn urls(&self) -> UrlCipher {
        UrlCipher(self.0.clone())
    }

    /// Commands that encrypt the secrets of webhooks from the time before the cluster secret.
    fn seal_commands(&self, directory: &Directory) -> Vec<Command> {
        directory
            .webhooks()
            .filter_map(|(id, known)| {
                let secret = self.sealed(&known.webhook.secret)?;
                Some(Command::SealWebhook { id, secret })
            })
            .collect()
    }

    /// Encrypts all secrets and URLs with the cluster secret that is in use, while this node leads.
    pub(crate) async fn keep_sealed(
        self,
        state: Arc<ReplicatedDirectory>,
        proposals: Proposals,
        leases: Leases,
    ) {
        loop {
            clock::tick(EVERY).await;
            if !self.can_seal() || leases.table().leadership.is_none() {
                continue;
            }

            let mut commands = self.seal_commands(&state.read());
            let seal = |(of, url): (_, &Arc<str>)| {
                Some(Command::SealUrl {
                    of,
                    url: state.urls().sealed(url)?,
                })
            };
            commands.extend(state.read().urls().filter_map(seal));

            for command in commands {
                // The next turn repeats a command that failed.
                if let Err(error) = proposals.propose(command).await {
                    tracing::debug!(%error, "a secret could not be encrypted; it is tried again");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use switchboard_directory::limits::WEBHOOK_SECRET_BYTES_MAX;
    use switchboard_directory::{Entry, Webhook};

    use super::*;

    const FIRST: &str = "first-0123456789abcdef0123456789abcdef";
    const SECOND: &str = "second-0123456789abcdef0123456789abcdef";

    fn with(file: &Path, text: &str) -> WebhookSecrets {
        std::fs::write(file, text).unwrap();
        WebhookSecrets::new(Some(Arc::new(
            ClusterSecrets::read(&[file.to_owned()]).unwrap(),
        )))
    }

    fn signature(signer: &Signer) -> String {
        format!("{:?}", signer.sign("w-1.a", 1, b"{}"))
    }

    #[test]
    fn a_secret_of_any_kind_signs_the_same_when_it_is_encrypted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secrets = with(file.path(), FIRST);
        let encoded = format!("whsec_{}", "TWF5".repeat(62));
        for plain in [
            "s",
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            &encoded,
            &"k".repeat(64),
            &"ä".repeat(128),
        ] {
            let secret = Secret::new(plain);
            let sealed = secrets.sealed(&secret).unwrap();
            let text = sealed.reveal();
            assert!(
                text.len() <= WEBHOOK_SECRET_BYTES_MAX,
                "{plain}: the state refuses {}",
                text.len()
            );
            assert!(
                is_sealed(text) && (plain.len() == 1 || !text.contains(plain)),
                "{text}"
            );
            let signers =
                [&secret, &sealed].map(|secret| signature(&secrets.signer(secret).unwrap()));
            assert_eq!(signers[0], signers[1], "{plain}");
            assert_eq!(
                signers[0],
                signature(&Signer::new(plain).unwrap()),
                "{plain}"
            );
            assert_eq!(secrets.sealed(&sealed), None, "{plain}: it is done");
        }
        assert_eq!(WebhookSecrets::default().sealed(&Secret::new("s")), None);
    }

    #[test]
    fn secrets_follow_the_cluster_secret_and_a_lost_one_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut directory = Directory::new();
        let webhook = |key, secret: Secret| Webhook {
            key,
            url: "http://a/".into(),
            secret,
            types: Vec::new(),
            user: None,
            prefix: None,
        };
        let old = with(file.path(), FIRST)
            .sealed(&Secret::new("old"))
            .unwrap();
        for (revision, secret) in (1..).zip([Secret::new("plain"), old.clone()]) {
            let commands = vec![Command::PutWebhook(webhook(revision, secret))];
            directory.apply(revision, &Entry { at_ms: 1, commands });
        }
        let both = with(file.path(), &format!("{SECOND}\n{FIRST}"));
        let commands = both.seal_commands(&directory);
        assert_eq!(commands.len(), 2);
        directory.apply(3, &Entry { at_ms: 1, commands });
        assert!(both.seal_commands(&directory).is_empty());

        let new = with(file.path(), SECOND);
        let signed = directory
            .webhooks()
            .map(|(_, known)| signature(&new.signer(&known.webhook.secret).unwrap()));
        let expected = ["plain", "old"].map(|secret| signature(&Signer::new(secret).unwrap()));
        assert_eq!(signed.collect::<Vec<_>>(), expected);
        for without in [&new, &WebhookSecrets::default()] {
            let why = without.signer(&old).unwrap_err();
            assert!(why.to_string().contains("--cluster-secret-file"), "{why}");
            assert_eq!(without.sealed(&old), None, "what can't be read stays");
        }
    }
}
