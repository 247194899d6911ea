//! Tables that the server searches, sorts and pages. Only the rows of one page are rendered.
//!
//! The state is in the query parameters `q`, `sort` and `page`, so every view has a URL.

use std::cmp::Ordering;

use maud::{Html, ToHtml, html};

use super::{Icon, empty, format};
use crate::request::Request;

const PAGE_ROWS: usize = 50;

type Compare<'a, T> = Box<dyn Fn(&T, &T) -> Ordering + 'a>;
type Text<'a, T> = Box<dyn Fn(&T) -> &str + 'a>;

/// A column of a [`Table`].
pub(crate) struct Column<'a, T> {
    title: &'static str,
    cell: Box<dyn Fn(&T) -> Html + 'a>,
    compare: Option<Compare<'a, T>>,
    is_number: bool,
    is_optional: bool,
}

impl<'a, T> Column<'a, T> {
    pub(crate) fn text<R: ToHtml>(title: &'static str, cell: impl Fn(&T) -> R + 'a) -> Self {
        let cell = Box::new(move |row: &T| cell(row).to_html());
        Column { title, cell, compare: None, is_number: false, is_optional: false }
    }

    /// A column that is aligned to the right, and sorted with the largest value first.
    pub(crate) fn number<R: ToHtml>(title: &'static str, cell: impl Fn(&T) -> R + 'a) -> Self {
        Column { is_number: true, ..Column::text(title, cell) }
    }

    /// Makes the column sortable. For a rate use `f64::to_bits`, which keeps the order of numbers from zero up.
    pub(crate) fn sort_by<K: Ord>(mut self, key: impl Fn(&T) -> K + 'a) -> Self {
        self.compare = Some(Box::new(move |a, b| key(a).cmp(&key(b))));
        self
    }

    /// Makes the column sortable by a text of the row.
    pub(crate) fn sort_by_text(mut self, text: impl Fn(&T) -> &str + 'a) -> Self {
        self.compare = Some(Box::new(move |a, b| text(a).cmp(text(b))));
        self
    }

    /// Hides the column in narrow windows.
    pub(crate) fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }

    /// The value of `sort` for a direction: `lag` or `-lag`.
    fn sort_value(&self, is_descending: bool) -> String {
        format!("{}{}", if is_descending { "-" } else { "" }, self.title.to_lowercase().replace(' ', "-"))
    }
}

/// A table of rows of type `T`. It is not `Send`: render it before the next `await`.
pub(crate) struct Table<'a, T> {
    rows: Vec<T>,
    columns: Vec<Column<'a, T>>,
    prefix: &'static str,
    search: Option<(&'static str, Text<'a, T>)>,
    sorted_by: Option<&'static str>,
    tools: Option<Html>,
    empty: Option<Html>,
}

impl<'a, T> Table<'a, T> {
    pub(crate) fn new(rows: impl IntoIterator<Item = T>) -> Self {
        let rows = rows.into_iter().collect();
        Table { rows, columns: Vec::new(), prefix: "", search: None, sorted_by: None, tools: None, empty: None }
    }

    pub(crate) fn column(mut self, column: Column<'a, T>) -> Self {
        self.columns.push(column);
        self
    }

    /// Puts `prefix` before the names of its query parameters, for a page with several tables.
    pub(crate) fn prefix(mut self, prefix: &'static str) -> Self {
        self.prefix = prefix;
        self
    }

    /// Adds a search box that keeps the rows whose `text` contains the input, in any ASCII case.
    pub(crate) fn search(mut self, label: &'static str, text: impl Fn(&T) -> &str + 'a) -> Self {
        self.search = Some((label, Box::new(text)));
        self
    }

    /// Sorts by the column with this title until the user chooses another. Equal rows keep their order.
    pub(crate) fn sorted_by(mut self, title: &'static str) -> Self {
        self.sorted_by = Some(title);
        self
    }

    /// Puts links or buttons beside the search box.
    pub(crate) fn tools(mut self, tools: Html) -> Self {
        self.tools = Some(tools);
        self
    }

    /// Sets what is shown in place of a table without rows.
    pub(crate) fn empty(mut self, empty: Html) -> Self {
        self.empty = Some(empty);
        self
    }

