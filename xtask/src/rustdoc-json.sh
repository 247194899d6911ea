#!/bin/sh
# Runs rustdoc with its unstable JSON output. In cargo's own environment RUSTC_BOOTSTRAP would rebuild dependencies.
case " $* " in
*" --crate-name "*) RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json "$@" ;;
*) exec rustdoc "$@" ;;
esac
