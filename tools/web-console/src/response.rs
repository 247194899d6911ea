//! What handlers return, and its form in HTTP.

use std::fmt::Display;

use bytes::Bytes;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, StatusCode};
use http_body_util::Full;
use maud::{Html, html};

use crate::action;
use crate::request::Request;
use crate::ui::{self, Icon, Page, Url};

pub(crate) type HttpResponse = http::Response<Full<Bytes>>;

/// The response of a page's handler.
pub(crate) enum Response {
    Page(Box<Page>),
    Redirect(Url),
    /// A file that the browser saves.
    Download {
        file_name: String,
        content_type: &'static str,
        content: Vec<u8>,
    },
}

impl From<Page> for Response {
    fn from(page: Page) -> Response {
        Response::Page(Box::new(page))
    }
}

impl Response {
    pub(crate) fn into_http(self, request: &Request) -> HttpResponse {
        match self {
            Response::Page(page) => html(StatusCode::OK, page.render(request)),
            Response::Redirect(url) => redirect(&url),
            Response::Download { file_name, content_type, content } => {
                let name = file_name.replace(|char: char| !char.is_ascii_alphanumeric() && !".-".contains(char), "_");
                let mut response = with_body(StatusCode::OK, content_type, content);
                set_header(&mut response, CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\""));
                response
            }
        }
    }
}

/// Why a request has failed. It is shown as a page.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Failure {
        Failure { status, message: message.to_string() }
    }

    /// A parameter or a field is wrong.
    pub(crate) fn invalid(message: impl Display) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Display) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn forbidden(message: impl Display) -> Failure {
        Failure::new(StatusCode::FORBIDDEN, message)
    }

    /// A limit of the console is reached.
    pub(crate) fn busy(message: impl Display) -> Failure {
        Failure::new(StatusCode::TOO_MANY_REQUESTS, message)
    }

    /// A server of the cluster has failed or is unreachable.
    pub(crate) fn unavailable(message: impl Display) -> Failure {
        Failure::new(StatusCode::BAD_GATEWAY, message)
    }

    fn title(&self) -> &'static str {
        match self.status {
            StatusCode::BAD_REQUEST => "Invalid input",
            StatusCode::FORBIDDEN => "Access denied",
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::TOO_MANY_REQUESTS => "Try again later",
            _ => "Request failed",
        }
    }

    /// The failure as a page with navigation. After a failure of the cluster it reloads until that has recovered.
    pub(crate) fn into_http(self, request: &Request) -> HttpResponse {
        // A browser does not load a preview again, so the button returns to the form before it.
        let steps = if action::follows_preview(request) { 2 } else { 1 };
        let body = html! { button.button type="button" data-back=(steps) { "Go back" } };
        let page =
            Page::new(self.title(), html! { div.card.failure { (ui::empty(Icon::ERROR, &self.message, body)) } });
        let is_temporary = self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS;
        let page = if is_temporary && !request.is_post() { page.live() } else { page };
        html(self.status, page.render(request))
    }

    /// The failure for a visitor who has not been admitted.
    pub(crate) fn into_plain_http(self) -> HttpResponse {
        let body = html! { p { (self.message) } a.button href="/" { "Start page" } };
        html(self.status, ui::plain_page(self.title(), body))
    }
}

impl From<&admin::Error> for Failure {
    fn from(error: &admin::Error) -> Failure {
        match error {
            _ if error.is_denied() => Failure::forbidden(error),
            admin::Error::Rejected { remark, .. } if error.access_mistake().is_some() => {
                let remark = remark.trim_end_matches('.');
                Failure::invalid(format!("{remark}: {}.", error.access_mistake().unwrap_or_default()))
            }
            admin::Error::NotFound(_) => Failure::not_found(error),
            admin::Error::InvalidInput(_) => Failure::invalid(error),
            _ => Failure::unavailable(error),
        }
    }
}

impl From<admin::Error> for Failure {
    fn from(error: admin::Error) -> Failure {
        Failure::from(&error)
    }
}

pub(crate) fn html(status: StatusCode, document: Html) -> HttpResponse {
    with_body(status, "text/html; charset=utf-8", document.into_string())
}

pub(crate) fn redirect(url: &Url) -> HttpResponse {
    let mut response = with_body(StatusCode::SEE_OTHER, "text/plain", "");
    set_header(&mut response, LOCATION, url.to_string());
    response
}

pub(crate) fn with_body(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = http::Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Sets a header, unless its value has a control character.
pub(crate) fn set_header(response: &mut HttpResponse, name: http::HeaderName, value: String) {
    response.headers_mut().extend(HeaderValue::try_from(value.into_bytes()).ok().map(|value| (name, value)));
}
