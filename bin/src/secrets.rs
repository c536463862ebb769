//! This module reads passwords from the files that variables such as `RINGLANE_REQUIREPASS_FILE` name, which is how
//! container engines provide secrets. No error quotes a file's content.

use std::fs::File;
use std::io::Read;

use ringlane_settings::{Id, ROWS, names_of};

const SECRETS: [Id; 4] =
    [Id::Requirepass, Id::ClusterPassword, Id::Primaryauth, Id::RegionPassword];
const SUFFIX: &str = "_FILE";
/// A larger file is refused, because it cannot be meant as a password.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Replaces each variable that names the file of a secret by the variable of that setting, with the file's content.
///
/// # Errors
/// A secret is given in both ways, or its file is unreadable or does not hold one line of text.
pub fn read_files(variables: &mut Vec<(String, String)>) -> Result<(), String> {
    for id in SECRETS {
        let plain: Vec<String> =
            names_of(&ROWS[id as usize]).map(ringlane_settings::variable).collect();
        for name in &plain {
            let file_variable = format!("{name}{SUFFIX}");
            let Some(at) = variables.iter().position(|(it, _)| *it == file_variable) else {
                continue;
            };
            let (_, path) = variables.remove(at);
            // Compose passes a variable without a value as an empty one.
            variables.retain(|(it, text)| !(plain.contains(it) && text.is_empty()));
            if let Some((other, _)) = variables.iter().find(|(it, _)| plain.contains(it)) {
                return Err(format!(
                    "both {other} and {file_variable} are set; remove one of them"
                ));
            }
            let secret = read(&path).map_err(|reason| {
                format!("cannot use the file '{path}' ({file_variable}): {reason}")
            })?;
            variables.push((name.clone(), secret));
        }
    }
    Ok(())
}

/// Returns what the environment gives for one of these settings, in either way.
///
/// # Errors
/// See `read_files`.
pub fn variable(setting: &str) -> Result<Option<String>, String> {
    let name = ringlane_settings::variable(setting);
    let names = [name.clone(), format!("{name}{SUFFIX}")].into_iter();
    let mut variables =
        names.filter_map(|name| std::env::var(&name).ok().map(|text| (name, text))).collect();
    read_files(&mut variables)?;
    Ok(variables.pop().map(|(_, text)| text))
}

fn read(path: &str) -> Result<String, String> {
    let mut text = String::new();
    let length = File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text))
        .map_err(|error| match error.kind() {
            std::io::ErrorKind::PermissionDenied => {
                format!("let user id {} read it", rustix::process::geteuid().as_raw())
            }
            _ => error.to_string(),
        })?;
    match text.trim_end_matches(['\r', '\n']) {
        _ if length as u64 > FILE_BYTES_MAX => Err("it is too large for a password".to_owned()),
        "" => Err("it is empty".to_owned()),
        secret if secret.contains(['\r', '\n', '\0']) => {
            Err("it must hold one line of text".to_owned())
        }
        secret => Ok(secret.to_owned()),
    }
}
