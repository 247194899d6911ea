//! What an SDK can receive. If one message exceeds its limits, the SDK discards all messages of the same call.

use crate::Caller;

/// The default limit of gRPC libraries for one response message, less room for the fields around a `Message`.
pub(super) const MAX_MESSAGE_SIZE: usize = (4 << 20) - 1024;

/// The limits of an SDK. Applications cannot change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::service) enum SdkLimits {
    /// The SDKs for Java, Go, Python and C++ accept any size.
    None,
    /// The SDKs for Node.js and C# accept [`MAX_MESSAGE_SIZE`], and decompress a gzip body afterwards.
    CompressedSize,
    /// The SDK for Rust accepts [`MAX_MESSAGE_SIZE`], and decompresses nothing.
    Size,
}

impl SdkLimits {
    pub(in crate::service) fn of(caller: &Caller) -> SdkLimits {
        match caller.language().name() {
            // The SDK for Node.js calls itself HTTP.
            "HTTP" | "NODE_JS" | "DOTNET" => SdkLimits::CompressedSize,
            "RUST" => SdkLimits::Size,
            _ => SdkLimits::None,
        }
    }
}
