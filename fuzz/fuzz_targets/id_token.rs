//! Reads one line as an issuer's keys, and the rest as an ID token.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_oidc::IssuerKeys;

fuzz_target!(|text: &str| {
    if let Some((keys, token)) = text.split_once('\n')
        && let Ok(keys) = serde_json::from_str::<IssuerKeys>(keys)
        && let Ok(claims) = keys.validate(token, "https://id.example", "tide")
    {
        assert!(claims["sub"].is_string());
    }
});
