//! The elements of an array: ranges of indices, or a list of values.

use serde::Serialize;

use crate::error::SpecError;
use crate::fields::Field;
use crate::tree::Value;

/// What tells the elements of an array apart. Elements are numbered from 0 in both forms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum ArrayElements {
    /// Indices as `sbatch --array` takes them, such as `1-100` or `1,5,10-50:10`.
    Indices(String),
    Values(Vec<String>),
}

impl ArrayElements {
    pub(super) fn read(field: &Field<'_>) -> Result<ArrayElements, SpecError> {
        let value = |field: &Field<'_>| match field.text()? {
            text if text.contains('\0') => Err(field.invalid("text without a zero byte")),
            text => Ok(text),
        };
        let array = match field.node.value {
            Value::List(_) => Self::Values(field.list()?.iter().map(value).collect::<Result<_, _>>()?),
            _ => Self::Indices(field.text()?),
        };
        if array.count() == 0 {
            return Err(field.invalid("indices such as 1-100 or 1,5,10-50:10, or a list of values"));
        }
        Ok(array)
    }

    /// The number of elements; 0 if the indices are malformed.
    pub fn count(&self) -> u32 {
        match self {
            Self::Indices(text) => {
                text.split(',').try_fold(0, |sum, text| range(text)?.count.checked_add(sum)).unwrap_or(0)
            }
            Self::Values(values) => u32::try_from(values.len()).unwrap_or(0),
        }
    }

    /// The index and the value of an element. In a list the index is the element's number; in a range the value is the index.
    pub fn get(&self, mut element: u32) -> Option<(u32, String)> {
        let text = match self {
            Self::Values(values) => return Some((element, values.get(element as usize)?.clone())),
            Self::Indices(text) => text,
        };
        for range in text.split(',').map_while(range) {
            if element < range.count {
                let index = range.first + element * range.step;
                return Some((index, index.to_string()));
            }
            element -= range.count;
        }
        None
    }
}

struct IndexRange {
    first: u32,
    step: u32,
    count: u32,
}

/// Reads `N`, `FIRST-LAST` or `FIRST-LAST:STEP`.
fn range(text: &str) -> Option<IndexRange> {
    let number = |text: &str| text.trim().parse::<u32>().ok();
    let (first, rest) = text.split_once('-').unwrap_or((text, text));
    let (last, step) = rest.split_once(':').unwrap_or((rest, "1"));
    let (first, step) = (number(first)?, number(step)?);
    let count = number(last)?.checked_sub(first)?.checked_div(step)?.checked_add(1)?;
    Some(IndexRange { first, step, count })
}
