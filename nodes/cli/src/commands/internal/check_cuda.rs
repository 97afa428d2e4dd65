//! `tidegate check-cuda` calls `cuInit`, and prints the result. Nodes and `provider check --vm` start it.

use tidegate_worker::{CudaStart, CudaTest};

/// Tries to initialise CUDA, prints the result, and exits with the corresponding exit code.
pub(crate) fn run(has_context: bool) -> ! {
    let result = CudaStart::try_in_process(if has_context { CudaTest::Context } else { CudaTest::Init });
    println!("{result}");
    std::process::exit(result.to_exit_code())
}