    pub(crate) fn render(mut self, request: &Request) -> Html {
        let [search_name, sort_name, page_name] = ["q", "sort", "page"].map(|name| format!("{}{name}", self.prefix));
        let (needle, has_rows) = (request.get(&search_name).unwrap_or_default(), !self.rows.is_empty());
        if let Some((_, text)) = self.search.as_ref().filter(|_| !needle.is_empty()) {
            self.rows.retain(|row| contains_ignoring_case(text(row), needle));
        }
        let order = self.sort(request.get(&sort_name));
        let pages = self.rows.len().div_ceil(PAGE_ROWS).max(1);
        let page = request.get(&page_name).and_then(|page| page.parse().ok()).unwrap_or(1_usize).clamp(1, pages);
        let shown = (page - 1) * PAGE_ROWS..(page * PAGE_ROWS).min(self.rows.len());
        let page_link = |target: usize, label: &str| {
            let href =
                (1..=pages).contains(&target).then(|| request.url_without(&[&page_name]).with(&page_name, target));
            html! {
                a.button.small href=[&href] aria-disabled=[href.is_none().then_some("true")] data-in-place { (label) }
            }
        };
        let heading = |position: usize, column: &Column<'_, T>| {
            let descending = order.filter(|(sorted, _)| *sorted == position).map(|(_, is_descending)| is_descending);
            let next = column.sort_value(descending.map_or(column.is_number, |is_descending| !is_descending));
            html! {
                th scope="col" .number[column.is_number] .optional[column.is_optional]
                    aria-sort=[descending.map(|is_descending| if is_descending { "descending" } else { "ascending" })] {
                    @if column.compare.is_some() {
                        a href=(request.url_without(&[&sort_name, &page_name]).with(&sort_name, next)) data-in-place {
                            (column.title)
                        }
                    } @else { (column.title) }
                }
            }
        };
        html! {
            div.table {
                @if (has_rows && self.search.is_some()) || self.tools.is_some() {
                    div.toolbar {
                        @if let Some((label, _)) = &self.search {
                            form.search role="search" action=(request.path()) data-search {
                                @for (name, value) in request.parameters_without(&[&search_name, &page_name]) {
                                    input type="hidden" name=(name) value=(value);
                                }
                                (Icon::SEARCH)
                                input id=(search_name) type="search" name=(search_name) value=(needle)
                                    placeholder=(label) aria-label=(label) autocomplete="off" spellcheck="false";
                                kbd { "/" }
                            }
                        }
                        @if let Some(tools) = &self.tools { div.aside { (tools) } }
                    }
                }
                @if !has_rows {
                    (self.empty.clone().unwrap_or_else(|| html! { div.empty { "None" } }))
                } @else if self.rows.is_empty() {
                    (empty(Icon::SEARCH, "No matches", html! { "Nothing contains “" (needle) "”." }))
                } @else {
                    div.scroll {
                        table {
                            thead { tr {
                                @for (position, column) in self.columns.iter().enumerate() { (heading(position, column)) }
                            } }
                            tbody {
                                @for row in &self.rows[shown.clone()] {
                                    tr {
                                        @for column in &self.columns {
                                            td .number[column.is_number] .optional[column.is_optional] {
                                                ((column.cell)(row))
                                            }
                                        }
                                    }
                                }
                            }
                        }
                    }
                }
                @if pages > 1 {
                    nav.pager aria-label="Pages" {
                        span {
                            (format::count(shown.start + 1)) "–" (format::count(shown.end))
                            " of " (format::count(self.rows.len()))
                        }
                        (page_link(page - 1, "Previous"))
                        (page_link(page + 1, "Next"))
                    }
                }
            }
        }
    }

    /// Sorts the rows. Returns the column's position, and whether the order is descending.
    fn sort(&mut self, asked: Option<&str>) -> Option<(usize, bool)> {
        let is_descending = asked.is_some_and(|asked| asked.starts_with('-'));
        let chosen = self.columns.iter().position(|column| asked == Some(&column.sort_value(is_descending)));
        let default = || self.columns.iter().position(|column| Some(column.title) == self.sorted_by);
        let (position, is_descending) = match chosen {
            Some(position) => (position, is_descending),
            None => default().map(|position| (position, self.columns[position].is_number))?,
        };
        let compare = self.columns[position].compare.as_ref()?;
        self.rows.sort_by(|a, b| if is_descending { compare(b, a) } else { compare(a, b) });
        Some((position, is_descending))
    }
}

fn contains_ignoring_case(text: &str, needle: &str) -> bool {
    text.as_bytes().windows(needle.len()).any(|window| window.eq_ignore_ascii_case(needle.as_bytes()))
}
