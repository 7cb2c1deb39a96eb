//! Signatures with the secret of an app: HMAC-SHA256 in hexadecimal digits.

use hmac::{Hmac, Mac};
use sha2::Sha256;
use switchboard_directory::{App, Secret};
use switchboard_runtime::clock;
use switchboard_runtime::secrets::is_sealed;

/// Secrets that sign for an app now. One that the directory could not decrypt signs nothing: its
/// text stands in every backup.
pub fn valid_secrets(app: &App) -> impl Iterator<Item = &str> {
    let previous = app
        .previous_secret
        .iter()
        .filter(|(_, until_ms)| clock::wall_ms() < *until_ms)
        .map(|(secret, _)| secret);
    let secrets = [&app.secret].into_iter().chain(previous);
    secrets
        .map(Secret::reveal)
        .filter(|secret| !is_sealed(secret))
}

fn mac(secret: &str, text: &[u8]) -> Hmac<Sha256> {
    let mac =
        Hmac::<Sha256>::new_from_slice(secret.as_bytes()).expect("a key of any length will do");
    mac.chain_update(text)
}

/// Checks that the directory could decrypt the secret of an app.
///
/// # Errors
/// A sentence with the cause and the remedy.
pub fn check_secret(app: &App) -> Result<(), String> {
    if !is_sealed(app.secret.reveal()) {
        return Ok(());
    }
    Err(format!(
        "The secret of the app {0} is encrypted with a cluster secret that the directory nodes do not have. Add the \
         former one to --cluster-secret-file, or run `switchboard apps rotate {0}`",
        app.id
    ))
}

/// Signs a text with the current secret, if that is usable.
pub(crate) fn sign(app: &App, text: &[u8]) -> Option<String> {
    check_secret(app).ok()?;
    Some(hex::encode(
        mac(app.secret.reveal(), text).finalize().into_bytes(),
    ))
}

/// Whether a valid secret of the app has signed the text. The comparison takes constant time.
pub fn is_signed(app: &App, text: &str, signature: &str) -> bool {
    let Ok(signature) = hex::decode(signature) else {
        return false;
    };

    valid_secrets(app).any(|secret| {
        mac(secret, text.as_bytes())
            .verify_slice(&signature)
            .is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_secret_signs_until_its_end() {
        let text = "812.7:private-orders";
        let signature = "2dfce62943861ba30847802ee190405dbee28cc9763dab452f21533324f9a52f";
        let app = App::new("4711", "key-4711", "secret-4711", 0);
        assert_eq!(sign(&app, text.as_bytes()).as_deref(), Some(signature));
        assert!(!is_signed(&app, text, &signature[..62]) && !is_signed(&app, text, ""));
        for (until_ms, is_valid) in [(u64::MAX, true), (1, false)] {
            let previous_secret = Some((app.secret.clone(), until_ms));
            let rotated = App {
                secret: Secret::new("new"),
                previous_secret,
                ..app.clone()
            };
            assert_eq!(is_signed(&rotated, text, signature), is_valid);
        }
    }
}
