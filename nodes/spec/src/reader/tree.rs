//! A document as a tree of values with their positions in the text.

mod json;
mod node;
mod scalar;
mod yaml;

pub(crate) use node::{TextPosition, Value, YamlEntry, YamlNode, shorten};
pub(crate) use scalar::resolve;
pub(crate) use yaml::parse as parse_yaml;
