//! A recreated topic or group is a new one.
