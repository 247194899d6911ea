//! A message filter as text, in a form that can be compared and saved.

use serde::{Deserialize, Serialize};

/// The type and the expression of a filter. The default matches all messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct FilterText {
    pub(crate) expression_type: String,
    pub(crate) expression: String,
}

impl FilterText {
    pub(crate) const ALL: FilterText = FilterText { expression_type: String::new(), expression: String::new() };

    pub(crate) fn new(expression_type: Option<&str>, expression: &str) -> FilterText {
        if matches!(expression, "" | "*") {
            return FilterText::ALL;
        }
        let expression_type = expression_type.filter(|kind| !kind.is_empty()).unwrap_or("TAG");
        FilterText { expression_type: expression_type.to_owned(), expression: expression.to_owned() }
    }
}
