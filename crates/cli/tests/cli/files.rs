//! Text files in the encodings of Notepad, PowerShell and old editors, and the limits of their size.

use std::path::Path;

use crate::support::{reserve_address, rollcall, run};

const REGISTRATION: &str =
    "{\"id\": \"web-1\", \"name\": \"übersetzer\", \"url\": \"http://a\", \"owner\": \"ann\"}\n";

/// The text with a byte order mark and Windows' line ends, in UTF-8 and in UTF-16.
fn saved_by_windows(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

fn sign(registration: &Path, key: &Path) -> (Option<i32>, String, String) {
    run(rollcall(&["sign"]).arg(registration).arg("--key").arg(key))
}

#[test]
fn registration_and_key_may_be_utf_8_or_utf_16() {
    let directory = tempfile::tempdir().expect("a directory");
    let (file, key) = (directory.path().join("web.json"), directory.path().join("ann.pem"));
    assert_eq!(run(rollcall(&["sign", "keygen"]).arg(&key)).0, Some(0));
    std::fs::write(&file, REGISTRATION).expect("a file");
    let (code, signed, err) = sign(&file, &key);
    assert_eq!(code, Some(0), "{err}");
    assert!(signed.contains("\"name\": \"übersetzer\""), "{signed}");

    let pem = std::fs::read_to_string(&key).expect("a key");
    for (registration, pem) in saved_by_windows(REGISTRATION).into_iter().zip(saved_by_windows(&pem)) {
        std::fs::write(&file, registration).expect("a file");
        std::fs::write(&key, pem).expect("a file");
        assert_eq!(sign(&file, &key), (Some(0), signed.clone(), String::new()));
    }

    // The file does not say which character this byte means.
    std::fs::write(&file, b"{\n\"name\": \"\xfcbersetzer\"}").expect("a file");
    let (code, _, err) = sign(&file, &key);
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("web.json: line 2 is not UTF-8 (byte 0xFC): save the file as UTF-8"), "{err}");
}

#[test]
fn audit_log_may_be_utf_16() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("audit.jsonl");
    let record = |id: &str| {
        format!("{{\"timestamp\":\"2026-01-01T00:00:00Z\",\"action\":\"register\",\"id\":\"{id}\",\"revision\":1}}\n")
    };
    for saved in saved_by_windows(&[record("a"), record("b")].concat()) {
        std::fs::write(&file, saved).expect("a file");
        let (code, out, err) = run(rollcall(&["audit"]).arg(&file));
        assert_eq!((code, err.as_str(), out.lines().count()), (Some(0), "", 2), "{out}");
    }
}

#[test]
fn large_file_is_refused_by_its_limit() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(300 << 20).expect("a file with a hole");
    let path = file.path().to_str().expect("UTF-8");
    let (endpoint, _reserved) = reserve_address();
    for (line, limit) in [
        ("--token-file FILE status", "1 MiB"),
        ("--client-config FILE status", "1 MiB"),
        ("--ca FILE status", "4 MiB"),
        ("config check FILE", "1 MiB"),
        ("register FILE", "16 MiB"),
        ("template --once FILE:FILE.out", "4 MiB"),
        ("audit FILE", "1 MiB"),
    ] {
        let line = line.replace("FILE", path);
        let (_, out, err) = run(rollcall(&["--endpoint", &endpoint]).args(line.split(' ')));
        assert!((out + &err).contains(&format!("larger than the limit of {limit}")), "{line}: {err}");
    }
}
