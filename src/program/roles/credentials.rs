//! Upkeep of the credentials of a process: reads secrets and certificates again, and warns before a
//! certificate ends.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api::{gauge_sets, telemetry};
use switchboard_directory::KeyHash;
use switchboard_gateway::Settings;
use switchboard_gateway::tokens::KeySet;
use switchboard_runtime::clock;
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::tls::{CertificateFacts, ListenerTls, PeerTls};
use switchboard_runtime::secrets::ClusterSecrets;
use switchboard_runtime::signature::Signer;
use switchboard_runtime::threads;
use tokio::time::Instant;

use crate::shutdown::Reloads;

/// Remaining validity from which on a certificate should have been replaced. Certificates of 90
/// days are usually replaced 30 days before their end.
const WARN_BEFORE_S: u64 = 14 * 24 * 3600;

/// Interval between warnings about the same certificate.
const WARN_EVERY: Duration = Duration::from_secs(24 * 3600);

/// Credentials of a process.
#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    /// Label `process` of the metrics.
    pub(super) process: Arc<str>,
    pub(super) secrets: Option<Arc<ClusterSecrets>>,
    pub(super) peers: Option<Arc<PeerTls>>,
    pub(super) listener: Option<Arc<ListenerTls>>,
    pub(super) token_keys: Option<Reloadable<KeySet>>,
    pub(super) upstream: Option<Reloadable<Signer>>,
    pub(super) metrics_keys: Option<Reloadable<Vec<KeyHash>>>,
}

/// Authority or intermediate certificate, with the setting that names its file.
struct AuthorityCertificate {
    setting: &'static str,
    facts: CertificateFacts,
}

/// Files that could not be read again.
#[derive(Default)]
struct ReloadFailures {
    /// Lines for the log.
    messages: Vec<String>,
    /// Kinds of the files, for the metrics.
    labels: Vec<&'static str>,
}

impl ReloadFailures {
    /// Logs a change of the file with `what`, or records its failure.
    fn record(
        &mut self,
        process: &str,
        label: &'static str,
        what: &str,
        has_changed: Result<bool, impl Display>,
    ) {
        match has_changed {
            Ok(true) => {
                tracing::info!(%process, "the {what} have changed and are used from now on")
            }
            Ok(false) => {}
            Err(error) => {
                let goes_on = "the former contents of that file stay in use";
                self.messages.push(format!(
                    "a file with {what} can't be read again, and {goes_on}: {error}"
                ));
                self.labels.push(label);
            }
        }
    }
}

impl Credentials {
    pub(super) fn of_gateway(settings: &Settings) -> Self {
        Self {
            process: telemetry::process_name("gateway", &settings.id),
            secrets: None,
            peers: settings.tls.clone(),
            listener: settings.api.listener.tls.clone(),
            token_keys: settings.tokens.as_ref().map(|tokens| tokens.keys.clone()),
            upstream: Some(settings.upstream.signer.clone()).filter(Reloadable::has_files),
            metrics_keys: Some(settings.api.metrics_keys.clone()).filter(Reloadable::has_files),
        }
    }

    /// Reads all files again from time to time, and after each signal.
    pub(super) async fn keep_current(self, mut reloads: Reloads) {
        let has_tls = self.peers.is_some() || self.listener.is_some();
        let has_keys =
            self.token_keys.is_some() || self.upstream.is_some() || self.metrics_keys.is_some();
        if self.secrets.is_none() && !has_tls && !has_keys {
            return;
        }

        let mut warned: Option<Instant> = None;
        let mut errors = Vec::new();
        telemetry::credentials_read(&self.process, &[]);

        loop {
            self.report_secrets();

            let is_due = warned.is_none_or(|at| at.elapsed() >= WARN_EVERY);
            let ends_soon = self.report_expiry(is_due);
            if is_due && ends_soon {
                warned = Some(Instant::now());
            }

            let is_asked = reloads.next().await;
            let this = self.clone();
            let fresh = threads::run_blocking(move || this.reload())
                .await
                .unwrap_or_else(|error| vec![error.to_string()]);

            // Without a signal, a file that stays unusable is reported once.
            for error in fresh.iter().filter(|it| is_asked || !errors.contains(*it)) {
                tracing::warn!(process = %self.process, "{error}");
            }
            errors = fresh;
        }
    }

