//! Admission: turns a submitted job into a checked and pinned one. It knows nothing of HTTP.
