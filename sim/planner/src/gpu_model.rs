//! Models of GPU: one spelling for the names that sites give them, and which can stand in for which.

/// How well the GPUs of a VM size match those that a job had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GpuMatch {
    /// Another model, or one of the two is unknown.
    Other,
    LessMemory,
    Same,
}

/// Words that say how a chip is built in.
const FORMS: [&str; 4] = ["SXM", "PCIE", "NVL", "HBM"];
const BRANDS: [&str; 5] = ["NVIDIA", "TESLA", "GEFORCE", "QUADRO", "AMD"];
/// Longer names are cut, since reports quote them.
const LONGEST: usize = 32;

/// A name as the catalogue spells it: `nvidia_a100-sxm4-80gb` is `A100-80GB`. `|` separates alternatives.
pub fn canonical(names: &str) -> String {
    let all: Vec<String> = names.split('|').map(one_name).filter(|name| !name.is_empty()).collect();
    all.join("|")
}

fn one_name(name: &str) -> String {
    let name =
        FORMS.iter().fold(name.to_ascii_uppercase(), |name, form| name.replace(form, &format!("-{form}")));
    // Alibaba's traces write `V100M32`.
    let name = name.replace("00M", "00-");
    let is_model_token = |token: &&str| {
        !token.is_empty() && !BRANDS.contains(token) && !FORMS.iter().any(|form| token.starts_with(form))
    };
    let tokens: Vec<&str> = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(is_model_token).collect();
    let is_chip = |token: &&str| {
        token.len() <= LONGEST && token.starts_with(char::is_alphabetic) && token.contains(char::is_numeric)
    };
    let Some(at) = tokens.iter().position(is_chip) else {
        return tokens.concat().chars().take(LONGEST).collect();
    };
    match tokens.get(at + 1).and_then(|token| gigabytes(token)) {
        Some(memory) => format!("{}-{memory}GB", tokens[at]),
        None => tokens[at].to_owned(),
    }
}

/// A smaller number counts the slices of a GPU, as in `a100_3g.20gb`.
fn gigabytes(token: &str) -> Option<u16> {
    token.trim_end_matches(['G', 'B']).parse().ok().filter(|memory| *memory > 8)
}

/// Compares two [canonical] names.
pub fn compare(wanted: &str, offered: &str) -> GpuMatch {
    fn parts(name: &str) -> (&str, Option<u16>) {
        name.split_once('-').map_or((name, None), |(chip, memory)| (chip, gigabytes(memory)))
    }
    let (chip, memory) = parts(offered);
    let of_one = |wanted: &str| match parts(wanted) {
        (other, _) if other != chip => GpuMatch::Other,
        (_, min) if memory.is_some() && memory < min => GpuMatch::LessMemory,
        _ => GpuMatch::Same,
    };
    wanted.split('|').map(of_one).max().unwrap_or(GpuMatch::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_sites_become_those_of_the_catalogue() {
        for (name, expected) in [
            ("h100", "H100"),
            ("nvidia_h100_80gb_hbm3", "H100-80GB"),
            ("h100pcie", "H100"),
            ("NVIDIA A100-SXM4-40GB", "A100-40GB"),
            ("a100_80", "A100-80GB"),
            ("a100_3g.20gb", "A100"),
            ("V100M16|T4", "V100-16GB|T4"),
            ("geforce_rtx_3090", "RTX3090"),
            ("amd_instinct_mi300x", "MI300X"),
            ("tesla", ""),
        ] {
            assert_eq!(canonical(name), expected, "{name}");
        }
    }

    #[test]
    fn more_memory_can_stand_in_and_a_similar_name_cannot() {
        assert_eq!(compare("A100-40GB", "A100-80GB"), GpuMatch::Same);
        assert_eq!(compare("A100-80GB", "A100-40GB"), GpuMatch::LessMemory);
        assert_eq!(compare("A10", "A100-40GB"), GpuMatch::Other);
        assert_eq!(compare("P100|T4", "T4"), GpuMatch::Same);
    }
}
