//! The order of a search's results.

use std::cmp::Ordering;

use super::filter::FilterParser;
use super::{FilterError, KeyKind, SearchKey, SearchSchema, SearchValue};

/// The maximum number of keys in an order. Each is read for every item.
const MAX_KEYS: usize = 20;

/// The sort order of a search: a list of keys, each with a flag that is `true` for descending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchOrder(Vec<(SearchKey, bool)>);

impl SearchOrder {
    /// Parses clauses such as `metrics.loss DESC`. One string may contain several clauses, separated by commas.
    ///
    /// # Errors
    /// [`FilterError`] for the first mistake.
    pub fn parse(clauses: &[&str], schema: &SearchSchema) -> Result<SearchOrder, FilterError> {
        let mut keys = Vec::new();
        for clause in clauses {
            let mut parser = FilterParser::new(clause, schema);
            let unreadable = || FilterError::Order(clause.chars().take(300).collect());
            while !parser.is_at_end() {
                let key = match parser.parse_key() {
                    Err(FilterError::Syntax { .. }) => Err(unreadable()),
                    key => key,
                }?;
                let is_descending = !parser.eat_keyword("ASC") && parser.eat_keyword("DESC");
                if key.kind == KeyKind::Dataset {
                    return Err(unreadable());
                }
                if !parser.sign(",") && !parser.is_at_end() {
                    return Err(FilterError::Direction(clause.chars().take(300).collect()));
                }
                if keys.len() == MAX_KEYS {
                    return Err(FilterError::TooLarge(MAX_KEYS, "keys to sort by"));
                }
                keys.push((key, is_descending));
            }
        }
        Ok(SearchOrder(keys))
    }

    /// Returns the sort keys, the most significant first.
    pub fn keys(&self) -> Vec<&SearchKey> {
        self.0.iter().map(|(key, _)| key).collect()
    }

    /// Returns the sort keys, each with a flag that is `true` for descending order.
    pub fn clauses(&self) -> &[(SearchKey, bool)] {
        &self.0
    }

    /// Sorts `items` by the values that `value` returns for them. The sort is stable.
    pub fn sort<T>(&self, items: Vec<T>, value: impl Fn(&T, &SearchKey) -> Option<SearchValue>) -> Vec<T> {
        let with_values = |item| (self.0.iter().map(|(key, _)| value(&item, key)).collect::<Vec<_>>(), item);
        let mut items: Vec<_> = items.into_iter().map(with_values).collect();
        items.sort_by(|a, b| self.compare(&a.0, &b.0));
        items.into_iter().map(|(_, item)| item).collect()
    }

    /// Compares two items by their values for [`keys`](Self::keys). In both directions numbers come first, then texts, then
    /// NaN, then items without the value.
    pub fn compare(&self, a: &[Option<SearchValue>], b: &[Option<SearchValue>]) -> Ordering {
        let mut orders = self.0.iter().zip(a.iter().zip(b)).map(|((key, is_descending), (a, b))| {
            let a = rank(key, a.as_ref());
            let b = rank(key, b.as_ref());
            let within = a.1.total_cmp(&b.1).then_with(|| a.2.cmp(b.2));
            a.0.cmp(&b.0).then(if *is_descending { within.reverse() } else { within })
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

fn rank<'a>(key: &SearchKey, value: Option<&'a SearchValue>) -> (u8, f64, &'a str) {
    let of_number = |number: f64| if number.is_nan() { (2, 0.0, "") } else { (0, number, "") };
    match value {
        Some(SearchValue::Number(number)) => of_number(*number),
        Some(SearchValue::Text(text)) if key.kind == KeyKind::Param => {
            text.trim().parse().map_or((1, 0.0, text), of_number)
        }
        Some(SearchValue::Text(text)) => (1, 0.0, text),
        Some(SearchValue::AnyOf(_)) | None => (3, 0.0, ""),
    }
}
