//! Tests of the state log on real stores, with a plain map as its sections.