    /// Reads all files again, and returns the errors.
    fn reload(&self) -> Vec<String> {
        let mut failures = ReloadFailures::default();

        if let Some(secrets) = &self.secrets {
            let what = "secrets of the cluster";
            failures.record(&self.process, "cluster_secret", what, secrets.reload());
        }

        if let Some(peers) = &self.peers {
            let label = if peers.secrets().is_some() {
                "cluster_secret"
            } else {
                "peer"
            };
            let what = "credentials for other processes";
            failures.record(&self.process, label, what, peers.reload());

            let closed: BTreeSet<String> = peers
                .close_untrusted()
                .iter()
                .map(ToString::to_string)
                .collect();
            if !closed.is_empty() {
                let why = "streams are closed, because their secret or authority was removed";
                tracing::info!(process = %self.process, peers = ?closed, "{why}");
            }
        }

        if let Some(listener) = &self.listener {
            let what = "certificates of the listeners";
            failures.record(&self.process, "listener", what, listener.reload());
        }

        if let Some(keys) = &self.token_keys {
            let what = "keys for tokens of clients";
            failures.record(&self.process, "client_token", what, keys.reload());
        }

        if let Some(signer) = &self.upstream {
            let what = "secrets for the upstream";
            failures.record(&self.process, "upstream", what, signer.reload());
        }

        if let Some(keys) = &self.metrics_keys {
            failures.record(
                &self.process,
                "metrics_key",
                "keys for metrics",
                keys.reload(),
            );
        }

        telemetry::credentials_read(&self.process, &failures.labels);
        failures.messages
    }

    /// Updates the metric by which processes with different secrets are found.
    fn report_secrets(&self) {
        let secrets = self
            .secrets
            .as_ref()
            .or_else(|| self.peers.as_ref()?.secrets());
        let checksum = secrets.map(|secrets| (Vec::new(), f64::from(secrets.checksum())));
        gauge_sets::replace(
            &self.process,
            "switchboard_cluster_secrets_checksum",
            checksum,
        );
    }

    fn authorities(&self) -> Vec<AuthorityCertificate> {
        let peers = self.peers.as_deref();
        let listener = self.listener.as_deref();
        let files = [
            ("peer-ca-file", peers.map(PeerTls::authorities)),
            ("peer-cert-file", peers.map(PeerTls::issuers)),
            ("tls-cert-file", listener.map(ListenerTls::issuers)),
        ];

        let mut authorities = Vec::new();
        for (setting, certificates) in files {
            for facts in certificates.into_iter().flatten() {
                authorities.push(AuthorityCertificate { setting, facts });
            }
        }
        authorities
    }

    /// Updates the metrics of the ends of all certificates. Returns whether one ends soon, and logs
    /// it if `warns`.
    fn report_expiry(&self, warns: bool) -> bool {
        let own = self.peers.iter().filter_map(|peers| peers.facts());
        let own: Vec<CertificateFacts> = own
            .chain(self.listener.iter().flat_map(|tls| tls.facts()))
            .collect();
        let ends = own.iter().map(|facts| {
            let labels = vec![("certificate", facts.name().to_owned())];
            (labels, facts.until_s as f64)
        });
        gauge_sets::replace(
            &self.process,
            "switchboard_certificate_expiry_timestamp_seconds",
            ends,
        );

        let authorities = self.authorities();
        let ends = authorities.iter().map(|authority| {
            let labels = vec![
                ("authority", authority.facts.subject.clone()),
                ("setting", authority.setting.to_owned()),
            ];
            (labels, authority.facts.until_s as f64)
        });
        gauge_sets::replace(
            &self.process,
            "switchboard_authority_expiry_timestamp_seconds",
            ends,
        );

        let soon_s = clock::wall_ms() / 1000 + WARN_BEFORE_S;
        let of_authorities = authorities.iter().map(|authority| &authority.facts);
        let all = own.iter().chain(of_authorities);
        let ending: Vec<_> = all.filter(|facts| facts.until_s < soon_s).collect();
        if warns {
            for facts in &ending {
                let certificate = facts.name();
                let until = clock::rfc3339(facts.until_s * 1000);
                tracing::warn!(
                    %certificate,
                    %until,
                    "a certificate ends soon, or has ended; replace its file"
                );
            }
        }
        !ending.is_empty()
    }
}
