"""Python functions as runs. docs/design/functions.md explains the design.

Nodes get these files with each run, and need nothing but Python. So the modules that `start`, `node`, `supervisor` and `decorator`
import use only the standard library and cloudpickle.

pickling, jobs                             Serialise a call, and build the job.
decorator, durable, waiting, children      Submit a call as a run, or as a child of the present run.
snapshots, modules, packages               Take the snapshot.
follower, workdir, stamps, caches          Notice cheaply when an executor needs a new one.
origins, imports, recording, checksums     Identify the user's modules, and record their state after import.
settings, deviations, source, sharing      Find and pickle the values that a node's import would not give.
process, library_state, generators         Carry the state of the process to imports and calls.
stage, changes, leftovers                  Make a node match a snapshot, before and after a call.
lookups, misses, refusals                  Refuse a call that has missed something.
executor, interpreter, websocket           Queue the calls, and manage each interpreter with one thread and one connection.
start, supervisor, node, script, inside    Execute calls on the node, to which they travel in one executable zip file.
wire, outcomes                             Encode an interpreter's messages, and turn them into results and exceptions.
"""
