//! Authorization by the owner of a message, and revocation.
